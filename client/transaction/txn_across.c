/* A transaction whose keys lie in several shards, driven by commands like any other (proto/transaction.h).
 *
 *   FORGET at a home that this client does not know yet: can it do this, and which epoch does it have?
 *        |
 *   PREPARE at all others, together --> DECIDE at the home --> FINISH sent to all others --> told: done
 *        | a key is locked | refused       | refused  | unknown
 *        v                 v               v          v
 *   one after the other   CANCEL where it was        told: unknown; the shards' leaders bring it to its end
 *   (below)               prepared --> told: not done
 *                              ^           |
 *                              '-- a former epoch: once more, with another id and the epoch that the home has told
 *
 * No two transactions wait for each other for ever. Shards are ordered by falling rank (txn_keys.h), so that the home is the last. A
 * PREPARE that is sent together with others does not wait for a locked key, it is answered. Then the first shard, in
 * that order, whose key was locked is waited for, alone: what was prepared behind it is given back at once, by a
 * CANCEL, which waits for no key. So
 *   1. who waits for a key in one shard keeps locks in earlier shards only: there is no ring of waiting;
 *   2. what comes before the shard that was waited for stays prepared, so a transaction has at most as many rounds as
 *      shards, and those that disturb each other by locks that they give back come to an end of that.
 *
 * The result has the version of the last write, which a participant would assign only at FINISH. So the first attempt
 * makes that write's shard the home. Its DECIDE is then out of order, and waits only briefly for a lock. After that,
 * the transaction starts again with the lowest shard as its home. FORGET follows the replies to FINISH (homes.h).
 *
 * With a request ID, the home decides between the attempts. An attempt that cannot commit gets its
 * result from there with RESOLVE, before it cancels (kv_requests.c). With ordered keys, that home
 * may be out of order too, but it cannot change. So its steps get a PREPARE, and DECIDE has none.
 *
 * After SHARD_RANGE, the transaction cancels all parts, and txn_start.c plans it again.
 *
 * Threads. Rounds of commands are under way one after the other. The callbacks of a round share `left`, and each its
 * own part; the last one goes on.
 *
 * The lowest shard is also the home if no write assigns a version, with a request ID, and for a
 * second after any DECIDE of this client has given up. If a lost DECIDE may still execute, the
 * client keeps waiting, and the leaders' ASK ends any deadlock. A client may assume epoch 0,
 * because no shard has a lower one.
 *
 * The result precedes the replies to FINISH. If the client's next get meets a remaining lock, it
 * retries as soon as FINISH is answered. FORGET joins the batch of the client's next DECIDE in
 * that group, or is sent after 20 ms. skv_close waits for both. Waiting for the FINISH of tagged
 * keys also orders Redis messages before later messages and subscriptions, because channels
 * share a tag. Other features tolerate the early result. A snapshot waits for a decided
 * transaction, and a restore dates it by its DECIDE. A bulk load does not ingest into a shard
 * that has locks. A watch that opens after the result may deliver the participants' changes, as
 * its contract allows for any earlier write.
 *
 * CockroachDB's parallel commits and TiKV's async commit return as soon as every shard is
 * prepared. That does not fit here:
 *
 * - The result has the version of the last write. Versions are a shard's consecutive change
 *   numbers, so a prepared write has none yet.
 * - The coordinator would need a PREPARE as well, so two groups would commit four entries
 *   instead of three.
 * - No single entry would be the commit. A snapshot could not tell from the coordinator that a
 *   prepared transaction is unacknowledged, and released clients rely on that. Recovery would
 *   need every participant's group.
 *
 * Holding FINISH back for a later batch would save an entry. But keys would stay locked for
 * longer, and for seconds if the application exits. */
#include "client/client_internal.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "base/rng.h"
#include "client/batching.h"
#include "client/transaction/homes.h"
#include "client/transaction/overdraft.h"
#include "client/transaction/txn_keys.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum { SHARD_MS = 30 }; /* more of the owner's time for each shard */
/* After a DECIDE has given way, the client keeps to the lock order for so long. */
#define ORDERED_NS NS_PER_S

