/* skv_watch_...: what the program calls. See watch_internal.h. */
#include "client/watch/watch_internal.h"

#include "base/assert.h"
#include "base/threads/condition.h"
#include "client/watch/watch_journal.h"
#include "client/watch/watch_polling.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define BYTES_MAX_DEFAULT (16ull * 1024 * 1024)

/* ---- the room -------------------------------------------------------------------------------- */

/* The client's, made with its first watch. */
static struct watch_room *room_of(struct skv_client *client)
{
    pthread_mutex_lock(&client->mutex);
    struct watch_room *room = client->watches;
    if (room == NULL) {
        room = mem_calloc(1, sizeof(*room));
        room->client = client;
        room->timer_ns = UINT64_MAX;
        ASSERT(pthread_mutex_init(&room->mutex, NULL) == 0);
        condition_init(&room->idle);
        room->timer = rpc_timer_create(client->rpc, watch__timer_fired, room);
        client->watches = room;
    }
    pthread_mutex_unlock(&client->mutex);
    return room;
}

void client__watches_close(struct skv_client *client)
{
    struct watch_room *room = client->watches;
    if (room == NULL) {
        return;
    }
    pthread_mutex_lock(&room->mutex);
    ASSERT_CMP(room->part_count, ==, 0); /* each watch is closed before its client */
    room->closing = true;
    watch__rest(room);
    while (room->open_streams > 0) {
        pthread_cond_wait(&room->idle, &room->mutex);
    }
    pthread_mutex_unlock(&room->mutex);
    rpc_timer_destroy(room->timer);
}

void client__watches_free(struct skv_client *client)
{
    struct watch_room *room = client->watches;
    if (room == NULL) {
        return;
    }
    while (room->groups != NULL) {
        struct watched_group *group = room->groups;
        room->groups = group->next;
        free(group->addresses);
        free(group);
    }
    ARRAY_DEINIT(&room->parts);
    pthread_cond_destroy(&room->idle);
    pthread_mutex_destroy(&room->mutex);
    free(room);
}

void watch__unlock(struct watch_room *room, struct skv_watch *ready, bool pump)
{
    while (ready != NULL) {
        struct skv_watch *watch = ready;
        ready = watch->next_ready;
        watch->is_listed = false;
        pthread_mutex_unlock(&room->mutex);
        if (client__callbacks_begin()) {
            watch->ready(watch->ready_context);
        }
        client__callbacks_end();
        pthread_mutex_lock(&room->mutex);
        watch->calling--;
        pthread_cond_broadcast(&watch->changed); /* skv_watch_close may wait for it */
    }
    pthread_mutex_unlock(&room->mutex);
    if (pump) {
        client__pump(room->client); /* the router may want another config */
    }
}

/* ---- options --------------------------------------------------------------------------------- */

static int take_options(const struct skv_watch_options *given, struct skv_watch_options *out,
                        char *why, size_t why_size)
{
    *out = (struct skv_watch_options){.size = sizeof(*out)};
    if (given == NULL) {
        return 0;
    }
    if (given->size < sizeof(*out)) { /* those of the first version with watches */
        (void)snprintf(why, why_size,
                       "options.size is %zu; set it to sizeof(struct skv_watch_options)",
                       given->size);
        return ERR_INVALID;
    }
    const uint8_t *bytes = (const uint8_t *)given;
    for (size_t i = sizeof(*out); i < given->size; i++) {
        if (bytes[i] != 0) {
            (void)snprintf(why, why_size,
                           "libshardkv %s does not support all of the options; upgrade it",
                           SHARDKV_VERSION);
            return ERR_INVALID;
        }
    }
    *out = *given;
    return 0;
}

static int take_name(struct skv_watch *watch, const struct skv_watch_options *options, char *why,
                     size_t why_size)
{
    struct bytes name = BYTES_EMPTY;
    watch->what = WATCH_PREFIX;
    if ((options->key != NULL) + (options->prefix != NULL) + (options->tag != NULL) > 1) {
        (void)snprintf(why, why_size, "a watch takes only one of key, prefix and tag");
        return ERR_INVALID;
    }
    if (options->key != NULL) {
        watch->what = WATCH_KEY;
        name = bytes_of(options->key, options->key_size);
    } else if (options->tag != NULL) {
        watch->what = WATCH_TAG;
        name = bytes_of(options->tag, options->tag_size);
    } else if (options->prefix != NULL) {
        name = bytes_of(options->prefix, options->prefix_size);
    }
    if (name.size == 0 && watch->what != WATCH_PREFIX) {
        (void)snprintf(why, why_size, "the %s is empty", watch->what == WATCH_KEY ? "key" : "tag");
        return ERR_INVALID;
    }
    if (name.size > KEY_BYTES_MAX) {
        (void)snprintf(why, why_size,
                       "the key, prefix or tag has %zu bytes, but the maximum is %d", name.size,
                       KEY_BYTES_MAX);
        return ERR_TOO_LARGE;
    }
    if (watch->what == WATCH_TAG && memchr(name.data, '}', name.size) != NULL) {
        (void)snprintf(why, why_size, "a tag cannot contain '}'; give it without its braces");
        return ERR_INVALID;
    }
    buf_append_bytes(&watch->name, name);
    return 0;
}

