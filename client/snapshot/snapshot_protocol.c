/* See snapshot_protocol.h. One attempt:
 *
 *   OBSERVE at all groups --> VALIDATE at all groups --> valid
 *     ^        |                    | a conflict
 *     '--------'                    v
 *   a coordinator was missing,    the next attempt, which pauses conflicting writes
 *   or a committed transaction is still prepared
 *
 * A linearizable snapshot adds a last OBSERVE round, which defers all writes. The rounds before it
 * show that every group answers and that no transaction needs a write to complete.
 *
 * A large key snapshot first sends its keys with ADD_KEYS. Its VALIDATE pins the views, and if
 * there are several, a second VALIDATE shows that no key was written until all were pinned.
 *
 * Proof (kv_barrier.h lists the conflicts). In an attempt without conflicts, let `t` be an
 * instant after the last Observe reply and before the first Validate request. In every group,
 * `t` is between the two entries, and no conflicting command took effect between them. So the
 * client knows every transaction prepared on the data at `t`, and whether it was decided at `t`.
 *
 * - Acknowledged writes are included. A single-shard write precedes the Validate entry. A
 *   cross-shard transaction was decided before `t`.
 * - A transaction decided before `t` is complete. If a participant being read had not finished,
 *   the coordinator would still hold the decision. The client would have seen the transaction as
 *   both prepared and decided, and observed again.
 * - A transaction undecided at `t` is absent. A DECIDE or FINISH that changed the data before
 *   validation would be a conflict. Every shard of a cluster snapshot counts as a coordinator.
 * - A large transaction is no different. It stays prepared in a shard until its last chunk is
 *   finished, and each chunk's PREPARE and FINISH conflicts like any other.
 * - A group transaction is complete or absent. It is one log entry. If it writes the data, that
 *   entry precedes Observe or follows Validate.
 * - A key snapshot or linearizable snapshot is the state at `t`. No write to the data lies
 *   between the two entries. A write before the Observe entry was committed before `t`. A write
 *   after the Validate entry was committed after `t`.
 * - A serializable snapshot has a consistent order. It is a prefix of each shard's history, with
 *   the same cross-shard transactions everywhere.
 *
 * The proof does not rely on a pause or deferral. One that ends early can only cause a retry.
 * The client's clock only names `t`, which becomes the time of a backup.
 *
 * In case the client or a group stalls, a pause is limited to 10 ms. After four conflicts, the
 * limit becomes four times the duration of the fastest round, if that is longer. A key snapshot
 * starts at this stage. The limit then doubles every two conflicts, up to 500 ms. One slow group
 * thus lengthens pauses everywhere; otherwise no snapshot could succeed. A write that has waited
 * 100 ms beyond the limit proceeds, so overlapping snapshots cannot starve it. If a committed
 * transaction outlasts the pause, the client waits for it without a pause, and then tries again
 * with a longer one.
 *
 * If the client or a group fails during the last round, the deferral ends after eight times the
 * previous round. This limit is at least 50 ms, and doubles with each conflict up to 500 ms. A
 * leader confirms no such barrier for a range of keys. The snapshot is then serializable, and no
 * write is deferred. */
#include "client/snapshot/snapshot_protocol.h"

