/* See fork.h. */
#include "client/fork.h"

#include "base/bytes.h"
#include "base/threads/thread.h"
#include "client/client_internal.h"

#include <errno.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { OPEN_GRACE_S = 10, STRING_COUNT = 7 };

static uint32_t fork_depth; /* changes only while the process has one thread */

static void count_fork(void)
{
    fork_depth++;
}

__attribute__((constructor)) static void register_fork_handler(void)
{
    (void)pthread_atfork(NULL, NULL, count_fork);
}

uint32_t client__fork_depth(void)
{
    return fork_depth;
}

bool client__is_inherited(const struct skv_client *client)
{
    return client->fork_depth != fork_depth;
}

/* A call of `open` that may outlive its caller. */
struct attempt {
    client_open_fn open;
    struct skv_options options;
    struct skv_login login;
    char *strings[STRING_COUNT];
    sem_t finished;
    atomic_bool is_settled; /* the thread has finished, or the caller has given up */
    int code;
    struct skv_client *client;
    char why[SKV_ERROR_TEXT_BYTES];
};

static void copy_strings(struct attempt *attempt)
{
    const char **fields[STRING_COUNT] = {
        &attempt->options.controllers,  &attempt->options.cluster,
        &attempt->options.tls_ca_file,  &attempt->options.tls_certificate_file,
        &attempt->options.tls_key_file, &attempt->login.token,
        &attempt->login.token_file};
    for (size_t i = 0; i < STRING_COUNT; i++) {
        attempt->strings[i] = *fields[i] != NULL ? mem_strdup(*fields[i]) : NULL;
        *fields[i] = attempt->strings[i];
    }
}

static void attempt_destroy(struct attempt *attempt)
{
    for (size_t i = 0; i < STRING_COUNT; i++) {
        if (attempt->strings[i] != NULL) {
            explicit_bzero(attempt->strings[i], strlen(attempt->strings[i]));
        }
        free(attempt->strings[i]);
    }
    (void)sem_destroy(&attempt->finished);
    free(attempt);
}

static void *attempt_main(void *context)
{
    struct attempt *attempt = context;
    attempt->code = attempt->open(&attempt->options, &attempt->login, &attempt->client,
                                  attempt->why, sizeof(attempt->why));
    if (atomic_exchange(&attempt->is_settled, true)) {
        skv_close(attempt->client);
        attempt_destroy(attempt);
    } else {
        (void)sem_post(&attempt->finished);
    }
    return NULL;
}

int client__open_guarded(client_open_fn open, const struct skv_options *options,
                         const struct skv_login *login, struct skv_client **out, char *why,
                         size_t why_size)
{
    const struct skv_options defaults = {0};
    options = options != NULL ? options : &defaults;
    /* A parent uses the thread too. Otherwise a short-lived caller with TLS would lock OpenSSL as
     * it exits, which is just when a pre-fork server forks. */
    why_size = why != NULL ? why_size : 0;
    struct attempt *attempt = mem_alloc(sizeof(*attempt));
    *attempt = (struct attempt){.open = open, .options = *options, .login = *login};
    copy_strings(attempt);
    (void)sem_init(&attempt->finished, 0, 0);
    pthread_t thread;
    if (thread_start(&thread, "skv-open", attempt_main, attempt) != 0) {
        attempt_destroy(attempt);
        (void)snprintf(why, why_size, "cannot start a thread; check the process's limits");
        return SKV_BUSY;
    }
    struct timespec deadline;
    (void)clock_gettime(CLOCK_MONOTONIC, &deadline);
    deadline.tv_sec += options->open_timeout_ms / 1000 + OPEN_GRACE_S;
    while (sem_clockwait(&attempt->finished, CLOCK_MONOTONIC, &deadline) != 0 && errno == EINTR) {
    }
    if (fork_depth > 0 && !atomic_exchange(&attempt->is_settled, true)) {
        (void)pthread_detach(thread);
        (void)snprintf(why, why_size,
                       "connecting is blocked, probably because this process was forked while "
                       "another thread held a lock of OpenSSL or libc; start a new process");
        return SKV_UNAVAILABLE;
    }
    (void)pthread_join(thread, NULL);
    int code = attempt->code;
    if (code == SKV_OK) {
        *out = attempt->client;
    }
    (void)snprintf(why, why_size, "%s", attempt->why);
    attempt_destroy(attempt);
    return code;
}
