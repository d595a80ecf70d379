/* The fence of a directory (fence.h). The token is the name of an empty file,
 * journal/runner-FIRST/TOKEN, because a file server renames atomically whatever its clients cache. */
#include "backup/storage/fence.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define PREFIX "runner-"
enum { EVICT_TRIES_MAX = 100 };

static void own_path(const struct fence *fence, const char *name, char out[BACKUP_PATH_BYTES_MAX])
{
    (void)snprintf(out, BACKUP_PATH_BYTES_MAX, JOURNAL_FOLDER "/" PREFIX "%s/%s", fence->first.text,
                   name);
}

void fence_folder_temporary(const struct fence *fence, char out[BACKUP_PATH_BYTES_MAX])
{
    const struct fence_token name = fence_new_token();
    own_path(fence, name.text, out);
}

/* Tries again, because the directory's runner may be renaming its token. */
static bool evict(struct place *place, const char *directory)
{
    struct place_names names = {0};
    bool is_gone = false;
    for (int tries = 0; tries < EVICT_TRIES_MAX && !is_gone; tries++) {
        (void)place->ops->list(place, directory, &names);
        for (size_t i = 0; i < names.count; i++) {
            char path[BACKUP_PATH_BYTES_MAX];
            place_name(directory, names.items[i], path);
            (void)place->ops->remove(place, path);
        }
        is_gone = place->ops->remove(place, directory);
    }
    place_names_deinit(&names);
    return is_gone;
}

static bool evict_others(struct place *place, const char *own)
{
    struct place_names names = {0};
    bool good = place->ops->list(place, JOURNAL_FOLDER, &names);
    for (size_t i = 0; good && i < names.count; i++) {
        char path[BACKUP_PATH_BYTES_MAX];
        place_name(JOURNAL_FOLDER, names.items[i], path);
        good = strncmp(names.items[i], PREFIX, strlen(PREFIX)) != 0 || strcmp(path, own) == 0 ||
               evict(place, path);
    }
    place_names_deinit(&names);
    return good;
}

/* The first eviction frees space on a full disk. The second one finds a concurrent runner. */
static bool acquire(struct place *place, int fd, const char *token_path)
{
    char own[BACKUP_PATH_BYTES_MAX];
    own_path(place->fence, "", own);
    if (!evict_others(place, own) || !place->ops->make_folder(place, own)) {
        return false;
    }
    int file = openat(fd, token_path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (file < 0 || close(file) != 0) {
        return place_fail(place, "%s", strerror(errno));
    }
    struct place_names names = {0};
    bool good = place->ops->list(place, own, &names) &&
                (names.count == 1 || fence_fail_lost(place)); /* to a clone that was faster */
    place_names_deinit(&names);
    return good && evict_others(place, own);
}

bool fence_folder_swap(struct place *place, int fd, const char *from, const char *to)
{
    char from_path[BACKUP_PATH_BYTES_MAX];
    char to_path[BACKUP_PATH_BYTES_MAX];
    own_path(place->fence, to, to_path);
    if (from == NULL) {
        return acquire(place, fd, to_path);
    }
    own_path(place->fence, from, from_path);
    if (renameat(fd, from_path, fd, to_path) == 0) {
        return true;
    }
    return errno == ENOENT || errno == ESTALE ? fence_fail_lost(place)
                                              : place_fail(place, "%s", strerror(errno));
}
