/* See store_failure.h. */
#include "shardkv/store/store_failure.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/log.h"
#include "base/log/log_stderr.h"
#include "base/threads/scope.h"
#include "base/vfs/vfs.h"
#include "base/interpose/store_assert.h"

#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static_assert((int)STORE_ASSERT_EXIT == (int)STORE_FAILURE_EXIT, "both report a disk failure");

/* One for each scope. Like a scope, it is reused and never freed. */
struct guard {
    const struct scope *scope;
    struct guard *next;
    /* Guards the rest. The thread that stops the replica holds it, so that a second failure cannot
     * end the process before the first is recorded. */
    pthread_mutex_t mutex;
    store_damage_fn note;
    void *context;
    char dir[VFS_PATH_BYTES_MAX];
};

static const char UNNAMED[] = "(not opened yet)";

static pthread_mutex_t guards_mutex = PTHREAD_MUTEX_INITIALIZER;
static struct guard *guards;

/* Returns the current scope's guard, with its mutex held. */
static struct guard *lock_guard(void)
{
    pthread_mutex_lock(&guards_mutex);
    struct guard *guard = guards;
    while (guard != NULL && guard->scope != scope_current()) {
        guard = guard->next;
    }
    if (guard == NULL) {
        guard = mem_alloc(sizeof(*guard));
        *guard = (struct guard){.scope = scope_current(), .next = guards};
        pthread_mutex_init(&guard->mutex, NULL);
        guards = guard;
    }
    pthread_mutex_unlock(&guards_mutex);
    pthread_mutex_lock(&guard->mutex);
    return guard;
}

void store_failure_name(const char *dir)
{
    struct guard *guard = lock_guard();
    snprintf(guard->dir, sizeof(guard->dir), "%s", dir);
    /* RocksDB's threads serve all scopes, so an assertion cannot tell whose store has failed. */
    store_assert_set_dir(guard->scope == NULL ? guard->dir : NULL);
    pthread_mutex_unlock(&guard->mutex);
}

void store_failure_guard(store_damage_fn note, void *context)
{
    struct guard *guard = lock_guard();
    guard->note = note;
    guard->context = context;
    if (note == NULL) {
        guard->dir[0] = '\0';
    }
    pthread_mutex_unlock(&guard->mutex);
}

/* With the guard's mutex held. */
static void stop(const struct guard *guard, int error, const char *where)
{
    if (scope_has_failed(guard->scope)) {
        return;
    }
    if (error == ERR_CORRUPT && guard->note != NULL) {
        guard->note(guard->context, where);
    }
    log_event(LOG_ERROR, "store.fatal", "where=\"%s\" error=%s", where, err_name(error));
    fprintf(stderr, "error: the store %s cannot be read: %s (%s)\n",
            guard->dir[0] != '\0' ? guard->dir : UNNAMED, err_text(error), where);
    if (!scope_fail()) {
        log_stderr_flush();
        _exit(STORE_FAILURE_EXIT); /* at once: nothing more may be answered from it */
    }
}

void store_failure_found(const char *reason, bool is_open)
{
    struct guard *guard = lock_guard();
    if (guard->note != NULL && is_open) {
        stop(guard, ERR_CORRUPT, reason);
    } else if (guard->note != NULL && !scope_has_failed(guard->scope)) {
        guard->note(guard->context, reason);
    }
    pthread_mutex_unlock(&guard->mutex);
}

int store_failure_stop(int error, const char *where)
{
    if (error == ERR_IO || error == ERR_CORRUPT || error == ERR_NO_SPACE) {
        struct guard *guard = lock_guard();
        stop(guard, error, where);
        pthread_mutex_unlock(&guard->mutex);
    }
    return error;
}
