/* A folder of this machine as a place for backups: see place.h.
 *
 * Files get mode 0600 and directories 0700. A write to an existing destination that the user owns
 * removes its permissions for the group and others, unless the sticky bit is set. */
#include "backup/storage/place.h"

#include "backup/storage/fence.h"
#include "base/assert.h"
#include "base/threads/worker.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

static const char new_name[] = "manifest.new";

struct folder_place {
    struct place base;     /* first */
    int fd;                /* -1: it was not made yet */
    struct worker *syncer; /* has files that are left to be sealed; NULL: there are none */
    atomic_uint unsynced;  /* how many */
    /* the syncer's, until it has ended: */
    int sync_errno; /* of the first file that did not get to the disk; 0: all did */
    char failed[BACKUP_PATH_BYTES_MAX];
};
struct folder_source {
    struct place_source base;
    int fd;
};
struct folder_sink {
    struct place_sink base;
    int fd;
    char name[BACKUP_PATH_BYTES_MAX];
    char folder[BACKUP_PATH_BYTES_MAX]; /* "": the place itself */
    bool named;                         /* the file's name outlasts a loss of power, too */
    uint64_t size, begun;               /* bytes written, and of these on their way to the disk */
    struct buf pending;                 /* with a fence: not written yet */
};

static int fd_of(const struct place *place)
{
    return ((const struct folder_place *)(const void *)place)->fd;
}

static bool fail_errno(struct place *place)
{
    place->absent = errno == ENOENT;
    return place_fail(place, "%s", errno == ENOENT ? "the file is missing" : strerror(errno));
}

/* ---- the folder ---- */