#include "base/assert.h"
#include "base/backoff.h"
#include "base/containers/array.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "base/threads/thread.h"
#include "client/batching.h"
#include "client/caller.h"
#include "client/snapshot/snapshot_shards.h"
#include "proto/methods.h"
#include "proto/ranges/snapshot_scope.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    OBSERVE_ROUNDS_MAX = 6, /* of one attempt, unless its pause lasts longer */
    /* A pause lasts as long as the attempt, a few log commits. It is limited to this, in case the
     * client or another group stalls. */
    PAUSE_MS_MIN = 10,
    /* After this many conflicts of a cluster snapshot, commits are taken to be slow in general.
     * The limit then becomes PAUSE_COMMITS of the fastest round, and keeps growing. */
    SHORT_PAUSE_CONFLICTS = 4,
    PAUSE_COMMITS = 4,
    CONFLICTS_PER_DOUBLING = 2,
    /* A failed linearizable attempt has delayed every writer for nothing, so its limit is generous:
     * this many times the last round, and at least this long. */
    DEFER_ROUNDS = 8,
    DEFER_MS_MIN = 50,
    /* TTLs are as of each group's validation. A pinned snapshot whose validation ends this long
     * after its instant is taken again, a few times. */
    LATE_MS = 1000,
    LATE_RETRIES_MAX = 3,
};
#define ROUND_NS       (5 * NS_PER_S) /* then the shards are looked up again */
#define CLEAN_UP_NS    (500 * NS_PER_MS)
#define BACKOFF_MAX_NS (50 * NS_PER_MS)

enum outcome { OUTCOME_VALID, OUTCOME_CONFLICT, OUTCOME_UNFINISHED_TXN, OUTCOME_ERROR };

struct run {
    struct skv_client *client;
    const struct snapshot_wanted *wanted;
    uint32_t conflicts; /* attempts that ended with one, or outlasted their pause */
    uint64_t round_ns;  /* the fastest OBSERVE round so far; 0: none */
    uint64_t last_round_ns;
    uint32_t late_retries;
    /* A committed transaction that outlasted an attempt; {0}: none. */
    uint64_t awaited[SNAPSHOT_DECIDED_WIDTH];
    struct snapshot_taken taken;
    int error;
    char why[RPC_ERROR_TEXT_BYTES_MAX];
    bool why_is_silence; /* `why` names a group that did not answer */
    /* Of the current attempt: */
    uint64_t id;
    bool pause;
    bool defer;
    struct snapshot_shards shards;
    ARRAY(struct snapshot_part) parts;
};

static bool pins_keys(const struct run *run)
{
    return run->wanted->key_count > 0 && run->wanted->pin;
}

/* ---- calls ---- */

static void answered(void *context, int error, const char *text, struct bytes reply)
{
    struct snapshot_part *part = context;
    part->error = error;
    (void)snprintf(part->text, sizeof(part->text), "%s", text);
    buf_append_bytes(&part->reply, reply);
    ASSERT(sem_post(part->answered) == 0);
}

struct snapshot_part *snapshot__call_all(struct snapshot_part *parts, size_t count,
                                         uint64_t deadline_ns)
{
    sem_t done;
    uint32_t started = 0;
    ASSERT(sem_init(&done, 0, 0) == 0);
    for (struct snapshot_part *part = parts; part < parts + count; part++) {
        if (!part->pending) {
            continue;
        }
        struct buf request = {0};
        msg_snapshot_request_encode(&part->request, &request);
        msg_snapshot_response_deinit(&part->response);
        buf_clear(&part->reply);
        part->answered = &done;
        part->text[0] = '\0';
        int error = controller_client_call(part->group->calls, METHOD_KV_SNAPSHOT, &request,
                                           deadline_ns, answered, part);
        if (error != 0) {
            part->error = error;
        }
        started += error == 0;
        buf_deinit(&request);
    }
    while (started > 0) {
        started -= sem_wait(&done) == 0; /* else a signal; every call ends by its deadline */
    }
    (void)sem_destroy(&done);
    struct snapshot_part *failed = NULL;
    for (struct snapshot_part *part = parts; part < parts + count; part++) {
        if (part->pending) {
            int error = msg_snapshot_response_decode(buf_view(&part->reply), &part->response);
            part->error = part->error != 0 ? part->error : error;
            failed = failed == NULL && part->error != 0 ? part : failed;
        }
    }
    return failed;
}

void snapshot__part_deinit(struct skv_client *client, struct snapshot_part *part)
{
    bool wants_map = part->error == ERR_SHARD_RANGE || part->has_newer_map;
    client_group_release(client, part->group, 0, wants_map ? ERR_SHARD_RANGE : 0, NULL);
    msg_snapshot_request_deinit(&part->request);
    msg_snapshot_response_deinit(&part->response);
    free(part->key_indexes.items);
    buf_deinit(&part->reply);
}