struct part { /* one shard's */
    struct txn_across *across;
    uint32_t shard;
    uint32_t rank;
    struct bytes key; /* of its first step, or txn_request_key */
    struct buf steps; /* packed */
    uint32_t *places; /* of its steps, in the caller's order */
    uint32_t count;
    bool writes_tagged_key;
    bool prepared;            /* or perhaps */
    enum txn_verb asked;      /* in this round; 0: nothing */
    struct skv_result answer; /* to that */
};

struct txn_across {
    struct skv_client *client;
    skv_done_fn done;
    void *context;
    uint64_t deadline_ns;
    struct buf packed;  /* the caller's steps; keys are views into it */
    struct part *parts; /* the participants by falling rank, and then the home */
    uint32_t part_count;
    uint32_t last_write; /* the part that has the last change, */
    bool writes;         /* if there is one */
    struct bytes last_write_key;
    uint64_t home_version; /* of an earlier attempt; it counts if that key's shard has no record */
    uint32_t manner;     /* CLIENT_OVERDRAFT and CLIENT_SHORT_WAIT */
    struct request_id request_id;
    bool has_request;
    struct request_tag request;     /* names the result at the home */
    struct request_tag version_tag; /* names the version at the part `last_write` */

    struct txn_id id;         /* of this attempt, and: */
    uint64_t epoch;           /* of the home */
    bool waiting;             /* this round waits for the locks of one part */
    struct skv_result result; /* what the caller is told */
    bool gave_way;            /* the next attempt must keep to the lock order */
    atomic_uint left;
    atomic_uint unsent; /* FINISH commands */
    atomic_bool all_done;
    bool finishing;
    bool reads_version; /* with RESOLVE, as its last command */
    bool told;
};

/* ---- parts ---- */

static int compare_parts(const void *a, const void *b)
{
    uint32_t left = ((const struct part *)a)->rank;
    uint32_t right = ((const struct part *)b)->rank;
    return left > right ? -1 : left < right;
}

static void across_free(struct txn_across *across)
{
    for (uint32_t i = 0; i < across->part_count; i++) {
        buf_deinit(&across->parts[i].steps);
        free(across->parts[i].places);
    }
    free(across->parts);
    buf_deinit(&across->packed);
    free(across);
}

static struct part *part_of(struct txn_across *across, uint32_t rank)
{
    for (uint32_t i = 0; i < across->part_count; i++) {
        if (across->parts[i].rank == rank) {
            return &across->parts[i];
        }
    }
    if (across->part_count == TXN_SHARDS_MAX) {
        return NULL;
    }
    struct part *part = &across->parts[across->part_count++];
    *part = (struct part){.across = across, .rank = rank};
    return part;
}

/* PREPARE also carries the home's key, and DECIDE a key of each shard. */
static bool parts_fit(const struct txn_across *across)
{
    enum { HEADER_BYTES_MAX = 32, KEY_HEADER_BYTES_MAX = 2 };
    const struct part *home = &across->parts[across->part_count - 1];
    size_t decide_bytes = HEADER_BYTES_MAX + home->steps.size;
    for (const struct part *part = across->parts; part <= home; part++) {
        decide_bytes += KEY_HEADER_BYTES_MAX + part->key.size;
        if (HEADER_BYTES_MAX + home->key.size + part->steps.size > VALUE_BYTES_MAX) {
            return false;
        }
    }
    return decide_bytes <= VALUE_BYTES_MAX;
}

static void move_part(struct txn_across *across, uint32_t from, uint32_t to)
{
    struct part *parts = across->parts;
    const struct part moved = parts[from];
    uint32_t last_write_rank = parts[across->last_write].rank;
    if (from < to) {
        memmove(&parts[from], &parts[from + 1], (to - from) * sizeof(*parts));
    } else {
        memmove(&parts[to + 1], &parts[to], (from - to) * sizeof(*parts));
    }
    parts[to] = moved;
    across->last_write = (uint32_t)(part_of(across, last_write_rank) - parts);
}

static bool is_out_of_order(const struct txn_across *across)
{
    uint32_t count = across->part_count;
    return count > 1 && across->parts[count - 1].rank > across->parts[count - 2].rank;
}

