/* A shardkv cluster through libshardkv, by its asynchronous calls. */
#include "bench/load/target.h"

#include "base/clock.h"
#include "client/shardkv.h"
#include "proto/limits.h"
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

struct library {
    struct target target;
    struct skv_client *client;
    uint64_t staleness_ms;
    struct skv_watch *watch; /* NULL: nobody watches */
    pthread_t watcher;
    atomic_bool closing;
    target_change_fn changed;
    void *changed_context;
};

struct library_call {
    target_done_fn done;
    void *context;
};

static void on_done(void *context, const struct skv_result *result)
{
    struct library_call call = *(struct library_call *)context;
    free(context);
    /* Codes are the numbers of base/error.h. */
    struct target_answer answer = {
        .error = result->code == SKV_OK ? 0 : err_from_wire((unsigned)result->code),
        .unknown = result->outcome == SKV_UNKNOWN,
        .version = result->version};
    call.done(call.context, &answer);
}

static enum skv_op op_of(enum bench_kind kind)
{
    switch (kind) {
    case BENCH_GET:
        return SKV_GET;
    case BENCH_PUT:
        return SKV_PUT;
    case BENCH_APPEND:
        return SKV_APPEND;
    case BENCH_CAS:
        return SKV_CAS;
    case BENCH_PUT_TTL:
        return SKV_PUT_TTL;
    case BENCH_INCREMENT:
        return SKV_INCR;
    case BENCH_TXN: /* library_start has its own call for it */
    case BENCH_RANGE:
    case BENCH_KINDS:
        break;
    }
    return SKV_GET;
}

static int start_transaction(struct skv_client *client, const struct skv_command *put,
                             struct library_call *call)
{
    struct skv_step steps[] = {
        {.kind = SKV_IF_PRESENT, .key = put->key, .key_size = put->key_size},
        {.kind = SKV_THEN_PUT,
         .key = put->key,
         .key_size = put->key_size,
         .value = put->value,
         .value_size = put->value_size},
    };
    return skv_txn_start(client, steps, 2, sizeof(steps[0]), put->timeout_ms, on_done, call);
}

static int library_start(struct target *target, const struct target_command *command,
                         target_done_fn done, void *context)
{
    struct library *library = (struct library *)target;
    uint64_t now_ns = clock_now_ns(clock_system());
    uint64_t left_ms =
        command->deadline_ns > now_ns ? (command->deadline_ns - now_ns) / NS_PER_MS : 0;
    struct library_call *call = mem_alloc(sizeof(*call));
    *call = (struct library_call){done, context};
    struct skv_command skv = {.op = op_of(command->kind),
                              .key = command->key.data,
                              .key_size = command->key.size,
                              .value = command->value.data,
                              .value_size = command->value.size,
                              .expected = command->expected,
                              .timeout_ms = left_ms > 0 ? (uint32_t)left_ms : 1};
    if (command->kind == BENCH_PUT_TTL) {
        skv.expected = 1000 * BENCH_TTL_S;
    } else if (command->kind == BENCH_GET && library->staleness_ms != 0) {
        skv.op = SKV_GET_STALE;
        skv.expected = library->staleness_ms;
    } else if (command->kind == BENCH_INCREMENT) {
        static const struct skv_update add_one = {.delta = 1};
        skv.value = &add_one;
        skv.value_size = sizeof(add_one);
    }
    int code = command->kind == BENCH_TXN ? start_transaction(library->client, &skv, call)
                                          : skv_start(library->client, &skv, on_done, call);
    if (code != SKV_OK) {
        free(call);
    }
    return code == SKV_OK ? 0 : err_from_wire((unsigned)code);
}

static uint64_t library_retries(struct target *target)
{
    struct skv_stats stats;
    skv_stats(((struct library *)target)->client, &stats);
    return stats.retries;
}

static void *tell_changes(void *context)
{
    struct library *library = context;
    while (!atomic_load(&library->closing)) {
        const struct skv_change *change = skv_watch_next(library->watch, 100);
        if (change->outcome == SKV_DONE && change->kind == SKV_CHANGE_LOST) {
            library->changed(library->changed_context, BYTES_EMPTY, 0);
        } else if (change->outcome == SKV_DONE && change->kind == SKV_CHANGE_PUT) {
            library->changed(library->changed_context, bytes_of(change->key, change->key_size),
                             change->version);
        }
    }
    return NULL;
}

static int library_watch(struct target *target, target_change_fn changed, void *context, char *why,
                         size_t why_size)
{
    struct library *library = (struct library *)target;
    library->changed = changed;
    library->changed_context = context;
    int code = skv_watch_open(library->client, NULL, 10000, &library->watch, why, why_size);
    if (code != SKV_OK) {
        return err_from_wire((unsigned)code);
    }
    return pthread_create(&library->watcher, NULL, tell_changes, library) == 0 ? 0 : ERR_BUSY;
}

static void library_destroy(struct target *target)
{
    struct library *library = (struct library *)target;
    if (library->watch != NULL) {
        atomic_store(&library->closing, true);
        pthread_join(library->watcher, NULL);
        skv_watch_close(library->watch);
    }
    if (library->client != NULL) {
        skv_close(library->client);
    }
    free(library);
}

static const struct target_table library_table = {library_start, library_retries, library_destroy,
                                                  library_watch};

int target_library_create(const struct bench_options *options, struct target **out, char *why,
                          size_t why_size)
{
    /* Twice what is under way, and enough for the loading of keys: the library's bounds are not
     * what is measured. */
    uint64_t commands = 2 * options->outstanding;
    commands = commands < 4096 ? 4096 : commands;
    commands = commands > SESSION_OUTSTANDING_MAX ? SESSION_OUTSTANDING_MAX : commands;
    uint64_t bytes = commands * (options->key_bytes + options->value_bytes + 256);
    uint64_t least = 64ull * 1024 * 1024;
    struct skv_options skv = {.controllers = options->controllers,
                              .cluster = options->cluster,
                              .tls_ca_file = options->tls.ca,
                              .tls_certificate_file = options->tls.certificate,
                              .tls_key_file = options->tls.key,
                              .outstanding_max = (uint32_t)commands,
                              .outstanding_bytes_max = bytes > least ? bytes : least};
    struct library *library = mem_calloc(1, sizeof(*library));
    library->target.table = &library_table;
    int code = skv_open(&skv, &library->client, why, why_size);
    if (code != SKV_OK) {
        free(library);
        return err_from_wire((unsigned)code);
    }
    (void)skv_set_read_policy(library->client, options->reads);
    library->staleness_ms = options->staleness_ns / NS_PER_MS;
    *out = &library->target;
    return 0;
}

static int create_plain(const struct bench_options *options, struct target **out, char *why,
                        size_t why_size)
{
    switch (options->target) {
    case BENCH_LIBRARY:
        return target_library_create(options, out, why, why_size);
    case BENCH_UNARY:
    case BENCH_ETCD:
        return target_unary_create(options, out, why, why_size);
    }
    snprintf(why, why_size, "no such target");
    return ERR_INVALID;
}

int target_create(const struct bench_options *options, struct target **out, char *why,
                  size_t why_size)
{
    struct target *plain;
    int error = create_plain(options, &plain, why, why_size);
    if (error != 0 || !options->watched) {
        *out = error == 0 ? plain : NULL;
        return error;
    }
    return target_watched_create(plain, out, why, why_size);
}
