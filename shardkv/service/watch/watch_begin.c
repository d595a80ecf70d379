/* How a watch begins:
 *
 *   asked --(changes are kept: KV_COMMAND_KEEP)--> read --(ReadIndex: we lead, and have all that was acknowledged)--.
 *                                                                                                                   |
 *      WATCH_BEHIND, behind the change that it named, or behind the shard's newest <--------------------------------'
 *
 * The watches that come while one read is under way share the next. */
#include "shardkv/service/watch/key_watch_internal.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "proto/methods.h"
#include "server/auth/auth.h"
#include "shardkv/machine/watch/kv_markers.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- what is kept ---------------------------------------------------------------------------- */

static void keep_decided(void *context, int error, struct raft_position position,
                         struct bytes result)
{
    (void)error; /* the next look at the table tells */
    (void)position;
    (void)result;
    struct key_watch *hub = context;
    atomic_store(&hub->proposing, false);
    key_watch_wake(hub);
}

static int propose_keep(struct key_watch *hub, bool keep)
{
    struct buf payload = {0};
    kv_command_encode(&(struct kv_command){.kind = KV_COMMAND_KEEP, .number = keep ? 1 : 0},
                      &payload);
    struct blob *blob = blob_take_buf(&payload);
    atomic_store(&hub->proposing, true);
    int error = node_propose(hub->options.node, blob_view(blob), blob, keep_decided, hub);
    blob_unref(blob);
    if (error != 0) {
        atomic_store(&hub->proposing, false);
    }
    return error;
}

void watch__end_keeping(struct key_watch *hub)
{
    if (hub->watch_count > 0) {
        atomic_store(&hub->quiet_until_ms, UINT64_MAX);
        return;
    }
    struct kv_table *table = kv_machine_table(hub->options.machine);
    bool keeps = table->keeps_changes;
    kv_table_unref(table);
    uint64_t until_ms = atomic_load(&hub->quiet_until_ms);
    uint64_t now_ms = node_log_time(hub->options.node);
    if (!keeps) {
        atomic_store(&hub->quiet_until_ms, UINT64_MAX);
    } else if (until_ms == UINT64_MAX) {
        atomic_store(&hub->quiet_until_ms, now_ms + WATCH_KEEP_MS);
    } else if (now_ms >= until_ms && !atomic_load(&hub->proposing)) {
        (void)!propose_keep(hub, false); /* else the next change reminds us */
    }
}

/* ---- requests -------------------------------------------------------------------------------- */

static int check(const struct key_watch *hub, const struct kv_table *table,
                 const struct msg_watch_keys_request *request, char text[TEXT_BYTES_MAX])
{
    text[0] = '\0';
    bool of_another = request->cluster_id != 0 && request->cluster_id != hub->options.cluster_id;
    int error = of_another ? ERR_WRONG_CLUSTER
                           : node_check_instance(hub->options.node, request->instance_id);
    /* A client that follows ranges may know of a new shard before this group does. */
    if (error == 0 && !request->follows_ranges && table->shard_count > 0 &&
        request->shard >= table->shard_count) {
        (void)snprintf(text, TEXT_BYTES_MAX, "there is no shard %u: the cluster has %u",
                       (unsigned)request->shard, (unsigned)table->shard_count);
        error = ERR_SHARD_RANGE;
    }
    if (error == 0 && request->shard >= SHARD_COUNT_MAX) {
        error = ERR_SHARD_RANGE;
    }
    return error;
}

/* ERR_DENIED with `text`: its client may not read all that the watch could tell. A tag may stand anywhere in a key. */
static int judge(const struct key_watch *hub, const struct watch *watch, char text[TEXT_BYTES_MAX])
{
    struct bytes name = bytes_of(watch->name, watch->what == WATCH_TAG ? 0 : watch->name_size);
    char why[RPC_ERROR_TEXT_BYTES_MAX];
    if (!auth_is_on(hub->guard) ||
        (watch->filter != NULL && watch->filter->authorizes_each_key &&
         auth_may_use_part(hub->options.auth, watch->watcher->caller, name)) ||
        auth_judge_read(hub->options.auth, watch->watcher->caller, METHOD_KV_WATCH,
                        &(struct roles_range){.prefix = name}, why) == 0) {
        return 0;
    }
    (void)snprintf(text, TEXT_BYTES_MAX, "%.*s", TEXT_BYTES_MAX - 1, why);
    return ERR_DENIED;
}

