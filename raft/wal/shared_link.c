/* The files that tie a log and the shared log to each other. Their paths are relative, so that the
 * directory that contains both can be moved. Any thread. */
#include "raft/wal/shared_internal.h"

#include "base/codec.h"
#include "base/crc32c.h"

#include <stdio.h>
#include <string.h>

static const char magic[8] = {'S', 'K', 'V', 'L', 'I', 'N', 'K', '1'};

enum { BOOT_ID_BYTES = 36 };
enum { CHECKSUM_AT = 8, TOKEN_AT = 12, BOOT_AT = 20, PATH_AT = BOOT_AT + BOOT_ID_BYTES };

/* Zeros if the kernel does not provide it. */
static void read_boot_id(const struct vfs *vfs, uint8_t out[BOOT_ID_BYTES])
{
    struct vfs_file *file;
    size_t count = 0;
    if (vfs->open(vfs->context, SHARED_BOOT_ID_PATH, VFS_READ, &file) == 0) {
        count = vfs->read_at(vfs->context, file, 0, out, BOOT_ID_BYTES, &count) == 0 ? count : 0;
        (void)vfs->close(vfs->context, file);
    }
    if (count != BOOT_ID_BYTES) {
        memset(out, 0, BOOT_ID_BYTES);
    }
}

static bool starts_with_parent(const char *path)
{
    return strcspn(path, "/") == 2 && path[0] == '.' && path[1] == '.';
}

/* Skips a component and its slash. */
static const char *next_component(const char *path)
{
    path += strcspn(path, "/");
    return *path == '/' ? path + 1 : path;
}

int shared_link_normalize(const char *path, char out[VFS_PATH_BYTES_MAX])
{
    if (strlen(path) + 2 > VFS_PATH_BYTES_MAX) {
        return ERR_TOO_LARGE;
    }
    size_t root = path[0] == '/' ? 1 : 0;
    size_t size = root;
    size_t removable_count = 0;
    out[0] = '/';
    for (const char *at = path; *at != '\0'; at = next_component(at)) {
        size_t length = strcspn(at, "/");
        if (starts_with_parent(at) && removable_count > 0) {
            removable_count--;
            do {
                size--;
            } while (size > root && out[size] != '/');
        } else if (length > 1 || (length == 1 && at[0] != '.')) {
            removable_count += !starts_with_parent(at);
            if (size > root) {
                out[size++] = '/';
            }
            memcpy(out + size, at, length);
            size += length;
        }
    }
    if (size == 0) {
        out[size++] = '.';
    }
    out[size] = '\0';
    return 0;
}

/* Both paths are normalized. */
static int put_relative_path(struct buf *out, const char *from, const char *to)
{
    if ((from[0] == '/') != (to[0] == '/')) {
        return ERR_INVALID;
    }
    while (*from != '\0' && strcspn(from, "/") == strcspn(to, "/") &&
           memcmp(from, to, strcspn(from, "/")) == 0) {
        from = next_component(from);
        to = next_component(to);
    }
    if (*from == '\0' || *to == '\0' || starts_with_parent(from)) {
        return ERR_INVALID; /* one contains the other, or no relative path is known */
    }
    for (; *from != '\0'; from = next_component(from)) {
        buf_append_bytes(out, bytes_of_string("../"));
    }
    buf_append_bytes(out, bytes_of_string(to));
    return 0;
}

int shared_link_write(const struct vfs *vfs, const char *dir, const char *name, uint64_t token,
                      const char *target)
{
    char from[VFS_PATH_BYTES_MAX];
    char to[VFS_PATH_BYTES_MAX];
    struct buf file = {};
    buf_append(&file, magic, sizeof(magic));
    put_u32(&file, 0);
    put_u64(&file, token);
    uint8_t boot_id[BOOT_ID_BYTES];
    read_boot_id(vfs, boot_id);
    buf_append(&file, boot_id, sizeof(boot_id));
    int error = shared_link_normalize(dir, from);
    error = error != 0 ? error : shared_link_normalize(target, to);
    error = error != 0 ? error : put_relative_path(&file, from, to);
    if (error == 0) {
        store_u32(file.data + CHECKSUM_AT,
                  crc32c_extend(0, file.data + TOKEN_AT, file.size - TOKEN_AT));
        error = vfs_write_atomic(vfs, dir, name, buf_view(&file));
    }
    buf_deinit(&file);
    return error;
}

/* The path was computed from names, so it is first resolved by name. The kernel's resolution
 * differs if the caller reached `dir` through a symbolic link of its own. */
static int resolve(const struct vfs *vfs, const char *dir, const char *relative,
                   char out[VFS_PATH_BYTES_MAX])
{
    char joined[VFS_PATH_BYTES_MAX];
    bool exists = false;
    int error = vfs_path(joined, dir, relative);
    error = error != 0 ? error : shared_link_normalize(joined, out);
    error = error != 0 ? error : vfs->exists(vfs->context, out, &exists);
    if (error == 0 && !exists && vfs->exists(vfs->context, joined, &exists) == 0 && exists) {
        (void)snprintf(out, VFS_PATH_BYTES_MAX, "%s", joined);
    }
    return error;
}

static bool is_intact(struct bytes file)
{
    return file.size > PATH_AT && memcmp(file.data, magic, sizeof(magic)) == 0 &&
           load_u32(file.data + CHECKSUM_AT) ==
               crc32c_extend(0, file.data + TOKEN_AT, file.size - TOKEN_AT);
}

int shared_link_read(const struct vfs *vfs, const char *dir, const char *name,
                     struct shared_link *out)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, name);
    if (error != 0) {
        return error;
    }
    struct buf file = {};
    error = vfs_read_all(vfs, path, PATH_AT + VFS_PATH_BYTES_MAX, &file);
    if (error == ERR_TOO_LARGE || (error == 0 && !is_intact(buf_view(&file)))) {
        error = ERR_CORRUPT;
    }
    if (error == 0) {
        out->token = load_u64(file.data + TOKEN_AT);
        uint8_t boot_id[BOOT_ID_BYTES];
        read_boot_id(vfs, boot_id);
        out->is_of_this_boot =
            boot_id[0] != 0 && memcmp(boot_id, file.data + BOOT_AT, sizeof(boot_id)) == 0;
        put_u8(&file, 0);
        error = resolve(vfs, dir, (const char *)file.data + PATH_AT, out->dir);
    }
    buf_deinit(&file);
    return error;
}
