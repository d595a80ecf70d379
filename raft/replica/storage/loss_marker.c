/* See loss_marker.h. */
#include "raft/replica/storage/loss_marker.h"

#include "base/codec.h"
#include "base/crc32c.h"

enum { BODY_BYTES = 4 * 8, FILE_BYTES = BODY_BYTES + 4 };
static const char file_name[] = "lost-entries";

int loss_marker_store(const struct vfs *vfs, const char *dir, const struct identity *identity,
                      struct raft_position lost)
{
    struct buf file = {0};
    put_u64(&file, identity->incarnation);
    put_u64(&file, identity->foundation);
    put_u64(&file, lost.index);
    put_u64(&file, lost.term);
    put_u32(&file, crc32c_extend(0, file.data, BODY_BYTES));
    int error = vfs_write_atomic(vfs, dir, file_name, buf_view(&file));
    buf_deinit(&file);
    return error;
}

int loss_marker_load(const struct vfs *vfs, const char *dir, const struct identity *identity,
                     struct raft_position *lost)
{
    char path[VFS_PATH_BYTES_MAX];
    struct buf file = {0};
    *lost = (struct raft_position){0};
    int error = vfs_path(path, dir, file_name);
    error = error != 0 ? error : vfs_read_all(vfs, path, FILE_BYTES, &file);
    if (error == 0 && file.size == FILE_BYTES &&
        load_u32(file.data + BODY_BYTES) == crc32c_extend(0, file.data, BODY_BYTES)) {
        struct reader reader = reader_of(buf_view(&file));
        uint64_t incarnation = get_u64(&reader);
        uint64_t foundation = get_u64(&reader);
        if (incarnation == identity->incarnation && foundation == identity->foundation) {
            lost->index = get_u64(&reader);
            lost->term = get_u64(&reader);
        } else {
            error = ERR_NOT_FOUND;
        }
    }
    buf_deinit(&file);
    return error == ERR_TOO_LARGE ? 0 : error;
}

int loss_marker_remove(const struct vfs *vfs, const char *dir)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, file_name);
    error = error != 0 ? error : vfs->remove(vfs->context, path);
    return error == 0 || error == ERR_NOT_FOUND ? vfs->sync_dir(vfs->context, dir) : error;
}