/* ---- opening --------------------------------------------------------------------------------- */

static int start_at(struct skv_watch *watch, const struct skv_watch_options *options, char *why,
                    size_t why_size)
{
    struct skv_client *client = watch->room->client;
    pthread_mutex_lock(&client->mutex);
    const struct shard_map *map = shard_map_ref(router_map(client->router));
    struct router_identity cluster = router_identity(client->router);
    pthread_mutex_unlock(&client->mutex);
    watch->hash_count = map->hash_count;
    watch->replacements = cluster.replacements;
    watch->is_opening = options->token == NULL;
    int error =
        watch->is_opening
            ? 0
            : watch__token_decode(watch, cluster, bytes_of(options->token, options->token_size));
    if (watch->is_opening || error == ERR_WRONG_CLUSTER) {
        watch__choose_shards(watch, map, !watch->is_opening);
        error = 0;
    }
    if (error != 0) {
        (void)snprintf(why, why_size,
                       "the token does not belong to a watch of these keys in this cluster");
    } else if (!watch__reserve(watch, 0)) {
        error = ERR_BUSY;
    } else {
        pthread_mutex_lock(&watch->room->mutex);
        watch__start(watch, map);
        pthread_mutex_unlock(&watch->room->mutex);
    }
    shard_map_unref(map);
    return error;
}

/* Of these it gets nowhere by waiting. */
static bool is_final(int error)
{
    return error == ERR_BUSY || error == ERR_UNSUPPORTED || error == ERR_SHARD_RANGE ||
           error == ERR_INVALID || error == ERR_DENIED;
}

static bool wait_until(struct skv_watch *watch, uint64_t deadline_ns)
{
    (void)condition_wait_until(&watch->changed, &watch->room->mutex, deadline_ns);
    return clock_now_ns(watch->room->client->clock) < deadline_ns;
}

/* Mutex held. */
static int wait_for_places(struct skv_watch *watch, uint64_t deadline_ns, char *why,
                           size_t why_size)
{
    bool time_left = true;
    while (watch->is_opening && time_left && !is_final(watch->refusal)) {
        time_left = wait_until(watch, deadline_ns);
    }
    if (!watch->is_opening) {
        return 0;
    }
    if (watch->refusal != 0) {
        (void)snprintf(why, why_size, "%s", watch->refusal_text);
        return watch->refusal;
    }
    unsigned unreachable = 0;
    for (size_t i = 0; i < watch->parts.count; i++) {
        unreachable += watch->parts.items[i]->active && !watch->parts.items[i]->placed;
    }
    if (unreachable == 0) {
        (void)snprintf(why, why_size,
                       "cannot find the shards of some watched keys; check 'shardctl health'");
        return ERR_TIMEOUT;
    }
    (void)snprintf(why, why_size,
                   "%u of %u watched shards are unreachable; check 'shardctl health'", unreachable,
                   (unsigned)watch->parts.count);
    return ERR_TIMEOUT;
}

int watch_start(struct skv_client *client, const struct skv_watch_options *given,
                struct skv_watch **out, char *why, size_t why_size)
{
    return watch_start_bounded(client, given, NULL, out, why, why_size);
}

int watch_start_bounded(struct skv_client *client, const struct skv_watch_options *given,
                        watch_reserve_fn reserve, struct skv_watch **out, char *why, size_t why_size)
{
    return watch_start_filtered(client, given, reserve, WATCH_FILTER_NONE, out, why, why_size);
}

struct watch_mode {
    watch_reserve_fn reserve;
    enum watch_filter filter;
    bool is_journal;
};

