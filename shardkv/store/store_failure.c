/* See store_failure.h. */
#include "shardkv/store/store_failure.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/log/log_stderr.h"
#include "base/vfs/vfs.h"
#include "base/interpose/store_assert.h"

#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static_assert((int)STORE_ASSERT_EXIT == (int)STORE_FAILURE_EXIT, "both report a disk failure");

static char store_dir[VFS_PATH_BYTES_MAX] = "(not opened yet)";

void store_failure_name(const char *dir)
{
    snprintf(store_dir, sizeof(store_dir), "%s", dir);
    store_assert_set_dir(store_dir);
}

static store_damage_fn damage_note;
static void *damage_context;
/* Who ends the process keeps it: another thread that fails meanwhile must not end it before the note is
 * on the disk. */
static pthread_mutex_t damage_mutex = PTHREAD_MUTEX_INITIALIZER;

void store_failure_guard(store_damage_fn note, void *context)
{
    damage_note = note;
    damage_context = context;
}

void store_failure_found(const char *reason, bool is_open)
{
    if (damage_note == NULL) {
        return;
    }
    if (is_open) {
        (void)!store_failure_stop(ERR_CORRUPT, reason); /* does not return */
    }
    pthread_mutex_lock(&damage_mutex);
    damage_note(damage_context, reason);
    pthread_mutex_unlock(&damage_mutex);
}

int store_failure_stop(int error, const char *where)
{
    if (error != ERR_IO && error != ERR_CORRUPT && error != ERR_NO_SPACE) {
        return error;
    }
    pthread_mutex_lock(&damage_mutex);
    if (error == ERR_CORRUPT && damage_note != NULL) {
        damage_note(damage_context, where);
    }
    log_event(LOG_ERROR, "store.fatal", "where=\"%s\" error=%s", where, err_name(error));
    fprintf(stderr, "error: the store %s cannot be read: %s (%s)\n", store_dir, err_text(error),
            where);
    log_stderr_flush();
    _exit(STORE_FAILURE_EXIT); /* at once: nothing more may be answered from it */
}