/* Each shard's steps keep their order. */
static int split(struct txn_across *across, const struct txn_step *steps, uint32_t count,
                 const struct shard_map *map)
{
    across->parts = mem_calloc(TXN_SHARDS_MAX, sizeof(*across->parts));
    for (uint32_t i = 0; i < count; i++) {
        struct part *part = part_of(across, txn_rank(map, steps[i].key));
        if (part == NULL) {
            return ERR_TOO_LARGE;
        }
        if (part->count == 0) {
            part->shard = txn_shard_of_rank(map, part->rank);
            part->key = steps[i].key;
            part->places = mem_calloc(count, sizeof(*part->places));
        }
        part->places[part->count++] = i;
        part->writes_tagged_key |=
            txn_step_writes(&steps[i]) && shard_hash_tag(steps[i].key).size < steps[i].key.size;
    }
    qsort(across->parts, across->part_count, sizeof(*across->parts), compare_parts);
    struct txn_step *own = mem_calloc(count, sizeof(*own));
    uint32_t last_place = 0;
    for (uint32_t i = 0; i < across->part_count; i++) {
        struct part *part = &across->parts[i];
        for (uint32_t j = 0; j < part->count; j++) {
            uint32_t place = part->places[j];
            own[j] = steps[place];
            if (txn_step_writes(&own[j]) && own[j].kind != TXN_DELETE &&
                (!across->writes || place > last_place)) {
                across->writes = true;
                across->last_write = i;
                across->last_write_key = own[j].key;
                last_place = place;
            }
        }
        txn_put(&part->steps, own, part->count);
    }
    free(own);
    if (across->has_request) {
        struct bytes key = txn_request_key(map, steps, count);
        struct part *home = part_of(across, txn_rank(map, key));
        home->key = key;
        move_part(across, (uint32_t)(home - across->parts), across->part_count - 1);
    }
    bool can_keep_order = across->part_count < TXN_SHARDS_MAX || !is_out_of_order(across);
    return can_keep_order && parts_fit(across) ? 0 : ERR_TOO_LARGE;
}

static void restore_order(struct txn_across *across)
{
    if (!is_out_of_order(across)) {
        return;
    }
    const struct part home = across->parts[across->part_count - 1];
    uint32_t to = 0;
    while (across->parts[to].rank > home.rank) {
        to++;
    }
    move_part(across, across->part_count - 1, to);
    if (across->has_request) {
        across->parts[across->part_count++] =
            (struct part){.across = across, .shard = home.shard, .key = home.key};
    }
}

/* All attempts of a request must meet at one home, whichever client sends them. */
static void choose_home(struct txn_across *across)
{
    struct skv_client *client = across->client;
    pthread_mutex_lock(&client->mutex);
    bool is_contended = clock_now_ns(client->clock) < client->ordered_txns_until_ns;
    pthread_mutex_unlock(&client->mutex);
    if (across->writes && !across->has_request) {
        move_part(across, across->last_write, across->part_count - 1);
    }
    if (is_contended || !parts_fit(across)) {
        restore_order(across);
    }
}

static bool needs_parts(const struct txn_step *steps, uint32_t count, const struct shard_map *map,
                        struct request_id id)
{
    uint32_t shard = shard_map_find(map, steps[0].key);
    for (uint32_t i = 1; i < count; i++) {
        if (shard_map_find(map, steps[i].key) != shard) {
            return true;
        }
    }
    return request_id_is_set(id) && shard_map_is_range(map, shard); /* a retry may span shards */
}