/* Tells the router, so that the next attempt asks another group where one is known. */
static void reroute(struct run *run, const struct snapshot_part *part)
{
    const struct msg_response_header *header = &part->response.header;
    bool moved = part->error == ERR_WRONG_GROUP || part->error == ERR_SHARD_MOVING;
    bool silent = part->error == ERR_UNAVAILABLE || part->error == ERR_TIMEOUT;
    pthread_mutex_lock(&run->client->mutex);
    if (moved && header->has_route) {
        router_server_declined(run->client->router, header->route.shard, part->group->id,
                               part->error, &header->route);
    } else if (part->error == ERR_DENIED) {
        router_note_denied(run->client->router, part->text);
    }
    for (size_t i = 0; silent && i < hash_table_count(&run->shards.asked); i++) {
        const struct asked_shard *asked = hash_table_at(&run->shards.asked, i);
        if (asked->part == (uint32_t)(part - run->parts.items) + 1) {
            router_server_declined(run->client->router, asked->shard, part->group->id, part->error,
                                   NULL);
        }
    }
    pthread_mutex_unlock(&run->client->mutex);
}

/* False: a call has failed, and run->error says how. */
static bool call_round(struct run *run)
{
    uint64_t began_ns = clock_now_ns(run->client->clock);
    /* A short timeout still leaves time for an attempt at the group that replaced a dead one. */
    uint64_t left_ns =
        run->wanted->deadline_ns > began_ns ? run->wanted->deadline_ns - began_ns : 0;
    uint64_t round_ns = left_ns / 2 > NS_PER_S ? left_ns / 2 : NS_PER_S;
    uint64_t deadline_ns = began_ns + (round_ns < ROUND_NS ? round_ns : ROUND_NS);
    deadline_ns = deadline_ns < run->wanted->deadline_ns ? deadline_ns : run->wanted->deadline_ns;
    const struct snapshot_part *failed =
        snapshot__call_all(run->parts.items, run->parts.count, deadline_ns);
    for (struct snapshot_part *part = run->parts.items; part < run->parts.items + run->parts.count;
         part++) {
        if (part->pending) {
            part->has_barrier = part->error == 0 && !part->response.conflict;
            part->has_newer_map |= part->response.map_version > run->shards.map->version;
        }
        if (part->pending && part->error != 0) {
            reroute(run, part);
        }
    }
    run->error = failed != NULL ? failed->error : run->error;
    /* After a silent group the shards' previous owner is asked, whose refusal explains nothing. */
    if (failed != NULL && !(run->why_is_silence && failed->error == ERR_WRONG_GROUP)) {
        const char *text = failed->text[0] != '\0' ? failed->text : err_text(failed->error);
        run->why_is_silence = failed->error == ERR_UNAVAILABLE || failed->error == ERR_TIMEOUT;
        (void)snprintf(run->why, sizeof(run->why), "group %" PRIu64 "%s: %s", failed->group->id,
                       failed->error == ERR_UNSUPPORTED ? " cannot take snapshots yet" : "", text);
    }
    if (client_caller_has_left()) {
        run->error = ERR_CANCELED;
        return false;
    }
    return failed == NULL;
}

static bool any_conflict(const struct run *run)
{
    for (uint32_t i = 0; i < run->parts.count; i++) {
        if (run->parts.items[i].response.conflict) {
            return true;
        }
    }
    return false;
}

/* ---- who is asked ---- */

static bool place_shard(struct run *run, struct asked_shard *asked)
{
    uint32_t shard = asked->shard;
    struct asked_group *group;
    run->error = client_group_use(run->client, shard, run->shards.map->shard_count, &group);
    if (run->error != 0) {
        (void)snprintf(run->why, sizeof(run->why),
                       "shard %u is not assigned to a group; add one with 'shardctl join'", shard);
        return false;
    }
    uint32_t index = 0;
    while (index < run->parts.count && run->parts.items[index].group->id != group->id) {
        index++;
    }
    if (index == run->parts.count) {
        ARRAY_PUSH(&run->parts, (struct snapshot_part){.group = group});
    } else {
        client_group_release(run->client, group, shard, 0, NULL);
    }
    asked->part = index + 1;
    return true;
}