static int start(struct skv_client *client, const struct skv_watch_options *given,
                 struct watch_mode mode, struct skv_watch **out, char *why, size_t why_size)
{
    if (client__is_inherited(client)) {
        (void)snprintf(why, why != NULL ? why_size : 0, CLIENT_INHERITED_TEXT);
        return SKV_SHUTDOWN;
    }
    struct skv_watch_options options;
    char unused[SKV_ERROR_TEXT_BYTES];
    if (why == NULL || why_size == 0) {
        why = unused;
        why_size = sizeof(unused);
    }
    why[0] = '\0';
    struct skv_watch *watch = mem_calloc(1, sizeof(*watch));
    struct watch_room *room = room_of(client);
    watch->room = room;
    watch->end = &watch->first;
    condition_init(&watch->changed);
    int error = take_options(given, &options, why, why_size);
    error = error != 0 ? error : take_name(watch, &options, why, why_size);
    watch->reserve = mode.reserve;
    watch->filter = mode.filter;
    watch->is_journal = mode.is_journal;
    watch->bytes_max = options.bytes_max != 0 ? options.bytes_max : BYTES_MAX_DEFAULT;
    watch->ready = options.ready;
    watch->ready_context = options.ready_context;
    error = error != 0 ? error : start_at(watch, &options, why, why_size);
    if (error != 0) {
        skv_watch_close(watch);
        return client_code(error);
    }
    *out = watch;
    return 0;
}

int watch_start_filtered(struct skv_client *client, const struct skv_watch_options *given,
                         watch_reserve_fn reserve, enum watch_filter filter, struct skv_watch **out,
                         char *why, size_t why_size)
{
    return start(client, given, (struct watch_mode){.reserve = reserve, .filter = filter}, out, why,
                 why_size);
}

static int start_and_wait(struct skv_client *client, const struct skv_watch_options *given,
                          struct watch_mode mode, uint32_t timeout_ms, struct skv_watch **out,
                          char *why, size_t why_size)
{
    struct skv_watch *watch = NULL;
    int code = start(client, given, mode, &watch, why, why_size);
    if (code != SKV_OK) {
        return code;
    }
    uint64_t deadline_ns = clock_now_ns(client->clock) + timeout_ms * NS_PER_MS;
    pthread_mutex_lock(&watch->room->mutex);
    int error = wait_for_places(watch, deadline_ns, why, why != NULL ? why_size : 0);
    pthread_mutex_unlock(&watch->room->mutex);
    if (error != 0) {
        skv_watch_close(watch);
        return client_code(error);
    }
    *out = watch;
    return 0;
}

int skv_watch_open(struct skv_client *client, const struct skv_watch_options *given,
                   uint32_t timeout_ms, struct skv_watch **out, char *why, size_t why_size)
{
    return start_and_wait(client, given, (struct watch_mode){0}, timeout_ms, out, why, why_size);
}

int watch_open_journal(struct skv_client *client, const struct skv_watch_options *given,
                       watch_reserve_fn reserve, uint32_t timeout_ms, struct skv_watch **out,
                       char *why, size_t why_size)
{
    const struct watch_mode mode = {.reserve = reserve, .is_journal = true};
    return start_and_wait(client, given, mode, timeout_ms, out, why, why_size);
}

int watch_connection_state(struct skv_watch *watch, char *why, size_t why_size)
{
    pthread_mutex_lock(&watch->room->mutex);
    int error = is_final(watch->refusal) ? watch->refusal : 0;
    (void)snprintf(why, why_size, "%s", error != 0 ? watch->refusal_text : "");
    /* A resumed watch may reach a new prefix only after the application has taken earlier changes. */
    if (error == 0 && (watch->is_opening || (watch__lacks_shards(watch) && watch->first == NULL))) {
        error = ERR_UNAVAILABLE;
    }
    for (uint32_t i = 0; i < watch->parts.count && error == 0; i++) {
        const struct watch_part *part = watch->parts.items[i];
        error = part->begun || part->held || !part->active ? 0 : ERR_UNAVAILABLE;
    }
    pthread_mutex_unlock(&watch->room->mutex);
    return client_code(error);
}

void watch_report_opening(struct skv_watch *watch)
{
    pthread_mutex_lock(&watch->room->mutex);
    watch->reports_opening = true;
    watch->found_nothing = true;
    pthread_mutex_unlock(&watch->room->mutex);
}

uint64_t watch_position(struct skv_watch *watch)
{
    ASSERT(watch->what == WATCH_KEY);
    pthread_mutex_lock(&watch->room->mutex);
    const struct watch_span *span = watch_spans_find(&watch->delivered, buf_view(&watch->name));
    uint64_t position =
        span != NULL ? watch__delivered_position(watch, span) : watch->parts.items[0]->given;
    pthread_mutex_unlock(&watch->room->mutex);
    return position;
}