int client__across_create(struct skv_client *client, const struct skv_command *command,
                          struct request_id id, struct txn_across **out)
{
    *out = NULL;
    struct reader header = reader_of(bytes_of(command->value, command->value_size));
    if (command->value_size > VALUE_BYTES_MAX || get_varint(&header) > TXN_STEPS_MAX) {
        return ERR_TOO_LARGE;
    }
    const struct shard_map *map = client_shard_map(client);
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    uint32_t count = 0;
    struct buf packed = {0};
    bool readable = txn_read(bytes_of(command->value, command->value_size), steps, &count) == 0;
    int error = 0;
    if (readable && map != NULL && needs_parts(steps, count, map, id)) {
        buf_append(&packed, command->value, command->value_size);
        error = txn_read(buf_view(&packed), steps, &count);
        struct txn_across *across = mem_calloc(1, sizeof(*across));
        *across = (struct txn_across){
            .client = client,
            .request_id = id,
            .has_request = request_id_is_set(id),
            .deadline_ns = clock_now_ns(client->clock) + command->timeout_ms * NS_PER_MS,
            .packed = packed,
        };
        error = error != 0 ? error : split(across, steps, count, map);
        if (error == 0) {
            *out = across;
        } else {
            across_free(across);
        }
    }
    shard_map_unref(map);
    free(steps);
    return error;
}

/* ---- commands ---- */

static uint32_t left_ms(const struct txn_across *across)
{
    uint64_t now_ns = clock_now_ns(across->client->clock);
    return now_ns < across->deadline_ns ? (uint32_t)((across->deadline_ns - now_ns) / NS_PER_MS)
                                        : 0;
}

static struct part *home_of(struct txn_across *across)
{
    return &across->parts[across->part_count - 1];
}

static const struct request_tag *tag_of(const struct part *part, enum txn_verb verb)
{
    struct txn_across *across = part->across;
    if (!across->has_request ||
        (verb != TXN_PREPARE && verb != TXN_DECIDE && verb != TXN_RESOLVE)) {
        return NULL;
    }
    if (part == home_of(across) && !across->reads_version) {
        return &across->request;
    }
    bool has_version = across->writes && part == &across->parts[across->last_write];
    return has_version ? &across->version_tag : NULL;
}

static int send(struct part *part, const struct txn_part *packed, uint32_t timeout_ms,
                uint32_t manner, skv_done_fn done)
{
    struct buf value = {0};
    txn_part_put(&value, packed);
    struct bytes key = part->across->reads_version ? part->across->last_write_key : part->key;
    struct skv_command command = client__part_command(key, buf_view(&value), timeout_ms);
    const struct request_tag *tag = tag_of(part, packed->verb);
    void *context = part;
    atomic_uint started;
    int error = client_start_together(part->across->client, &command, &tag, 1, manner, done,
                                      &context, &started);
    buf_deinit(&value);
    return error;
}

static int send_end(struct part *part, enum txn_verb verb, uint32_t timeout_ms, skv_done_fn sent,
                    skv_done_fn done)
{
    struct buf value = {0};
    txn_part_put(&value, &(struct txn_part){.verb = verb, .id = part->across->id});
    struct skv_command command = client__part_command(part->key, buf_view(&value), timeout_ms);
    int error = client__start_cleanup(part->across->client, &command, sent, done, part);
    buf_deinit(&value);
    return error;
}

/* One that could not even be started. */
static struct skv_result not_started(int error)
{
    return (struct skv_result){.outcome = SKV_NOT_DONE, .code = client_code(error)};
}

/* ---- the end ---- */

static void tell(struct txn_across *across)
{
    if (!across->told) {
        across->told = true;
        across->done(across->context, &across->result);
    }
}

static void send_resolve(struct part *part, int failure, uint64_t failed_step, skv_done_fn done)
{
    struct txn_part packed = {.verb = TXN_RESOLVE, .failure = failure, .failed_step = failed_step};
    int error = send(part, &packed, left_ms(part->across), 0, done);
    if (error != 0) {
        struct skv_result result = not_started(error);
        done(part, &result);
    }
}

static void end(struct txn_across *across)
{
    if (across->result.outcome == SKV_NOT_DONE && !across->told) {
        const struct ended_txn txn = {across->client,      across->request_id, across->manner,
                                      across->deadline_ns, across->result,     across->done,
                                      across->context};
        client__txn_deliver(&txn, &across->packed);
        across_free(across);
        return;
    }
    if (across->finishing && atomic_load(&across->all_done)) {
        homes_forget_later(across->client, home_of(across)->shard, home_of(across)->key,
                           across->id);
    }
    tell(across);
    across_free(across);
}

