/* See loss_marker.h. */
#include "raft/replica/storage/loss_marker.h"

#include "base/codec.h"
#include "base/crc32c.h"

enum { BODY_BYTES = 4 * 8, FILE_BYTES = BODY_BYTES + 4 };

int loss_marker_store(const struct vfs *vfs, const char *dir, const char *name,
                      const struct identity *identity, struct raft_position position)
{
    struct buf file = {0};
    put_u64(&file, identity->incarnation);
    put_u64(&file, identity->foundation);
    put_u64(&file, position.index);
    put_u64(&file, position.term);
    put_u32(&file, crc32c_extend(0, file.data, BODY_BYTES));
    int error = vfs_write_atomic(vfs, dir, name, buf_view(&file));
    buf_deinit(&file);
    return error;
}

int loss_marker_load(const struct vfs *vfs, const char *dir, const char *name,
                     const struct identity *identity, struct raft_position *position)
{
    char path[VFS_PATH_BYTES_MAX];
    struct buf file = {0};
    *position = (struct raft_position){0};
    int error = vfs_path(path, dir, name);
    error = error != 0 ? error : vfs_read_all(vfs, path, FILE_BYTES, &file);
    if (error == 0 && file.size == FILE_BYTES &&
        load_u32(file.data + BODY_BYTES) == crc32c_extend(0, file.data, BODY_BYTES)) {
        struct reader reader = reader_of(buf_view(&file));
        uint64_t incarnation = get_u64(&reader);
        uint64_t foundation = get_u64(&reader);
        if (incarnation == identity->incarnation && foundation == identity->foundation) {
            position->index = get_u64(&reader);
            position->term = get_u64(&reader);
        } else {
            error = ERR_NOT_FOUND;
        }
    }
    buf_deinit(&file);
    return error == ERR_TOO_LARGE ? 0 : error;
}

int loss_marker_remove(const struct vfs *vfs, const char *dir, const char *name)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, name);
    error = error != 0 ? error : vfs->remove(vfs->context, path);
    return error == 0 || error == ERR_NOT_FOUND ? vfs->sync_dir(vfs->context, dir) : error;
}