void watch__judge_again(struct key_watch *hub)
{
    const struct rpc_guard *guard = hub->guard;
    uint32_t rules = guard != NULL ? atomic_load(&guard->rules) : 0;
    if (rules == hub->rules) {
        return;
    }
    hub->rules = rules;
    struct kv_table *table = kv_machine_table(hub->options.machine);
    for (struct watcher *watcher = hub->watchers; watcher != NULL; watcher = watcher->next) {
        watcher->checked_number = 0;
        struct watch *watch = watcher->watches;
        while (watch != NULL) {
            struct watch *next = watch->next_of_watcher;
            char text[TEXT_BYTES_MAX];
            int error = judge(hub, watch, text);
            if (error != 0) {
                watch__refuse(hub, watch, table, error, text);
            }
            watch = next;
        }
        watch__refresh_view(hub, watcher);
    }
    kv_table_unref(table);
}

void watch__ask(struct key_watch *hub, struct watcher *watcher,
                const struct msg_watch_keys_request *request)
{
    char text[TEXT_BYTES_MAX];
    struct kv_table *table = kv_machine_table(hub->options.machine);
    int error = check(hub, table, request, text);
    struct watch *watch = mem_alloc(sizeof(*watch) + request->name.size);
    *watch = (struct watch){.watcher = watcher,
                            .id = request->watch_id,
                            .shard = request->shard,
                            .resume = request->resume,
                            .follows_ranges = request->follows_ranges,
                            .after = request->after,
                            .what = request->what,
                            .filter = key_conventions_filter(request->filter),
                            .name_size = request->name.size};
    if (request->name.size > 0) {
        memcpy(watch->name, request->name.data, request->name.size);
    }
    if (watcher->watches == NULL) {
        watch__refresh_view(hub, watcher);
    }
    watch->next_of_watcher = watcher->watches;
    watch->link_of_watcher = &watcher->watches;
    if (watch->next_of_watcher != NULL) {
        watch->next_of_watcher->link_of_watcher = &watch->next_of_watcher;
    }
    watcher->watches = watch;
    watch_ids_add(&hub->ids, watch);
    hub->watch_count++;
    watch__list_add(&hub->asked, watch);
    error = error != 0 ? error : judge(hub, watch, text);
    error = error != 0 ? error : watch__charge(watch, text);
    if (error == ERR_DENIED && !node_is_leader(hub->options.node)) {
        error = ERR_NOT_LEADER; /* a denial ends the watch, and a follower's rules may be stale */
        text[0] = '\0';
    }
    if (error != 0) {
        watch__refuse(hub, watch, table, error, text[0] != '\0' ? text : NULL);
    }
    kv_table_unref(table);
}

/* ---- beginning ------------------------------------------------------------------------------- */

static void refuse_all(struct key_watch *hub, struct watch **list, const struct kv_table *table,
                       int error, const char *text)
{
    while (*list != NULL) {
        watch__refuse(hub, *list, table, error, text);
    }
}

/* Nobody was told anything since: nothing before this is looked at. */
static void start_telling(struct key_watch *hub)
{
    if (hub->index.count == 0 && hub->behind == NULL) {
        hub->at = change_log_end(hub->changes);
        memset(hub->told, 0, SHARD_COUNT_MAX * sizeof(*hub->told));
    }
}

/* The shard's version is asked once for all. */
struct served {
    uint32_t shard;
    int error;
    uint64_t newest;
    const struct shard_map *map; /* a reference; NULL with an error */
    bool prepared;
};

