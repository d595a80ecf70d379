/* See server_unlink.h. A descriptor keeps the nameless file, and one thread cuts it shorter. Whatever fails here, the
 * descriptor is closed, and that is a plain unlink.
 *
 * This applies to SST and blob files. RocksDB's equivalent in C++ is SstFileManager. */
#include "base/interpose/server_unlink.h"

#include "base/bytes.h"
#include "base/clock.h"
#include "base/metrics.h"
#include "base/threads/queue.h"
#include "base/threads/thread.h"

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

METRIC(server_freed_gently_bytes, COUNTER,
       "bytes of deleted SST files that were freed incrementally")

enum { RESTS_TIMES = 16 }; /* as long as a piece took: several servers may share the disk */
#define SPARE_BYTES (2ull * 1024 * 1024 * 1024)
#define REST_MAX_NS (20 * NS_PER_MS)

static struct queue *_Atomic waiting; /* of descriptors, each an int on the heap; NULL: not begun */
static _Atomic uint64_t room_bytes_min;

static bool has_room(int file)
{
    struct statvfs disk;
    return fstatvfs(file, &disk) == 0 && (uint64_t)disk.f_bavail * disk.f_frsize >= room_bytes_min;
}

/* The kernel grants this lease only to the one who alone has the file open. Should somebody open it in that very
 * moment, we are told by a signal that ends nobody. */
static bool is_open_elsewhere(int file)
{
    return fcntl(file, F_SETSIG, SIGURG) != 0 || fcntl(file, F_SETLEASE, F_WRLCK) != 0 ||
           fcntl(file, F_SETLEASE, F_UNLCK) != 0;
}

static void shorten(struct queue *queue, int file)
{
    struct stat status;
    if (fstat(file, &status) != 0 || status.st_nlink != 0 || is_open_elsewhere(file)) {
        return;
    }
    off_t size = status.st_size;
    while (size > SERVER_UNLINK_PIECE_BYTES && has_room(file)) {
        uint64_t begun_ns = clock_now_ns(clock_system());
        size -= SERVER_UNLINK_PIECE_BYTES;
        if (ftruncate(file, size) != 0) {
            return;
        }
        metric_add(&server_freed_gently_bytes, SERVER_UNLINK_PIECE_BYTES);
        if (queue_count(queue) < SERVER_UNLINK_FILES_MAX * 3 / 4) {
            thread_rest(RESTS_TIMES * (clock_now_ns(clock_system()) - begun_ns), REST_MAX_NS);
        }
    }
}

static void *run(void *queue)
{
    void *item = NULL;
    while (queue_pop(queue, &item, 1, UINT64_MAX) == 1) {
        int *file = item;
        shorten(queue, *file);
        (void)close(*file);
        free(file);
    }
    return NULL;
}

static void start(void)
{
    struct queue *queue = queue_create(
        (struct queue_limits){.items_max = SERVER_UNLINK_FILES_MAX, .bytes_max = UINT64_MAX});
    pthread_t thread;
    if (thread_start_shared(&thread, "unlink", run, queue) != 0) {
        queue_destroy(queue);
        return;
    }
    (void)pthread_detach(thread);
    waiting = queue;
}

void server_unlink_gently(uint64_t reserve_bytes)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    room_bytes_min = reserve_bytes + SPARE_BYTES;
    pthread_once(&once, start);
}

static bool is_table(const char *path)
{
    const char *ending = strrchr(path, '.');
    return ending != NULL && (strcmp(ending, ".sst") == 0 || strcmp(ending, ".blob") == 0);
}

/* takes `file` */
static void leave_to_thread(int file)
{
    int *item = mem_alloc(sizeof(*item));
    *item = file;
    if (queue_push(waiting, item, 0) != 0) {
        (void)close(file);
        free(item);
    }
}

__attribute__((visibility("default"))) int unlink(const char *path)
{
    int (*plain_unlink)(const char *path);
    void *next = dlsym(RTLD_NEXT, "unlink");
    memcpy(&plain_unlink, &next, sizeof(next));
    int file = waiting != NULL && is_table(path)
                   ? open(path, O_WRONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
                   : -1;
    int result = plain_unlink(path);
    int reason = errno;
    if (file >= 0) {
        leave_to_thread(file);
    }
    errno = reason;
    return result;
}