static uint32_t defer_ms(const struct run *run)
{
    uint64_t limit_ms = DEFER_ROUNDS * run->last_round_ns / NS_PER_MS;
    limit_ms = limit_ms > DEFER_MS_MIN ? limit_ms : DEFER_MS_MIN;
    limit_ms <<= run->conflicts < 8 ? run->conflicts : 8;
    return limit_ms < SNAPSHOT_PAUSE_MS_MAX ? (uint32_t)limit_ms : SNAPSHOT_PAUSE_MS_MAX;
}

static uint32_t pause_ms(const struct run *run)
{
    if (run->taken.linearizable || pins_keys(run)) {
        return defer_ms(run);
    }
    /* An application waits for a key snapshot, so that one grows its limit at once. */
    uint32_t short_pauses = run->wanted->key_count == 0 ? SHORT_PAUSE_CONFLICTS : 0;
    if (run->conflicts < short_pauses) {
        return PAUSE_MS_MIN;
    }
    uint64_t limit_ms = PAUSE_COMMITS * run->round_ns / NS_PER_MS;
    limit_ms = limit_ms > PAUSE_MS_MIN ? limit_ms : PAUSE_MS_MIN;
    uint32_t doublings = (run->conflicts - short_pauses) / CONFLICTS_PER_DOUBLING;
    limit_ms <<= doublings < 8 ? doublings : 8;
    return limit_ms < SNAPSHOT_PAUSE_MS_MAX ? (uint32_t)limit_ms : SNAPSHOT_PAUSE_MS_MAX;
}

/* Gives each shard and each key to a part. */
static bool place_all(struct run *run)
{
    const struct snapshot_wanted *wanted = run->wanted;
    bool first = run->parts.count == 0;
    for (size_t i = 0; i < hash_table_count(&run->shards.asked); i++) {
        struct asked_shard *asked = hash_table_at(&run->shards.asked, i);
        if (asked->part == 0 && !place_shard(run, asked)) {
            return false;
        }
    }
    for (uint32_t i = 0; first && i < wanted->key_count; i++) {
        uint32_t shard =
            shard_map_find(run->shards.map, bytes_of(wanted->keys[i].key, wanted->keys[i].size));
        uint32_t part = snapshot_shards_get(&run->shards, shard)->part;
        msg_numbers_add(&run->parts.items[part - 1].key_indexes, i);
    }
    return true;
}

/* Puts the part's keys from `from` to `to` into its request. */
static void put_keys(const struct run *run, struct snapshot_part *part, uint64_t from, uint64_t to)
{
    for (uint64_t at = from; at < to; at++) {
        const struct skv_key *key = &run->wanted->keys[part->key_indexes.items[at]];
        msg_views_add(&part->request.keys, bytes_of(key->key, key->size));
    }
}