static void begin(struct key_watch *hub, struct watch *watch, const struct kv_table *table,
                  const struct served *served)
{
    uint64_t newest = served->newest;
    bool lost = false;
    if (served->error != 0) {
        /* It has left, but what was changed until then may be here still. */
        newest = change_log_newest(hub->changes, watch->shard);
        if (MUTANT(watch_drops_last_changes) || !watch->resume || watch->after >= newest ||
            !change_log_covers(hub->changes, watch->shard, watch->after, newest)) {
            watch__refuse(hub, watch, table, served->error, NULL);
            return;
        }
    } else if (watch__refuse_hash_only(hub, watch, table, served->map)) {
        return;
    } else if (watch__is_fenced(watch, served->map)) {
        watch__refuse(hub, watch, table, ERR_SHARD_MOVING, NULL);
        return;
    } else if (watch->resume) {
        lost = !change_log_covers(hub->changes, watch->shard, watch->after, newest);
    }
    watch->after = watch->resume && !lost ? watch->after : newest;
    watch__know_shard(hub, watch->shard, newest);
    watch__list_remove(watch);
    watch->state = WATCH_BEHIND;
    watch__list_add(&hub->behind, watch);
    struct msg_watch_keys_response response = {
        .after = watch->after, .lost = lost, .time_ms = hub->read_ms, .prepared = served->prepared};
    struct buf storage = {0};
    watch__adopt_view(watch, table->map);
    if (served->map != NULL) {
        watch__describe_shard(watch, served->map, newest, &response, &storage);
    }
    watch__answer(hub, watch, 0, NULL, &response);
    buf_deinit(&storage);
}

static void begin_all(struct key_watch *hub, const struct kv_table *table)
{
    struct kv_machine *machine = hub->options.machine;
    struct served *shards = mem_calloc(table->shard_count + 1, sizeof(*shards));
    start_telling(hub);
    while (hub->reads != NULL) {
        struct watch *watch = hub->reads;
        struct served none = {.error = ERR_WRONG_GROUP};
        struct served *served = watch->shard < table->shard_count ? &shards[watch->shard] : &none;
        if (served->error == 0 && served->shard == 0) {
            served->shard = watch->shard + 1; /* it was looked at */
            /* Before the version, so that a transaction that finishes meanwhile is in one of them. */
            served->prepared = kv_machine_has_prepared(machine, watch->shard);
            served->error =
                kv_machine_served_position(machine, watch->shard, &served->newest, &served->map);
        }
        begin(hub, watch, table, served);
    }
    for (uint32_t i = 0; i < table->shard_count; i++) {
        shard_map_unref(shards[i].map);
    }
    free(shards);
}

static void read_done(void *context, int error)
{
    struct key_watch *hub = context;
    pthread_mutex_lock(&hub->mutex);
    hub->read_ended = true;
    hub->read_error = error;
    pthread_mutex_unlock(&hub->mutex);
    key_watch_wake(hub);
}

/* False: one is under way. */
static bool take_read(struct key_watch *hub, const struct kv_table *table)
{
    pthread_mutex_lock(&hub->mutex);
    bool ended = hub->read_ended;
    int error = hub->read_error;
    hub->read_ended = false;
    hub->reading = hub->reading && !ended;
    bool reading = hub->reading;
    pthread_mutex_unlock(&hub->mutex);
    if (ended && error == 0) {
        begin_all(hub, table);
    } else if (ended) {
        refuse_all(hub, &hub->reads, table, error, NULL);
    }
    return !reading;
}

static void start_read(struct key_watch *hub, const struct kv_table *table)
{
    while (hub->asked != NULL) {
        struct watch *watch = hub->asked;
        watch__list_remove(watch);
        watch__list_add(&hub->reads, watch);
    }
    pthread_mutex_lock(&hub->mutex);
    hub->reading = true;
    hub->read_ms = watch__now_ms(hub);
    pthread_mutex_unlock(&hub->mutex);
    int error = node_read(hub->options.node, read_done, hub);
    if (error != 0) {
        pthread_mutex_lock(&hub->mutex);
        hub->reading = false;
        pthread_mutex_unlock(&hub->mutex);
        refuse_all(hub, &hub->reads, table, error, NULL);
    }
}

void watch__begin_asked(struct key_watch *hub)
{
    struct kv_table *table = kv_machine_table(hub->options.machine);
    bool free = take_read(hub, table);
    if (hub->asked == NULL || !free || atomic_load(&hub->proposing)) {
        /* later */
    } else if (!table->deletes_numbered) {
        refuse_all(hub, &hub->asked, table, ERR_CONFIG_BEHIND,
                   "the group is still initializing, try again");
    } else if (!table->keeps_changes) {
        int error = propose_keep(hub, true);
        if (error != 0) {
            refuse_all(hub, &hub->asked, table, error, NULL);
        }
    } else {
        start_read(hub, table);
    }
    kv_table_unref(table);
}