static bool claim(struct place *place)
{
    struct folder_place *folder = (struct folder_place *)(void *)place;
    if (folder->fd < 0 && mkdir(place->path, 0700) != 0 && errno != EEXIST) {
        return place_fail(place, "cannot create the directory %s: %s", place->path,
                          strerror(errno));
    }
    folder->fd =
        folder->fd < 0 ? open(place->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : folder->fd;
    if (folder->fd < 0) {
        return place_fail(place, "cannot open the directory %s: %s", place->path, strerror(errno));
    }
    place->shared = place->fence != NULL;
    if (flock(folder->fd, LOCK_EX | LOCK_NB) == 0) {
        return true;
    }
    if (errno == EWOULDBLOCK && !place->shared) {
        return place_fail(place, "another backup is being written into %s", place->path);
    }
    place->shared = true; /* a disk that knows no locks, as some of networks */
    return true;
}

static bool is_folder(int dir_fd, const char *name)
{
    struct stat status;
    return fstatat(dir_fd, name, &status, AT_SYMLINK_NOFOLLOW) == 0 && S_ISDIR(status.st_mode);
}

static bool list(struct place *place, const char *name, struct place_names *out)
{
    int fd = openat(fd_of(place), name[0] != '\0' ? name : ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *folder = fd >= 0 ? fdopendir(fd) : NULL;
    place_names_deinit(out);
    if (folder == NULL) {
        bool failed = fail_errno(place);
        if (fd >= 0) {
            (void)close(fd);
        }
        return failed;
    }
    const struct dirent *entry;
    errno = 0;
    while ((entry = readdir(folder)) != NULL) {
        const char *found = entry->d_name;
        if (strcmp(found, ".") != 0 && strcmp(found, "..") != 0 &&
            strcmp(found, "lost+found") != 0) {
            place_names_add(out, found, is_folder(fd, found));
        }
        errno = 0;
    }
    bool good = errno == 0 || fail_errno(place);
    (void)closedir(folder);
    place_names_sort(out);
    return good;
}

/* Gives what root has created to the journal's owner, whose schedule must verify and prune it.
 * That user controls the path, so no symbolic or hard link is followed. */
static void give_to_journal_owner(const struct place *place, const char *name)
{
    struct stat journal;
    if (geteuid() != 0 ||
        fstatat(fd_of(place), JOURNAL_FOLDER, &journal, AT_SYMLINK_NOFOLLOW) != 0 ||
        journal.st_uid == 0) {
        return;
    }
    struct stat top;
    if (fstat(fd_of(place), &top) != 0 || top.st_uid != journal.st_uid) {
        return;
    }
    char path[BACKUP_PATH_BYTES_MAX];
    (void)snprintf(path, sizeof(path), "%s", name);
    int fd = fcntl(fd_of(place), F_DUPFD_CLOEXEC, 0);
    for (char *rest = path; rest != NULL && fd >= 0;) {
        int parent = fd;
        fd = openat(parent, strsep(&rest, "/"), O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
        (void)close(parent);
    }
    if (fd >= 0) {
        struct stat file;
        if (fstat(fd, &file) == 0 && (S_ISDIR(file.st_mode) || file.st_nlink == 1)) {
            (void)!fchown(fd, journal.st_uid, journal.st_gid); /* some mounts have fixed owners */
        }
        (void)close(fd);
    }
}

static bool make_folder(struct place *place, const char *name)
{
    if (mkdirat(fd_of(place), name, 0700) != 0) {
        return fail_errno(place);
    }
    give_to_journal_owner(place, name);
    return true;
}

static bool remove_name(struct place *place, const char *name)
{
    int flags = is_folder(fd_of(place), name) ? AT_REMOVEDIR : 0;
    return unlinkat(fd_of(place), name, flags) == 0 || errno == ENOENT || fail_errno(place);
}

static bool swap_token(struct place *place, const char *from, const char *to)
{
    return fence_folder_swap(place, fd_of(place), from, to);
}

static void close_place(struct place *place)
{
    worker_destroy(((struct folder_place *)(void *)place)->syncer);
    if (fd_of(place) >= 0) {
        (void)close(fd_of(place));
    }
    free(place->path);
    free(place);
}

/* ---- reading ---- */

static struct place_source *read_open(struct place *place, const char *name)
{
    struct stat status;
    /* A pipe in its place must not be waited for. */
    int fd = openat(fd_of(place), name, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0) {
        (void)fail_errno(place);
        return NULL;
    }
    if (fstat(fd, &status) != 0 || !S_ISREG(status.st_mode)) {
        place->absent = false;
        (void)place_fail(place, "not a regular file");
        (void)close(fd);
        return NULL;
    }
    struct folder_source *source = mem_alloc(sizeof(*source));
    *source = (struct folder_source){.base = {.place = place, .size = (uint64_t)status.st_size},
                                     .fd = fd};
    return &source->base;
}

static int64_t read_some(struct place_source *base, void *out, size_t size)
{
    const struct folder_source *source = (const struct folder_source *)(const void *)base;
    size_t got = 0;
    while (got < size) {
        ssize_t more = read(source->fd, (uint8_t *)out + got, size - got);
        if (more == 0) {
            break;
        }
        if (more < 0 && errno != EINTR) {
            (void)fail_errno(base->place);
            return -1;
        }
        got += more > 0 ? (size_t)more : 0;
    }
    return (int64_t)got;
}

static void read_close(struct place_source *base)
{
    struct folder_source *source = (struct folder_source *)(void *)base;
    (void)close(source->fd); /* only read from */
    free(source);
}

/* ---- writing ---- */

static void folder_of(const char *name, char out[BACKUP_PATH_BYTES_MAX])
{
    const char *slash = strrchr(name, '/');
    size_t size = slash != NULL ? (size_t)(slash - name) : 0;
    ASSERT_CMP(size, <, BACKUP_PATH_BYTES_MAX);
    memcpy(out, name, size);
    out[size] = '\0';
}

/* Restricts a directory that the operator or an earlier version created. This waits for the first write, so that a
 * mistyped destination keeps its mode. It may fail, as on a mount point of another user: the files are still private. */
static void make_private(struct place *place, const char *folder)
{
    struct stat status;
    if (fstatat(fd_of(place), folder, &status, 0) == 0 && status.st_uid == geteuid() &&
        (status.st_mode & 077) != 0 && (status.st_mode & S_ISVTX) == 0) {
        (void)!fchmodat(fd_of(place), folder, status.st_mode & 07700, 0);
    }
}

static bool rename_file(struct place *place, const char *from, const char *to)
{
    return fence_advance(place) &&
           (renameat(fd_of(place), from, fd_of(place), to) == 0 || fail_errno(place));
}

/* Returns a descriptor, or -1 with place->why. */
static int create_file(struct place *place, const char *name)
{
    int fd = unlinkat(fd_of(place), name, 0) == 0 || errno == ENOENT
                 ? openat(fd_of(place), name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600)
                 : -1;
    if (fd < 0) {
        (void)fail_errno(place);
    } else {
        give_to_journal_owner(place, name);
    }
    return fd;
}

static int create_fenced_file(struct place *place, const char *name)
{
    char temporary[BACKUP_PATH_BYTES_MAX];
    fence_folder_temporary(place->fence, temporary);
    int fd = create_file(place, temporary);
    if (fd < 0 && place->absent) {
        (void)fence_fail_lost(place);
    } else if (fd >= 0 && !rename_file(place, temporary, name)) {
        (void)close(fd);
        return -1;
    }
    return fd;
}

static struct place_sink *write_open(struct place *place, const char *name)
{
    int fd = place->fence != NULL ? create_fenced_file(place, name) : create_file(place, name);
    if (fd < 0) {
        return NULL;
    }
    struct folder_sink *sink = mem_alloc(sizeof(*sink));
    *sink = (struct folder_sink){.base = {.place = place}, .fd = fd};
    (void)snprintf(sink->name, sizeof(sink->name), "%s", name);
    folder_of(name, sink->folder);
    make_private(place, ".");
    if (sink->folder[0] != '\0') {
        make_private(place, sink->folder);
    }
    return &sink->base;
}

/* The disk begins with what was written while more is read: so there is little left to wait for at the file's end, and no
 * mass of pages that others' writes would wait behind. */
static void begin_writing_out(struct folder_sink *sink, size_t more)
{
    enum { PIECE_BYTES = 1024 * 1024 };
    sink->size += more;
    if (sink->size - sink->begun >= PIECE_BYTES) {
        (void)sync_file_range(sink->fd, (off_t)sink->begun, (off_t)(sink->size - sink->begun),
                              SYNC_FILE_RANGE_WRITE); /* whether it went well says fsync */
        sink->begun = sink->size;
    }
}

static bool write_all(struct folder_sink *sink, struct bytes bytes)
{
    size_t size = bytes.size;
    while (bytes.size > 0) {
        ssize_t done = write(sink->fd, bytes.data, bytes.size);
        if (done == 0 || (done < 0 && errno != EINTR)) {
            errno = done == 0 ? EIO : errno;
            return fail_errno(sink->base.place);
        }
        bytes = done > 0 ? bytes_of(bytes.data + done, bytes.size - (size_t)done) : bytes;
    }
    begin_writing_out(sink, size);
    return true;
}

static bool flush(struct folder_sink *sink)
{
    bool good = sink->pending.size == 0 ||
                (fence_advance(sink->base.place) && write_all(sink, buf_view(&sink->pending)));
    buf_deinit(&sink->pending);
    return good;
}

static bool write_bytes(struct place_sink *base, struct bytes bytes)
{
    enum { PENDING_BYTES_MAX = 1024 * 1024 }; /* the fence costs a round trip to a file server */
    struct folder_sink *sink = (struct folder_sink *)(void *)base;
    if (base->place->fence == NULL) {
        return write_all(sink, bytes);
    }
    buf_append_bytes(&sink->pending, bytes);
    return sink->pending.size < PENDING_BYTES_MAX || flush(sink);
}

static bool write_close(struct place_sink *base, bool complete)
{
    struct folder_sink *sink = (struct folder_sink *)(void *)base;
    bool good = !complete || (flush(sink) && (fsync(sink->fd) == 0 || fail_errno(base->place)));
    buf_deinit(&sink->pending);
    good = (close(sink->fd) == 0 || fail_errno(base->place)) && good;
    free(sink);
    return good;
}

/* ---- files that are left to be sealed ----
 *
 * To wait for each file's sync would leave the servers without anything to read for as long. */

enum { UNSYNCED_MAX = 32 }; /* more would only take descriptors */

/* worker_job_fn */
static bool sync_left(void *context, bool stopping)
{
    (void)stopping; /* whoever ends the worker wants to know */
    struct folder_sink *sink = context;
    struct folder_place *place = (struct folder_place *)(void *)sink->base.place;
    int error = fsync(sink->fd) == 0 ? 0 : errno;
    error = close(sink->fd) == 0 || error != 0 ? error : errno;
    if (error != 0 && place->sync_errno == 0) {
        place->sync_errno = error;
        memcpy(place->failed, sink->name, sizeof(place->failed));
    }
    free(sink);
    (void)atomic_fetch_sub(&place->unsynced, 1);
    return true;
}

static bool write_leave(struct place_sink *base)
{
    struct folder_place *place = (struct folder_place *)(void *)base->place;
    if (!flush((struct folder_sink *)(void *)base)) {
        (void)write_close(base, false);
        return false;
    }
    if (atomic_load(&place->unsynced) >= UNSYNCED_MAX ||
        (place->syncer == NULL && worker_create(&place->syncer) != 0)) {
        return write_close(base, true);
    }
    (void)atomic_fetch_add(&place->unsynced, 1);
    if (worker_add(place->syncer, sync_left, base) != 0) {
        (void)atomic_fetch_sub(&place->unsynced, 1);
        return write_close(base, true);
    }
    return true;
}

/* Waits for them. False: one did not get to the disk. */
static bool settle_left(struct place *base)
{
    struct folder_place *place = (struct folder_place *)(void *)base;
    worker_destroy(place->syncer);
    place->syncer = NULL;
    return place->sync_errno == 0 ||
           place_fail(base, "%s: %s", place->failed, strerror(place->sync_errno));
}

/* The names in a folder of the place, or with "" in the place itself. */
static bool sync_names(struct place *place, const char *name)
{
    int fd = openat(fd_of(place), name[0] != '\0' ? name : ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool good = fd >= 0 && fsync(fd) == 0;
    good = good || fail_errno(place);
    if (fd >= 0) {
        (void)close(fd);
    }
    return good;
}

static bool sync_file(struct place_sink *base)
{
    struct folder_sink *sink = (struct folder_sink *)(void *)base;
    bool good = flush(sink) && (fdatasync(sink->fd) == 0 || fail_errno(base->place));
    if (good && !sink->named) {
        good = sync_names(base->place, sink->folder) && sync_names(base->place, "");
        sink->named = good;
    }
    return good;
}

static bool seal(struct place *place, const char *name, struct bytes bytes)
{
    char folder[BACKUP_PATH_BYTES_MAX];
    char other[BACKUP_PATH_BYTES_MAX];
    folder_of(name, folder);
    if (place->fence != NULL) {
        fence_folder_temporary(place->fence, other);
    } else {
        place_name(folder, new_name, other);
    }
    /* The names are synced before, too: with this file, all others have theirs. */
    if (!settle_left(place) || !sync_names(place, folder) ||
        (folder[0] != '\0' && !sync_names(place, ""))) {
        return false;
    }
    struct place_sink *sink = write_open(place, other);
    bool good = sink != NULL && write_bytes(sink, bytes);
    good = sink != NULL && write_close(sink, good) && good;
    if (!good || !rename_file(place, other, name)) {
        return false;
    }
    good = sync_names(place, folder);
    if (!good && fence_advance(place)) {
        (void)unlinkat(fd_of(place), name, 0); /* it may not survive a power loss */
    }
    return good;
}

struct place *place_folder_open(const char *path, bool make, char *why, size_t why_size)
{
    static const struct place_ops ops = {
        .claim = claim,
        .list = list,
        .make_folder = make_folder,
        .remove = remove_name,
        .read_open = read_open,
        .read = read_some,
        .read_close = read_close,
        .write_open = write_open,
        .write = write_bytes,
        .sync = sync_file,
        .write_close = write_close,
        .write_leave = write_leave,
        .seal = seal,
        .swap_token = swap_token,
        .close = close_place,
    };
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 && !(make && errno == ENOENT)) {
        (void)snprintf(why, why_size, "cannot open the directory %s: %s", path, strerror(errno));
        return NULL;
    }
    struct folder_place *folder = mem_calloc(1, sizeof(*folder));
    *folder = (struct folder_place){.base = {.ops = &ops, .path = mem_strdup(path)}, .fd = fd};
    return &folder->base;
}