static void version_resolved(void *context, const struct skv_result *result)
{
    struct txn_across *across = ((struct part *)context)->across;
    across->result.version = result->outcome == SKV_DONE     ? result->version
                             : result->code == SKV_NOT_FOUND ? across->home_version
                                                             : 0;
    end(across);
}

/* All attempts of a request report the same version, whichever of them sent FINISH. */
static void parts_ended(struct txn_across *across)
{
    if (across->has_request && across->result.outcome == SKV_DONE && across->writes &&
        !across->told && across->result.version == 0) {
        across->reads_version = true;
        send_resolve(&across->parts[across->last_write], 0, 0, version_resolved);
    } else {
        end(across);
    }
}

static bool awaits_version(struct txn_across *across)
{
    return across->finishing && across->writes &&
           &across->parts[across->last_write] != home_of(across);
}

/* Watches keep the order of a tag's changes, and Redis channels share a tag. No lock would stop a later
 * write to another key of the tag from overtaking FINISH. */
static bool awaits_finish(struct txn_across *across)
{
    for (const struct part *part = across->parts; part < home_of(across); part++) {
        if (part->writes_tagged_key && !MUTANT(write_overtakes_txn_in_tag)) {
            return true;
        }
    }
    return awaits_version(across);
}

static void leave_round(struct txn_across *across)
{
    if (atomic_fetch_sub(&across->left, 1) == 1) {
        parts_ended(across);
    }
}

static void ended(void *context, const struct skv_result *result)
{
    struct part *part = context;
    struct txn_across *across = part->across;
    if (result->outcome != SKV_DONE && !MUTANT(decision_forgotten_before_finish)) {
        atomic_store(&across->all_done, false);
    } else if (awaits_version(across) && part == &across->parts[across->last_write]) {
        across->result.version = result->version;
    }
    leave_round(across);
}

/* The application may exit as soon as it has the result. A FINISH that was still queued would then
 * leave its keys locked for seconds. */
static void finish_sent(void *context, const struct skv_result *result)
{
    struct txn_across *across = ((struct part *)context)->across;
    (void)result;
    if (atomic_fetch_sub(&across->unsent, 1) == 1) {
        tell(across);
    }
    leave_round(across);
}

/* Sends FINISH or CANCEL to the prepared parts. The caller waits for the replies only if the
 * transaction has failed, or if awaits_finish says so. */
static void end_parts(struct txn_across *across, enum txn_verb verb)
{
    uint32_t timeout_ms = left_ms(across);
    if (timeout_ms == 0 || MUTANT(txn_returns_before_finish_is_sent)) {
        tell(across);
    }
    timeout_ms = timeout_ms == 0 || timeout_ms > TXN_CLEANUP_MS ? TXN_CLEANUP_MS : timeout_ms;
    across->finishing = verb == TXN_FINISH;
    skv_done_fn sent = across->finishing && !awaits_finish(across) ? finish_sent : NULL;
    unsigned callback_count = sent != NULL ? 2 : 1;
    verb = MUTANT(client_aborts_committed_txn) && across->part_count > 2 ? TXN_CANCEL : verb;
    atomic_store(&across->all_done, true);
    atomic_store(&across->unsent, across->part_count - 1);
    atomic_store(&across->left, 1); /* this function */
    for (struct part *part = across->parts; part < home_of(across); part++) {
        if (!part->prepared) {
            continue;
        }
        atomic_fetch_add(&across->left, callback_count);
        if (send_end(part, verb, timeout_ms, sent, ended) != 0) {
            atomic_store(&across->all_done, false);
            atomic_fetch_sub(&across->left, callback_count);
        }
    }
    leave_round(across);
}

/* ---- the result of a request ID ---- */

struct skv_result client__txn_resolved(const struct skv_result *answer)
{
    struct skv_result result = {
        .outcome = answer->outcome, .code = answer->code, .version = answer->version};
    bool is_final = answer->outcome == SKV_DONE || txn_is_step_failure(-answer->code) ||
                    answer->code == SKV_INVALID || answer->code == SKV_UNSUPPORTED ||
                    answer->code == SKV_DENIED;
    if (!is_final) { /* another attempt may have committed */
        result.outcome = SKV_UNKNOWN;
        result.code = answer->code == SKV_NOT_FOUND ? SKV_SESSION_EXPIRED : answer->code;
    }
    return result;
}

