/* See rules_file.h. */
#include "server/auth/rules_file.h"

#include "base/crc32c.h"
#include "cluster/policy/roles/delta.h"

/* A journal may grow to this fraction of the rules, which bounds the time to load it. */
enum { JOURNAL_DIVISOR = 8 };

static const char ROLES_NAME[] = "roles";
static const char DELTAS_NAME[] = "roles.deltas";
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
    struct buf deltas = {0};
    /* The checksum shows whether it is missing or unreadable. */
    if (error == 0 && read_file(vfs, dir, DELTAS_NAME, &deltas) == 0) {
        roles_deltas_apply(out, buf_view(&deltas), NULL);
        buf_append_bytes(&bytes, buf_view(&deltas));
    }
    buf_deinit(&deltas);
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

static int write_check(const struct vfs *vfs, const char *dir, uint32_t sum)
{
    uint8_t check[sizeof(uint32_t)];
    store_u32(check, sum);
    return vfs_write_atomic(vfs, dir, CHECK_NAME, bytes_of(check, sizeof(check)));
}

static int write_deltas(const struct vfs *vfs, const char *dir, size_t offset, struct bytes deltas)
{
    char path[VFS_PATH_BYTES_MAX];
    struct vfs_file *file = NULL;
    int error = vfs_path(path, dir, DELTAS_NAME);
    error = error != 0 ? error : vfs->open(vfs->context, path, VFS_WRITE | VFS_CREATE, &file);
    if (error != 0) {
        return error;
    }
    error = vfs->write_at(vfs->context, file, offset, deltas);
    error = error != 0 ? error : vfs->sync(vfs->context, file);
    int closed = vfs->close(vfs->context, file);
    return error != 0 ? error : closed;
}

int rules_file_append(const struct vfs *vfs, const char *dir, struct rules_journal *journal,
                      struct bytes deltas)
{
    uint32_t sum = crc32c_extend(journal->checksum, deltas.data, deltas.size);
    int error = write_check(vfs, dir, sum);
    error = error != 0 ? error : write_deltas(vfs, dir, journal->size_bytes, deltas);
    if (error == 0 && journal->size_bytes == 0) {
        error = vfs->sync_dir(vfs->context, dir);
    }
    if (error != 0) {
        *journal = (struct rules_journal){0};
        rules_file_invalidate(vfs, dir);
        return error;
    }
    *journal = (struct rules_journal){sum, journal->size_bytes + deltas.size,
                                      journal->free_bytes - deltas.size};
    return 0;
}

int rules_file_save(const struct vfs *vfs, const char *dir, const struct roles *roles)
{
    return rules_file_restart(vfs, dir, roles, &(struct rules_journal){0});
}

int rules_file_restart(const struct vfs *vfs, const char *dir, const struct roles *roles,
                       struct rules_journal *journal)
{
    struct buf bytes = {0};
    if (roles->version != 0) {
        roles_encode(roles, &bytes);
    }
    *journal = (struct rules_journal){checksum(&bytes), 0, bytes.size / JOURNAL_DIVISOR};
    int error = write_check(vfs, dir, journal->checksum);
    error = error != 0 ? error : remove_file(vfs, dir, DELTAS_NAME);
    if (error == 0) {
        error = bytes.size > 0 ? vfs_write_atomic(vfs, dir, ROLES_NAME, buf_view(&bytes))
                               : remove_file(vfs, dir, ROLES_NAME);
    }
    error = error != 0 ? error : remove_file(vfs, dir, OUTDATED_NAME);
    if (error != 0) {
        *journal = (struct rules_journal){0};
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