/* All groups get their last keys in the last round, so that none takes its barrier as abandoned. */
static enum outcome add_keys(struct run *run)
{
    if (!place_all(run)) {
        return OUTCOME_ERROR;
    }
    uint32_t most = 0;
    for (uint32_t i = 0; i < run->parts.count; i++) {
        uint32_t count = run->parts.items[i].key_indexes.count;
        most = count > most ? count : most;
    }
    uint64_t rounds = (most + SNAPSHOT_REQUEST_KEYS_MAX - 1) / SNAPSHOT_REQUEST_KEYS_MAX;
    for (uint64_t round = 0; round < rounds; round++) {
        for (uint32_t i = 0; i < run->parts.count; i++) {
            struct snapshot_part *part = &run->parts.items[i];
            uint32_t count = part->key_indexes.count;
            msg_snapshot_request_deinit(&part->request);
            part->request =
                (struct msg_snapshot_request){.header = {.cluster_id = run->client->cluster_id},
                                              .step = SNAPSHOT_ADD_KEYS,
                                              .id = run->id,
                                              .key_count = count,
                                              .key_offset = (uint32_t)(count * round / rounds),
                                              .prefix = run->wanted->range.prefix};
            put_keys(run, part, part->request.key_offset, count * (round + 1) / rounds);
            part->pending = part->request.keys.count > 0;
        }
        if (!call_round(run)) {
            return OUTCOME_ERROR;
        }
        if (any_conflict(run)) {
            return OUTCOME_CONFLICT;
        }
    }
    /* That may have taken seconds, and splits and merges leave the keys in their groups. */
    return snapshot_shards_follow(&run->shards, client_shard_map(run->client)) ? OUTCOME_VALID
                                                                               : OUTCOME_CONFLICT;
}

static bool prepare_observe(struct run *run)
{
    const struct snapshot_wanted *wanted = run->wanted;
    if (!place_all(run)) {
        return false;
    }
    for (struct snapshot_part *part = run->parts.items; part < run->parts.items + run->parts.count;
         part++) {
        msg_snapshot_request_deinit(&part->request);
        part->request =
            (struct msg_snapshot_request){.header = {.cluster_id = run->client->cluster_id},
                                          .step = SNAPSHOT_OBSERVE,
                                          .id = run->id,
                                          .pause_ms = run->pause ? pause_ms(run) : 0,
                                          .linearizable = run->taken.linearizable,
                                          .defer_ms = run->defer ? defer_ms(run) : 0,
                                          .prefix = wanted->range.prefix,
                                          .after_key = wanted->range.after,
                                          .before_key = wanted->range.before};
        if (pins_keys(run)) {
            part->request.key_count = part->key_indexes.count;
        } else {
            put_keys(run, part, 0, part->key_indexes.count);
        }
        part->pending = true;
    }
    snapshot_shards_list(&run->shards, run->parts.items, run->parts.count);
    return true;
}

/* ---- what the groups have observed ---- */

struct observed {
    bool txns;              /* transactions are in progress */
    bool more_coordinators; /* were added to the attempt */
    bool awaited;           /* run->awaited is still unfinished */
    /* The id of a committed transaction that is still prepared, in a response; NULL: none. */
    const uint64_t *unfinished;
};

static int compare_ids(const void *a, const void *b)
{
    return memcmp(a, b, SNAPSHOT_DECIDED_WIDTH * sizeof(uint64_t));
}

static struct observed examine(struct run *run)
{
    const size_t id_bytes = SNAPSHOT_DECIDED_WIDTH * sizeof(uint64_t);
    struct buf decided = {0};
    const struct shard_map *map = run->shards.map;
    uint64_t prefix_version = snapshot_prefix_version(map);
    for (uint32_t i = 0; i < run->parts.count; i++) {
        const struct msg_numbers *list = &run->parts.items[i].response.decided;
        buf_append(&decided, list->items, list->count * sizeof(uint64_t));
        prefix_version = max_of(prefix_version, run->parts.items[i].response.prefix_version);
    }
    size_t decided_count = decided.size / id_bytes;
    if (decided_count > 0) {
        qsort(decided.data, decided_count, id_bytes, compare_ids);
    }
    struct observed observed = {.txns = decided_count > 0};
    for (uint32_t i = 0; i < run->parts.count; i++) {
        const struct msg_numbers *list = &run->parts.items[i].response.prepared;
        for (uint32_t at = 0; at < list->count; at += SNAPSHOT_PREPARED_WIDTH) {
            uint32_t shard = (uint32_t)(list->items[at + 2] % map->shard_count);
            struct asked_shard *coordinator = snapshot_shards_get(&run->shards, shard);
            observed.txns = true;
            observed.more_coordinators |= !coordinator->is_coordinator;
            coordinator->is_coordinator = true;
            const uint64_t *id = &list->items[at];
            /* A group with an older map may have named a shard that lacks the decision. */
            bool is_unsure = run->parts.items[i].response.map_version <
                             (shard_map_is_range(map, shard) ? snapshot_shard_version(map, shard)
                                                             : prefix_version);
            if (is_unsure || (decided_count > 0 && bsearch(id, decided.data, decided_count,
                                                           id_bytes, compare_ids) != NULL)) {
                observed.unfinished = id;
                observed.awaited |= compare_ids(id, run->awaited) == 0;
            }
        }
    }
    buf_deinit(&decided);
    return observed;
}

