/* See damage.h. */
#include "raft/replica/storage/damage.h"

#include <string.h>

static const char file_name[] = "damaged";

int damage_note(const struct vfs *vfs, const char *dir, const char *reason)
{
    char path[VFS_PATH_BYTES_MAX];
    bool noted = false;
    int error = vfs_path(path, dir, file_name);
    error = error != 0 ? error : vfs->exists(vfs->context, path, &noted);
    if (error != 0 || noted) {
        return error;
    }
    return vfs_write_atomic(vfs, dir, file_name,
                            bytes_of(reason, strnlen(reason, DAMAGE_REASON_BYTES_MAX - 1)));
}

int damage_read(const struct vfs *vfs, const char *dir, char reason[DAMAGE_REASON_BYTES_MAX])
{
    char path[VFS_PATH_BYTES_MAX];
    struct buf file = {0};
    int error = vfs_path(path, dir, file_name);
    error = error != 0 ? error : vfs_read_all(vfs, path, DAMAGE_REASON_BYTES_MAX - 1, &file);
    if (error == ERR_TOO_LARGE) { /* no note of ours, and no reason to trust the rest */
        buf_append_bytes(&file, bytes_of_string("the corruption marker is itself corrupt"));
        error = 0;
    }
    if (error == 0) {
        buf_append(&file, "", 1);
        memcpy(reason, file.data, file.size);
    }
    buf_deinit(&file);
    return error;
}

/* ---- putting it aside ---- */

static int move_one(const struct vfs *vfs, const char *dir, const char *aside, const char *name,
                    bool is_file)
{
    char from[VFS_PATH_BYTES_MAX];
    char to[VFS_PATH_BYTES_MAX];
    bool there = false;
    bool taken = false;
    int error = vfs_path(from, dir, name);
    error = error != 0 ? error : vfs_path(to, aside, name);
    error = error != 0 ? error : vfs->exists(vfs->context, from, &there);
    error = error != 0 ? error : vfs->exists(vfs->context, to, &taken);
    if (error != 0 || !there) {
        return error;
    }
    if (!taken) {
        return vfs->rename(vfs->context, from, to);
    }
    return is_file ? vfs->remove(vfs->context, from) : vfs->remove_tree(vfs->context, from);
}

int damage_set_aside(const struct vfs *vfs, const char *dir)
{
    static const char *const folders[] = {"wal", "snapshot", "state", "config"};
    char aside[VFS_PATH_BYTES_MAX];
    int error = vfs_path(aside, dir, DAMAGE_ASIDE_NAME);
    error = error != 0 ? error : vfs_make_dirs(vfs, aside);
    for (size_t i = 0; i < sizeof(folders) / sizeof(folders[0]) && error == 0; i++) {
        error = move_one(vfs, dir, aside, folders[i], false);
    }
    error = error != 0 ? error : move_one(vfs, dir, aside, "identity", true);
    error = error != 0 ? error : vfs->sync_dir(vfs->context, aside);
    error = error != 0 ? error : vfs->sync_dir(vfs->context, dir);
    error = error != 0 ? error : move_one(vfs, dir, aside, file_name, true);
    return error != 0 ? error : vfs->sync_dir(vfs->context, dir);
}

bool damage_is_aside(const struct vfs *vfs, const char *dir)
{
    char aside[VFS_PATH_BYTES_MAX];
    bool there = false;
    return vfs_path(aside, dir, DAMAGE_ASIDE_NAME) == 0 &&
           vfs->exists(vfs->context, aside, &there) == 0 && there;
}

int damage_forget_aside(const struct vfs *vfs, const char *dir)
{
    char aside[VFS_PATH_BYTES_MAX];
    int error = vfs_path(aside, dir, DAMAGE_ASIDE_NAME);
    return error != 0 ? error : vfs->remove_tree(vfs->context, aside);
}