static bool has_ordered_part(const struct txn_across *across)
{
    const struct shard_map *map = client_shard_map(across->client);
    bool found = false;
    for (uint32_t i = 0; i < across->part_count && !found; i++) {
        found = txn_key_is_ordered(map, across->parts[i].key);
    }
    shard_map_unref(map);
    return found;
}

static void resolved(void *context, const struct skv_result *result)
{
    struct txn_across *across = ((struct part *)context)->across;
    struct part *last = &across->parts[across->last_write];
    across->result = client__txn_resolved(result);
    bool may_differ = has_ordered_part(across); /* from the parts of the attempt that committed */
    if (result->outcome == SKV_DONE && (last != home_of(across) || may_differ)) {
        across->home_version = may_differ ? result->version : 0;
        across->result.version = 0; /* parts_ended asks for it */
    }
    end_parts(across, TXN_CANCEL);
}

/* ---- the beginning ---- */

static int begin(struct txn_across *across, uint32_t manner);

/* The answer in the words of the whole transaction. `part` is where it comes from. */
static void refuse(struct txn_across *across, const struct part *part,
                   const struct skv_result *result)
{
    across->result = (struct skv_result){.outcome = SKV_NOT_DONE, .code = result->code};
    bool of_step = txn_is_step_failure(-result->code);
    if (of_step && result->version < part->count) {
        across->result.version = part->places[result->version];
    } else if (result->code == SKV_DENIED) {
        across->result.version = result->version; /* may be RESULT_QUOTA_FULL */
    }
    if (of_step && across->has_request && !MUTANT(retry_reports_own_failure)) {
        send_resolve(home_of(across), -result->code, across->result.version, resolved);
        return;
    }
    end_parts(across, TXN_CANCEL);
}

/* `error`: what of starting the next commands, first of all that at `part`. */
static void go_on(struct txn_across *across, const struct part *part, int error)
{
    if (error != 0) {
        struct skv_result result = not_started(error);
        refuse(across, part, &result);
    }
}

static void restart(struct txn_across *across)
{
    const struct part *first = across->parts; /* once it has begun, another thread may free it */
    go_on(across, first, begin(across, 0));
}

static void canceled(void *context, const struct skv_result *result)
{
    struct txn_across *across = ((struct part *)context)->across;
    (void)result; /* if it failed, it is the leader's */
    if (atomic_fetch_sub(&across->left, 1) == 1) {
        restart(across);
    }
}

/* With another id, so that nothing that is still on its way for the former one can meet this attempt. */
static void again(struct txn_across *across)
{
    atomic_store(&across->left, 1); /* this function */
    for (uint32_t i = 0; i < across->part_count; i++) {
        if (across->parts[i].prepared) {
            atomic_fetch_add(&across->left, 1);
            if (send_end(&across->parts[i], TXN_CANCEL, TXN_CLEANUP_MS, NULL, canceled) != 0) {
                atomic_fetch_sub(&across->left, 1); /* not the last: this function counts */
            }
        }
    }
    canceled(&across->parts[0], NULL);
}

static void use_epoch(struct txn_across *across, uint64_t epoch)
{
    if (homes_learn_epoch(across->client, home_of(across)->shard, epoch)) {
        again(across);
    } else {
        refuse(across, home_of(across), &(struct skv_result){.code = CLIENT_SHARD_RANGE});
    }
}

static void decided(void *context, const struct skv_result *result)
{
    const struct part *home = context;
    struct txn_across *across = home->across;
    if (result->outcome == SKV_DONE) {
        across->result = (struct skv_result){.outcome = SKV_DONE, .code = SKV_OK};
        across->result.version =
            across->writes && home == &across->parts[across->last_write] ? result->version : 0;
        end_parts(across, TXN_FINISH);
    } else if (result->outcome == SKV_UNKNOWN) {
        across->result = (struct skv_result){.outcome = SKV_UNKNOWN, .code = result->code};
        end(across);
    } else if (result->code == SKV_INVALID && result->version == RESULT_ID_RECORDED) {
        send_resolve(home_of(across), 0, 0, resolved);
    } else if (result->code == SKV_NOT_FOUND) {
        /* The home has begun another epoch, since some transaction's owner was gone. */
        use_epoch(across, result->version);
    } else if (result->code == SKV_BUSY && is_out_of_order(across) && left_ms(across) > 0) {
        pthread_mutex_lock(&across->client->mutex);
        across->client->ordered_txns_until_ns = clock_now_ns(across->client->clock) + ORDERED_NS;
        pthread_mutex_unlock(&across->client->mutex);
        across->gave_way = true;
        again(across);
    } else {
        refuse(across, home, result);
    }
}