static bool all_linearizable(const struct run *run)
{
    for (uint32_t i = 0; i < run->parts.count; i++) {
        if (!run->parts.items[i].response.linearizable) {
            return false;
        }
    }
    return true;
}

/* Sets up the next OBSERVE round. False: none is needed. */
static bool plan_round(struct run *run, struct observed observed)
{
    bool settled = !observed.more_coordinators && observed.unfinished == NULL;
    if (run->taken.linearizable && !all_linearizable(run)) {
        run->taken.linearizable = false;
        run->defer = false;
        return true; /* replaces the barriers that were confirmed */
    }
    if (run->defer && settled) {
        return false;
    }
    if ((observed.txns || pins_keys(run)) && !run->pause) {
        run->pause = true; /* without it, validation would almost surely fail */
        run->defer = false;
        return true;
    }
    run->defer = run->taken.linearizable && settled;
    return run->defer || !settled;
}

static enum outcome observe(struct run *run)
{
    uint64_t pause_until_ns = 0;
    for (uint32_t round = 1;; round++) {
        uint64_t began_ns = clock_now_ns(run->client->clock);
        if (run->pause && pause_until_ns == 0) {
            pause_until_ns = began_ns + pause_ms(run) * NS_PER_MS;
        }
        if (!prepare_observe(run) || !call_round(run)) {
            return OUTCOME_ERROR;
        }
        uint64_t took_ns = clock_now_ns(run->client->clock) - began_ns;
        run->round_ns = run->round_ns == 0 || took_ns < run->round_ns ? took_ns : run->round_ns;
        run->last_round_ns = took_ns;
        if (any_conflict(run)) {
            return OUTCOME_CONFLICT;
        }
        struct observed observed = examine(run);
        if (observed.awaited && !run->pause) {
            return OUTCOME_UNFINISHED_TXN; /* pausing others would not make it finish */
        }
        if (!plan_round(run, observed)) {
            return OUTCOME_VALID;
        }
        /* A planned deferral gets its round, since nothing is left to wait for. */
        if (!run->defer && round >= OBSERVE_ROUNDS_MAX && began_ns + took_ns >= pause_until_ns) {
            if (observed.unfinished != NULL) {
                memcpy(run->awaited, observed.unfinished, sizeof(run->awaited));
            }
            run->conflicts++; /* overlapping transactions need a longer pause to drain */
            return OUTCOME_UNFINISHED_TXN;
        }
    }
}

/* ---- validation ---- */

void snapshot__take_row(struct skv_result *row, uint64_t version, struct bytes value)
{
    if (version != row->version) {
        skv_result_free(row);
        void *copy = value.size > 0 ? mem_dup(value.data, value.size) : NULL;
        *row = (struct skv_result){.outcome = SKV_DONE,
                                   .code = version != 0 ? SKV_OK : SKV_NOT_FOUND,
                                   .version = version,
                                   .value = copy,
                                   .value_size = value.size,
                                   .owner = copy};
    }
}

