/* See folder.h. */
#include "mapreduce/folder.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

/* Relative to descriptors, because user code may replace a directory by a symbolic link meanwhile. */
static bool delete_at(int parent, const char *name, int depth)
{
    enum { DEPTH_MAX = 128 };
    if (unlinkat(parent, name, 0) == 0 || errno == ENOENT) {
        return true;
    }
    int fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return errno == ENOENT;
    }
    DIR *folder = depth < DEPTH_MAX ? fdopendir(fd) : NULL;
    if (folder == NULL) {
        (void)close(fd);
        return false;
    }
    const struct dirent *entry;
    while ((entry = readdir(folder)) != NULL) {
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0) {
            (void)delete_at(fd, entry->d_name, depth + 1);
        }
    }
    (void)closedir(folder);
    return unlinkat(parent, name, AT_REMOVEDIR) == 0 || errno == ENOENT;
}

bool folder_delete(const char *path)
{
    return delete_at(AT_FDCWD, path, 0);
}

/* One that is about to be made has no `lock` yet, and one that is in use has it locked. */
static void delete_if_left(const char *parent, const char *name)
{
    char path[FOLDER_PATH_BYTES], lock[FOLDER_PATH_BYTES + 8];
    struct stat stat;
    (void)snprintf(path, sizeof(path), "%s/%s", parent, name);
    (void)snprintf(lock, sizeof(lock), "%s/lock", path);
    if (lstat(path, &stat) != 0 || stat.st_uid != geteuid() || !S_ISDIR(stat.st_mode)) {
        return;
    }
    int fd = open(lock, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
    if (fd >= 0) {
        if (flock(fd, LOCK_EX | LOCK_NB) == 0) {
            (void)folder_delete(path);
        }
        (void)close(fd);
    }
}

static void delete_left(const char *parent)
{
    DIR *folder = opendir(parent);
    const struct dirent *entry;
    while (folder != NULL && (entry = readdir(folder)) != NULL) {
        if (strncmp(entry->d_name, FOLDER_NAME, strlen(FOLDER_NAME)) == 0) {
            delete_if_left(parent, entry->d_name);
        }
    }
    if (folder != NULL) {
        (void)closedir(folder);
    }
}

int folder_create(const char *parent, char out[FOLDER_PATH_BYTES])
{
    char made[FOLDER_PATH_BYTES + 8], lock[FOLDER_PATH_BYTES + 8];
    delete_left(parent);
    if (snprintf(out, FOLDER_PATH_BYTES, "%s/" FOLDER_NAME "XXXXXX", parent) >= FOLDER_PATH_BYTES) {
        errno = ENAMETOOLONG;
        return -1;
    }
    if (mkdtemp(out) == NULL) {
        return -1;
    }
    (void)snprintf(made, sizeof(made), "%s/lock.new", out);
    (void)snprintf(lock, sizeof(lock), "%s/lock", out);
    int fd =
        open(made, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600); /* open until the process ends */
    return fd >= 0 && flock(fd, LOCK_EX | LOCK_NB) == 0 ? rename(made, lock) : -1;
}