static int decide(struct txn_across *across, uint32_t manner)
{
    struct part *home = home_of(across);
    struct buf keys = {0};
    for (uint32_t i = across->part_count; i > 0; i--) {
        txn_part_add_key(&keys, across->parts[i - 1].key);
    }
    struct txn_part packed = {.verb = TXN_DECIDE,
                              .id = across->id,
                              .epoch = across->epoch,
                              .keys = buf_view(&keys),
                              .key_count = across->part_count,
                              .steps = buf_view(&home->steps)};
    bool gives_way = is_out_of_order(across) && !MUTANT(decide_waits_out_of_order);
    manner |= across->manner | (gives_way ? CLIENT_OUT_OF_ORDER : 0U);
    int error = send(home, &packed, left_ms(across), manner, decided);
    buf_deinit(&keys);
    return error;
}

/* ---- rounds: PREPARE, until all shards but the home have their locks ---- */

static void round_ended(struct txn_across *across);

static void answered(void *context, const struct skv_result *result)
{
    struct part *part = context;
    struct txn_across *across = part->across;
    part->answer = (struct skv_result){
        .outcome = result->outcome, .code = result->code, .version = result->version};
    if (atomic_fetch_sub(&across->left, 1) == 1) {
        round_ended(across);
    }
}

/* What each part is to be asked, together. Those for which there is no room count as told BUSY. An error: nothing was
 * sent, and nobody answers. */
static int ask(struct txn_across *across, uint32_t manner)
{
    uint32_t owner_ms = TXN_OWNER_MS + across->part_count * SHARD_MS;
    struct skv_command *commands = mem_calloc(across->part_count, sizeof(*commands));
    struct buf *values = mem_calloc(across->part_count, sizeof(*values));
    const struct request_tag *tags[TXN_SHARDS_MAX] = {NULL};
    void **parts = mem_calloc(across->part_count, sizeof(*parts));
    uint32_t count = 0;
    for (struct part *part = across->parts; part < home_of(across); part++) {
        if (part->asked == 0) {
            continue;
        }
        struct txn_part packed = {.verb = part->asked, .id = across->id};
        if (part->asked == TXN_PREPARE) {
            packed.owner_ms = owner_ms < TXN_OWNER_MS_MAX ? owner_ms : TXN_OWNER_MS_MAX;
            packed.home = home_of(across)->key;
            packed.steps = buf_view(&part->steps);
        }
        txn_part_put(&values[count], &packed);
        commands[count] =
            client__part_command(part->key, buf_view(&values[count]), left_ms(across));
        part->answer = not_started(ERR_BUSY);
        tags[count] = tag_of(part, part->asked);
        parts[count++] = part;
    }
    int error = client_start_together(across->client, commands, tags, count,
                                      manner | across->manner, answered, parts, &across->left);
    for (uint32_t i = 0; i < count; i++) {
        buf_deinit(&values[i]);
    }
    free(commands);
    free(values);
    free(parts);
    return error;
}

/* At all shards that are not prepared yet. */
static int prepare(struct txn_across *across, uint32_t manner)
{
    across->waiting = false;
    for (struct part *part = across->parts; part < home_of(across); part++) {
        part->asked = part->prepared ? 0 : TXN_PREPARE;
    }
    return ask(across, manner | CLIENT_GIVES_WAY);
}