/* Takes the keys that were answered off the request. False: the answer does not fit it. */
static bool take_answer(const struct run *run, struct snapshot_part *part)
{
    const struct msg_snapshot_response *response = &part->response;
    struct msg_snapshot_request *request = &part->request;
    uint32_t count = response->versions.count;
    if (request->keys.count == 0) {
        part->moment = request->pin ? response->moment : part->moment;
        return count == request->shards.count && (response->moment != 0) == request->pin;
    }
    if (count == 0 || count > request->keys.count || count != response->values.count) {
        return false;
    }
    for (uint32_t i = 0; i < count; i++) {
        snapshot__take_row(&run->wanted->rows[part->key_indexes.items[i]],
                           response->versions.items[i], response->values.items[i]);
    }
    uint32_t left = request->keys.count - count;
    memmove(request->keys.items, request->keys.items + count, left * sizeof(struct bytes));
    memmove(part->key_indexes.items, part->key_indexes.items + count, left * sizeof(uint64_t));
    request->keys.count = left;
    part->key_indexes.count = left;
    return true;
}

static enum outcome validate(struct run *run)
{
    struct snapshot_part *end = run->parts.items + run->parts.count;
    uint32_t view_count = 0;
    for (const struct snapshot_part *part = run->parts.items; part < end; part++) {
        view_count += pins_keys(run) && part->request.shards.count > 0;
    }
    for (struct snapshot_part *part = run->parts.items; part < end; part++) {
        part->request.step = SNAPSHOT_VALIDATE;
        part->request.observation = part->response.observation;
        part->request.pin = run->wanted->pin && part->request.shards.count > 0;
        part->request.keep = part->request.pin && view_count > 1;
        part->has_pin = part->request.pin;
    }
    for (bool more = true; more;) {
        for (struct snapshot_part *part = run->parts.items; part < end; part++) {
            part->request.known_versions.count = 0;
            for (uint32_t i = 0; i < part->request.keys.count; i++) {
                msg_numbers_add(&part->request.known_versions,
                                run->wanted->rows[part->key_indexes.items[i]].version);
            }
        }
        bool answered_all = call_round(run);
        more = false;
        for (struct snapshot_part *part = run->parts.items; part < end; part++) {
            if (part->pending && part->has_barrier && !take_answer(run, part)) {
                run->error = ERR_PROTOCOL;
                (void)snprintf(run->why, sizeof(run->why), "a group's answer is malformed");
                return OUTCOME_ERROR;
            }
            part->has_barrier =
                part->has_barrier && (part->request.keys.count > 0 || part->request.keep);
            part->request.keep = false;
            part->request.pin = false;
            part->pending = part->has_barrier;
            more = more || part->pending;
        }
        if (!answered_all || any_conflict(run)) {
            return answered_all ? OUTCOME_CONFLICT : OUTCOME_ERROR;
        }
    }
    return OUTCOME_VALID;
}

/* ---- attempts ---- */

/* Best effort: barriers and pins also expire. */
static void undo(struct run *run)
{
    for (struct snapshot_part *part = run->parts.items; part < run->parts.items + run->parts.count;
         part++) {
        part->pending = part->has_barrier || part->has_pin;
        part->request.step = part->has_pin ? SNAPSHOT_UNPIN : SNAPSHOT_CANCEL;
        part->request.keys.count = 0;
    }
    (void)snapshot__call_all(run->parts.items, run->parts.count,
                             clock_now_ns(run->client->clock) + CLEAN_UP_NS);
}

static enum outcome date_and_validate(struct run *run)
{
    const struct clock *clock = run->client->clock;
    run->taken.instant_us = clock_wall_ns(clock) / NS_PER_US;
    uint64_t began_ns = clock_now_ns(clock);
    enum outcome outcome = validate(run);
    uint64_t now_ns = clock_now_ns(clock);
    uint64_t took_ns = now_ns - began_ns;
    if (outcome == OUTCOME_VALID && run->wanted->pin && !pins_keys(run) &&
        took_ns > LATE_MS * NS_PER_MS && run->late_retries < LATE_RETRIES_MAX &&
        now_ns + OBSERVE_ROUNDS_MAX * took_ns < run->wanted->deadline_ns) {
        run->late_retries++;
        return OUTCOME_CONFLICT;
    }
    return outcome;
}

