/* See rules_file.h. */
#include "server/auth/rules_file.h"

#include "base/crc32c.h"

static const char ROLES_NAME[] = "roles";
static const char CHECK_NAME[] = "roles.check";
static const char OUTDATED_NAME[] = "roles.outdated";

static int read_file(const struct vfs *vfs, const char *dir, const char *name, struct buf *out)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, name);
    return error != 0 ? error : vfs_read_all(vfs, path, ROLES_BYTES_MAX, out);
}

static int remove_file(const struct vfs *vfs, const char *dir, const char *name)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, name);
    error = error != 0 ? error : vfs->remove(vfs->context, path);
    return error == ERR_NOT_FOUND ? 0 : error;
}

static uint32_t checksum(const struct buf *bytes)
{
    return bytes->size > 0 ? crc32c_extend(0, bytes->data, bytes->size) : 0;
}

enum rules_file_state rules_file_load(const struct vfs *vfs, const char *dir, struct roles *out)
{
    struct buf bytes = {0};
    struct buf check = {0};
    enum rules_file_state state = RULES_FILE_VALID;
    int error = read_file(vfs, dir, ROLES_NAME, &bytes);
    error = error != 0 ? error : roles_decode(buf_view(&bytes), out);
    bool has_check = read_file(vfs, dir, CHECK_NAME, &check) != ERR_NOT_FOUND;
    if (error != 0 && error != ERR_NOT_FOUND) {
        state = RULES_FILE_CORRUPT;
    } else if (has_check &&
               (check.size != sizeof(uint32_t) || load_u32(check.data) != checksum(&bytes))) {
        state = RULES_FILE_MISMATCH;
    } else if (!has_check && error == ERR_NOT_FOUND) {
        state = RULES_FILE_MISSING;
    } else if (read_file(vfs, dir, OUTDATED_NAME, &check) != ERR_NOT_FOUND) {
        state = RULES_FILE_OUTDATED;
    }
    buf_deinit(&bytes);
    buf_deinit(&check);
    return state;
}

int rules_file_save(const struct vfs *vfs, const char *dir, const struct roles *roles)
{
    struct buf bytes = {0};
    uint8_t check[sizeof(uint32_t)];
    if (roles->version != 0) {
        roles_encode(roles, &bytes);
    }
    store_u32(check, checksum(&bytes));
    int error = vfs_write_atomic(vfs, dir, CHECK_NAME, bytes_of(check, sizeof(check)));
    if (error == 0) {
        error = bytes.size > 0 ? vfs_write_atomic(vfs, dir, ROLES_NAME, buf_view(&bytes))
                               : remove_file(vfs, dir, ROLES_NAME);
    }
    error = error != 0 ? error : remove_file(vfs, dir, OUTDATED_NAME);
    if (error != 0) {
        rules_file_invalidate(vfs, dir);
    }
    buf_deinit(&bytes);
    return error;
}

void rules_file_invalidate(const struct vfs *vfs, const char *dir)
{
    char path[VFS_PATH_BYTES_MAX];
    if (vfs_path(path, dir, CHECK_NAME) != 0 || vfs_write_synced(vfs, path, BYTES_EMPTY) != 0) {
        /* The vfs logs each failure, and any one of these steps may be enough. */
        (void)!rules_file_mark_outdated(vfs, dir);
        (void)remove_file(vfs, dir, ROLES_NAME);
    }
    (void)vfs->sync_dir(vfs->context, dir);
}

int rules_file_mark_outdated(const struct vfs *vfs, const char *dir)
{
    return vfs_write_atomic(vfs, dir, OUTDATED_NAME, BYTES_EMPTY);
}