/* For the locks of `part`, and without any behind it. */
static int wait_for(struct txn_across *across, struct part *part)
{
    across->waiting = true;
    part->asked = TXN_PREPARE;
    for (struct part *behind = part + 1; behind < home_of(across); behind++) {
        behind->asked = behind->prepared ? TXN_CANCEL : 0;
    }
    return ask(across, 0);
}

struct round_sum { /* the first part of each kind; NULL: there is none */
    struct part *open;
    struct part *locked;
    struct part *refused;
    struct part *unsure; /* something may come of a command that has ended */
};

static void add_answer(const struct txn_across *across, struct part *part, struct round_sum *sum)
{
    const struct skv_result *answer = &part->answer;
    enum txn_verb asked = part->asked;
    struct part **kind = NULL;
    part->asked = 0;
    if (asked != 0 && answer->outcome == SKV_DONE) {
        part->prepared = asked == TXN_PREPARE;
    } else if (asked == TXN_CANCEL ||
               (asked != 0 && answer->outcome == SKV_UNKNOWN && answer->code == SKV_BUSY)) {
        part->prepared = true;
        kind = &sum->unsure;
    } else if (asked != 0) {
        /* A leader may answer SHARD_RANGE without consulting the session. */
        part->prepared = answer->outcome == SKV_UNKNOWN || answer->code == CLIENT_SHARD_RANGE;
        kind = answer->code == SKV_BUSY && !across->waiting ? &sum->locked : &sum->refused;
    }
    kind = kind == NULL && !part->prepared ? &sum->open : kind;
    if (kind != NULL && *kind == NULL) {
        *kind = part;
    }
}

static void round_ended(struct txn_across *across)
{
    struct round_sum sum = {0};
    for (struct part *part = across->parts; part < home_of(across); part++) {
        add_answer(across, part, &sum);
    }
    struct part *stopped = sum.refused != NULL ? sum.refused : sum.locked;
    if (sum.refused != NULL || (stopped != NULL && left_ms(across) == 0)) {
        refuse(across, stopped, &stopped->answer);
    } else if (sum.unsure != NULL) {
        again(across);
    } else if (sum.locked != NULL) {
        go_on(across, sum.locked, wait_for(across, sum.locked));
    } else if (sum.open != NULL) {
        go_on(across, sum.open, prepare(across, 0));
    } else {
        struct skv_client *client = across->client; /* `decided` may free `across` */
        const struct part *home = home_of(across);
        uint32_t shard = home->shard;
        go_on(across, home, decide(across, 0));
        homes_forget_now(client, shard);
    }
}

static void met(void *context, const struct skv_result *result)
{
    struct txn_across *across = ((struct part *)context)->across;
    if (result->outcome == SKV_DONE) {
        use_epoch(across, result->version);
    } else {
        refuse(across, home_of(across), result);
    }
}

/* Starts an attempt. It has its epoch before the first shard is prepared: the home relies on that. */
static int begin(struct txn_across *across, uint32_t manner)
{
    if (across->gave_way) {
        restore_order(across);
    }
    across->id = (struct txn_id){{rng_seed_from_system(), rng_seed_from_system()}};
    for (uint32_t i = 0; i < across->part_count; i++) {
        across->parts[i].prepared = false;
    }
    if (homes_epoch(across->client, home_of(across)->shard, &across->epoch)) {
        return across->part_count > 1 ? prepare(across, manner) : decide(across, manner);
    }
    const struct txn_part nothing = {.verb = TXN_FORGET, .id = across->id};
    return send(home_of(across), &nothing, left_ms(across), manner, met);
}

int client__across_start(struct txn_across *across, uint32_t manner, skv_done_fn done,
                         void *context)
{
    across->manner = manner & (CLIENT_OVERDRAFT | CLIENT_SHORT_WAIT);
    across->done = done;
    across->context = context;
    if (across->has_request) {
        struct request_id id = across->request_id;
        uint64_t fingerprint = request_fingerprint(0, buf_view(&across->packed));
        across->request = request_tag_of(id, fingerprint);
        id.part[0] ^= fingerprint;
        across->version_tag = request_tag_of(id, REQUEST_VERSION_FINGERPRINT);
    }
    choose_home(across);
    int error = begin(across, manner);
    if (error != 0) {
        across_free(across);
    }
    return error;
}