bool watch_change_is_transactional(const struct skv_watch *watch)
{
    return watch_last_origin(watch).txn != CHANGE_TXN_NONE;
}

uint64_t watch_change_txn(const struct skv_watch *watch)
{
    return watch_last_origin(watch).txn;
}

size_t watch_next_bytes(struct skv_watch *watch)
{
    pthread_mutex_lock(&watch->room->mutex);
    size_t bytes = watch->first != NULL ? watch->first->key_size + watch->first->value_size : 0;
    pthread_mutex_unlock(&watch->room->mutex);
    return bytes;
}

/* ---- taking changes -------------------------------------------------------------------------- */

static void take_first(struct skv_watch *watch)
{
    struct taken_change *first = watch__dequeue(watch);
    watch->given = first;
    watch->change = (struct skv_change){.kind = first->kind,
                                        .key = first->bytes,
                                        .key_size = first->key_size,
                                        .value = first->bytes + first->key_size,
                                        .value_size = first->value_size,
                                        .version = first->number,
                                        .time_ms = first->time_ms,
                                        .ttl_ms = first->ttl_ms};
    watch__apply_updates(watch);
}

static int code_of_silence(const struct skv_watch *watch)
{
    if (watch->refusal != 0) {
        return client_code(watch->refusal);
    }
    for (uint32_t i = 0; i < watch->parts.count; i++) {
        if (watch->parts.items[i]->active && !watch->parts.items[i]->begun) {
            return SKV_UNAVAILABLE;
        }
    }
    return watch__lacks_shards(watch) ? SKV_UNAVAILABLE : SKV_TIMEOUT;
}

const struct skv_change *skv_watch_next(struct skv_watch *watch, uint32_t timeout_ms)
{
    if (client__is_inherited(watch->room->client)) {
        watch->change = (struct skv_change){.outcome = SKV_NOT_DONE, .code = SKV_SHUTDOWN};
        return &watch->change;
    }
    struct watch_room *room = watch->room;
    free(watch->given);
    watch->given = NULL;
    pthread_mutex_lock(&room->mutex);
    if (watch->first == NULL && timeout_ms > 0) {
        uint64_t deadline_ns = clock_now_ns(room->client->clock) + timeout_ms * NS_PER_MS;
        while (watch->first == NULL && !watch->denied && wait_until(watch, deadline_ns)) {
        }
    }
    if (watch->first != NULL) {
        take_first(watch);
    } else {
        watch->found_nothing = true;
        watch->change =
            (struct skv_change){.outcome = SKV_NOT_DONE, .code = code_of_silence(watch)};
    }
    pthread_mutex_unlock(&room->mutex);
    return &watch->change;
}

const void *skv_watch_token(struct skv_watch *watch, size_t *size)
{
    if (client__is_inherited(watch->room->client)) {
        *size = 0;
        return "";
    }
    pthread_mutex_lock(&watch->room->mutex);
    struct skv_client *client = watch->room->client;
    pthread_mutex_lock(&client->mutex);
    struct router_identity cluster = router_identity(client->router);
    pthread_mutex_unlock(&client->mutex);
    watch__token_encode(watch, cluster, &watch->token);
    pthread_mutex_unlock(&watch->room->mutex);
    *size = watch->token.size;
    return watch->token.data;
}

void skv_watch_close(struct skv_watch *watch)
{
    if (watch == NULL || client__is_inherited(watch->room->client)) {
        return;
    }
    struct watch_room *room = watch->room;
    pthread_mutex_lock(&room->mutex);
    struct skv_watch *ready = NULL;
    watch->found_nothing = false; /* so that `ready` stays empty */
    for (uint32_t i = 0; i < watch->parts.count; i++) {
        watch__part_stop(watch->parts.items[i], &ready);
    }
    watch__cancel_plan(watch);
    if (room->part_count == 0) {
        watch__rest(room);
    }
    while (watch->calling > 0) {
        pthread_cond_wait(&watch->changed, &room->mutex);
    }
    pthread_mutex_unlock(&room->mutex);
    while (watch->first != NULL) {
        struct taken_change *first = watch->first;
        watch->first = first->next;
        free(first);
    }
    free(watch->given);
    watch__free_parts(watch);
    buf_deinit(&watch->name);
    buf_deinit(&watch->token);
    pthread_cond_destroy(&watch->changed);
    free(watch);
}