static enum outcome attempt(struct run *run)
{
    const struct snapshot_wanted *wanted = run->wanted;
    snapshot_shards_init(&run->shards, client_shard_map(run->client), wanted);
    run->id = rng_seed_from_system() | 1;
    run->taken.linearizable = wanted->linearizable;
    run->defer = false;
    enum outcome outcome = pins_keys(run) ? add_keys(run) : OUTCOME_VALID;
    outcome = outcome == OUTCOME_VALID ? observe(run) : outcome;
    outcome = outcome == OUTCOME_VALID ? date_and_validate(run) : outcome;
    if (outcome != OUTCOME_VALID) {
        undo(run);
    } else if (wanted->take_shards != NULL) {
        wanted->take_shards(wanted->context, run->shards.map, run->parts.items, run->parts.count);
    }
    snapshot_shards_deinit(&run->shards);
    for (uint32_t i = 0; i < run->parts.count; i++) {
        snapshot__part_deinit(run->client, &run->parts.items[i]);
    }
    run->parts.count = 0;
    return outcome;
}

static bool is_final(int error)
{
    return error == ERR_UNSUPPORTED || error == ERR_DENIED || error == ERR_INVALID ||
           error == ERR_TOO_LARGE || error == ERR_PROTOCOL || error == ERR_NO_SPACE ||
           error == ERR_CANCELED;
}

static void note_failure(struct run *run, enum outcome outcome)
{
    /* Only a conflict shows that all groups answer. No write is paused for one that does not. */
    run->pause = outcome == OUTCOME_CONFLICT && !run->taken.linearizable && !pins_keys(run);
    run->conflicts += outcome == OUTCOME_CONFLICT;
    if (outcome == OUTCOME_ERROR && run->error == ERR_SHARD_RANGE) {
        run->error = ERR_TIMEOUT;
        (void)snprintf(run->why, sizeof(run->why),
                       "a split or merge has not completed; try again, or use a longer timeout");
    } else if (outcome != OUTCOME_ERROR) {
        run->error = ERR_TIMEOUT;
        (void)snprintf(run->why, sizeof(run->why), "%s",
                       outcome == OUTCOME_CONFLICT
                           ? "every attempt met a conflicting write or a migration; try again, "
                             "or use a longer timeout"
                           : "a committed transaction is not complete in all its shards yet; see "
                             "'shardctl health'");
    }
}

static int take(struct run *run)
{
    for (uint32_t failures = 0;; failures++) {
        enum outcome outcome = attempt(run);
        if (outcome == OUTCOME_VALID) {
            return 0;
        }
        note_failure(run, outcome);
        /* The writes that were paused get their turn. */
        uint64_t backoff_ns =
            failures == 0 ? 0 : backoff_delay(NS_PER_MS, BACKOFF_MAX_NS, failures);
        if (is_final(run->error) ||
            clock_now_ns(run->client->clock) + backoff_ns >= run->wanted->deadline_ns) {
            return run->error;
        }
        thread_sleep_ns(backoff_ns);
    }
}

int snapshot__take(struct skv_client *client, const struct snapshot_wanted *wanted,
                   struct snapshot_taken *out, char *why, size_t why_size)
{
    *out = (struct snapshot_taken){0};
    if (client_shard_count(client) == 0) {
        (void)snprintf(why, why_size, "no controller has returned the shard map yet");
        return ERR_UNAVAILABLE;
    }
    struct snapshot_wanted own = *wanted;
    struct run run = {.client = client, .wanted = &own};
    if (wanted->key_count > 0) {
        /* A request without keys, as to a coordinator, shows its permission by one of them. */
        const struct skv_key *key = &wanted->keys[wanted->key_count - 1];
        own.range.prefix = bytes_of(key->key, key->size);
    }
    int error = take(&run);
    *out = run.taken;
    (void)snprintf(why, why_size, "%s", error != 0 ? run.why : "");
    ARRAY_DEINIT(&run.parts);
    return error;
}
