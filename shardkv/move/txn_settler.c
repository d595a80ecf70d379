/* See txn_settler.h.
 *
 *   this shard is    asks, one after the other
 *   prepared         ASK at the home; FINISH or CANCEL here
 *   the home         FINISH at each other shard; FORGET here
 *
 * FINISH is repeated for each chunk of a large transaction. One whose client holds its lease is left alone,
 * unless it has to yield to a writer: then a second ASK ends the lease. Only a home of version 0.4 gets that one.
 * A failed call is retried at a later tick, because the machine still lists it. That includes a FINISH
 * that the leader delays with BUSY: it must not occupy a slot that another transaction needs. */
#include "shardkv/move/txn_settler.h"

#include "base/clock.h"
#include "base/log.h"
#include "base/mutant.h"
#include "base/rng.h"
#include "client/controller/controller_client.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

enum {
    SETTLING_MAX = 32,
    ASKED_GROUPS_MAX = 32,
    ROUNDS_MAX = 16, /* of one tick, over those that wait for a group that rests */
    LEASED_MAX = 16,
    GUESSES_MAX = 6, /* of the group that serves a key, in one poll */
};
#define POLL_NS (500 * NS_PER_MS)
#define REST_NS (2 * NS_PER_S) /* of a group that has not answered: others get their turn */
#define CALL_NS (3 * NS_PER_S)
#define CHUNK_NS (40 * NS_PER_MS) /* between further chunks, so that watchers can keep up */
#define LEASED_NS NS_PER_S /* without this pause, each shard of a running transaction would ask */

struct settling {
    struct txn_settler *settler;
    bool busy;
    struct kv_due_txn txn; /* its keys are ours */
    struct bytes keys;     /* those behind the one that is asked */
    struct bytes key;      /* which that is */
    enum txn_verb verb;
    bool ends_lease; /* of an ASK */
    uint32_t guess;  /* how many groups have answered that they do not serve the key */
    struct asked *group;
    /* under the settler's mutex: */
    bool waits;
    int error;
    uint64_t version;
};

struct asked {
    char *addresses; /* NULL: free */
    struct controller_client *calls;
    uint64_t used; /* when last, as a count */
    uint64_t rests_until_ns;
};

struct leased {
    struct txn_id id;
    uint64_t until_ns;
};

struct txn_settler {
    struct txn_settler_options options;
    struct settling settlings[SETTLING_MAX];
    struct asked groups[ASKED_GROUPS_MAX];
    struct leased leased[LEASED_MAX]; /* by ID */
    uint64_t used;
    uint64_t group_id; /* of this group */
    struct rng rng;
    uint64_t next_poll_ns;
    uint64_t next_chunk_ns;
    bool chunk_waits; /* for that time */
    uint32_t passed; /* of those that are due: they had their turn */
    bool more;       /* some have to wait for a place */
    pthread_mutex_t mutex;
};

struct txn_settler *txn_settler_create(const struct txn_settler_options *options)
{
    struct txn_settler *settler = mem_calloc(1, sizeof(*settler));
    settler->options = *options;
    rng_init(&settler->rng, options->seed);
    pthread_mutex_init(&settler->mutex, NULL);
    for (uint32_t i = 0; i < SETTLING_MAX; i++) {
        settler->settlings[i].settler = settler;
    }
    return settler;
}

static void forget_group(struct asked *group)
{
    controller_client_destroy(group->calls); /* ends its calls */
    free(group->addresses);
    *group = (struct asked){0};
}

static void leave(struct settling *settling)
{
    buf_deinit(&settling->txn.keys);
    settling->busy = false;
}

void txn_settler_destroy(struct txn_settler *settler)
{
    if (settler == NULL) {
        return;
    }
    for (uint32_t i = 0; i < ASKED_GROUPS_MAX; i++) {
        forget_group(&settler->groups[i]);
    }
    for (uint32_t i = 0; i < SETTLING_MAX; i++) {
        leave(&settler->settlings[i]);
    }
    pthread_mutex_destroy(&settler->mutex);
    free(settler);
}

/* ---- calls ---- */

/* NULL: its addresses are none. */
static struct asked *group_at(struct txn_settler *settler, const struct config_group *group)
{
    struct buf addresses = {0};
    char why[TEXT_BYTES_MAX];
    struct asked *place = &settler->groups[0];
    for (uint32_t i = 0; i < group->replica_count; i++) {
        buf_printf(&addresses, "%s%s", i > 0 ? "," : "", group->replicas[i].address);
    }
    buf_append(&addresses, "", 1);
    const char *text = (const char *)addresses.data;
    for (uint32_t i = 0; i < ASKED_GROUPS_MAX; i++) {
        struct asked *at = &settler->groups[i];
        if (at->addresses != NULL && strcmp(at->addresses, text) == 0) {
            place = at;
            break;
        }
        place = at->used < place->used ? at : place;
    }
    if (place->addresses == NULL || strcmp(place->addresses, text) != 0) {
        forget_group(place);
        int error = controller_client_create(
            settler->options.rpc, settler->options.clock, text, settler->options.cluster_id,
            settler->options.seed ^ group->id, &place->calls, why, sizeof(why));
        place->addresses = error == 0 ? mem_strdup(text) : NULL;
        if (error == 0) {
            controller_client_fail_on_busy(place->calls);
        }
    }
    if (place->addresses != NULL) {
        controller_client_expect_group(place->calls, group->foundation);
    }
    place->used = ++settler->used;
    buf_deinit(&addresses);
    return place->addresses == NULL ? NULL : place;
}

static void answered(void *context, int error, const char *text, struct bytes reply)
{
    struct settling *settling = context;
    struct txn_settler *settler = settling->settler;
    struct msg_write_response response = {0};
    (void)text;
    if (error == 0) {
        error = msg_write_response_decode(reply, &response);
        error = error != 0 ? error : response.header.error;
    }
    pthread_mutex_lock(&settler->mutex);
    settling->waits = false;
    settling->error = error;
    settling->version = response.version;
    pthread_mutex_unlock(&settler->mutex);
    settler->options.wake(settler->options.context);
}

/* A group that is behind the config may still serve the shard, and may be unable to catch up before
 * this transaction ends, because a split waits for it. */
static uint64_t guess_group(const struct settling *settling, const struct config *config)
{
    struct txn_settler *settler = settling->settler;
    uint32_t shard = shard_map_find(config->map, settling->key);
    const uint64_t likely[] = {config->owners[shard], config->sources[shard], settler->group_id};
    uint64_t id =
        settling->guess < sizeof(likely) / sizeof(likely[0]) ? likely[settling->guess] : 0;
    if (config->map->prefix_count > 0 && config->group_count > 0 &&
        config_find_group(config, id) == NULL) {
        return config->groups[rng_below(&settler->rng, config->group_count)].id;
    }
    return id;
}

static void ask(struct settling *settling, const struct config *config, uint64_t now_ns)
{
    struct txn_settler *settler = settling->settler;
    const struct config_group *group = config_find_group(config, guess_group(settling, config));
    settling->group = group == NULL ? NULL : group_at(settler, group);
    if (settling->group == NULL || settling->group->rests_until_ns > now_ns) {
        leave(settling);
        return;
    }
    struct buf part = {0};
    struct buf request = {0};
    bool large = settling->verb == TXN_FINISH ? settling->txn.large /* so that it is paced */
                                              : settling->verb == TXN_ASK && settling->ends_lease;
    txn_part_put(&part, &(struct txn_part){.verb = settling->verb,
                                           .large = large,
                                           .user = settling->txn.user,
                                           .id = settling->txn.id});
    msg_put_request_encode(
        &(struct msg_put_request){.header.cluster_id = settler->options.cluster_id,
                                  .header.map_version = config->map->version,
                                  .key = settling->key,
                                  .value = buf_view(&part)},
        &request);
    buf_deinit(&part);
    settling->waits = true;
    int error = controller_client_call(settling->group->calls, METHOD_KV_TXN_PART, &request,
                                       now_ns + CALL_NS, answered, settling);
    if (error != 0) {
        buf_deinit(&request);
        settling->waits = false;
        leave(settling);
    }
}

/* ---- what comes next ---- */

static void begin(struct settling *settling, struct kv_due_txn *txn)
{
    settling->busy = true;
    settling->txn = *txn;
    txn->keys = (struct buf){0};
    settling->keys = buf_view(&settling->txn.keys);
    settling->guess = 0;
    settling->ends_lease = false;
    bool own = txn_part_key(&settling->keys, &settling->key);
    settling->verb = settling->txn.decided ? TXN_FINISH : TXN_ASK;
    if (own && !settling->txn.decided && settling->keys.size == 0) {
        settling->verb = TXN_CANCEL; /* a reservation has no home to ask */
    } else if (!own || settling->keys.size == 0 || !txn_part_key(&settling->keys, &settling->key)) {
        settling->verb = TXN_FORGET; /* there is no other shard */
    }
}

static bool has_more_chunks(const struct settling *settling)
{
    return settling->error == 0 && settling->verb == TXN_FINISH &&
           (settling->version & RESULT_MORE_CHUNKS) != 0;
}

/* After an answer. False: that was all. */
static bool advance(struct settling *settling, const struct config *config)
{
    bool elsewhere = settling->error == ERR_WRONG_GROUP || settling->error == ERR_SHARD_MOVING;
    if (elsewhere && settling->guess + 1 < (config->map->prefix_count > 0 ? GUESSES_MAX : 2U)) {
        settling->guess++;
        return true;
    }
    if (has_more_chunks(settling)) {
        return true;
    }
    settling->guess = 0;
    if (settling->error != 0 || settling->verb == TXN_FORGET || settling->verb == TXN_CANCEL ||
        (settling->verb == TXN_FINISH && !settling->txn.decided)) {
        return false;
    }
    if (settling->txn.decided && txn_part_key(&settling->keys, &settling->key)) {
        return true;
    }
    struct bytes all = buf_view(&settling->txn.keys);
    bool own = txn_part_key(&all, &settling->key);
    bool committed = settling->version == TXN_COMMITTED && !MUTANT(committed_txn_aborted);
    settling->verb = settling->txn.decided ? TXN_FORGET : committed ? TXN_FINISH : TXN_CANCEL;
    return own;
}

static struct leased *leased_slot(struct txn_settler *settler, struct txn_id id)
{
    return &settler->leased[id.part[0] % LEASED_MAX];
}

static struct settling *place_for(struct txn_settler *settler, const struct kv_due_txn *txn)
{
    struct settling *free_place = NULL;
    for (uint32_t i = 0; i < SETTLING_MAX; i++) {
        struct settling *settling = &settler->settlings[i];
        if (!settling->busy) {
            free_place = settling;
        } else if (settling->txn.shard == txn->shard && txn_id_equal(settling->txn.id, txn->id)) {
            return NULL; /* under way */
        }
    }
    return free_place;
}

static bool has_place(const struct txn_settler *settler)
{
    bool free_place = false;
    for (uint32_t i = 0; i < SETTLING_MAX; i++) {
        free_place = free_place || !settler->settlings[i].busy;
    }
    return free_place;
}

static void go_on(struct txn_settler *settler, const struct config *config, uint64_t now_ns)
{
    settler->chunk_waits = false;
    for (uint32_t i = 0; i < SETTLING_MAX; i++) {
        struct settling *settling = &settler->settlings[i];
        pthread_mutex_lock(&settler->mutex);
        bool waits = settling->waits;
        pthread_mutex_unlock(&settler->mutex);
        if (!settling->busy || waits) {
            continue;
        }
        if (has_more_chunks(settling)) {
            if (now_ns < settler->next_chunk_ns) {
                settler->chunk_waits = true;
                continue;
            }
            settler->next_chunk_ns = now_ns + CHUNK_NS;
        }
        if (settling->error == ERR_UNAVAILABLE || settling->error == ERR_TIMEOUT ||
            settling->error == ERR_NOT_LEADER || settling->error == ERR_NO_QUORUM) {
            settling->group->rests_until_ns = now_ns + REST_NS;
        }
        bool leased =
            settling->error == 0 && settling->verb == TXN_ASK && settling->version == TXN_LEASED;
        if (leased && settling->txn.ends_lease && !settling->ends_lease) {
            settling->ends_lease = true;
            ask(settling, config, now_ns);
        } else if (leased) {
            *leased_slot(settler, settling->txn.id) =
                (struct leased){settling->txn.id, now_ns + LEASED_NS};
            leave(settling);
        } else if (settling->error == ERR_BUSY) {
            leave(settling); /* not logged, because it recurs at every poll */
        } else if (advance(settling, config)) {
            ask(settling, config, now_ns);
        } else {
            log_event(LOG_INFO, "txn.settled", "shard=%u verb=%d error=%s",
                      (unsigned)settling->txn.shard, (int)settling->verb,
                      err_name(settling->error));
            leave(settling);
        }
        if (!settling->busy && settler->more) {
            settler->next_poll_ns = now_ns; /* the next one */
        }
    }
}

/* Begins with those that are due, as far as there are places. True: all of `due` had their turn, and there are more. */
static bool begin_due(struct txn_settler *settler, struct kv_due_txns *due,
                      const struct config *config, uint64_t now_ns)
{
    uint32_t turns = 0;
    while (turns < due->count && has_place(settler)) {
        struct settling *settling = place_for(settler, &due->txns[turns]);
        const struct leased *leased = leased_slot(settler, due->txns[turns].id);
        if (settling != NULL &&
            (leased->until_ns <= now_ns || !txn_id_equal(leased->id, due->txns[turns].id))) {
            begin(settling, &due->txns[turns]);
            ask(settling, config, now_ns);
        }
        turns++;
    }
    bool full = due->count == KV_DUE_TXNS_MAX;
    settler->more = full || turns < due->count;
    due->passed = settler->more ? due->passed + turns : 0;
    return full && turns == due->count;
}

static uint64_t poll_due(struct txn_settler *settler, struct kv_machine *machine,
                         const struct config *config, uint64_t log_time_ms, uint64_t now_ns)
{
    if (now_ns < settler->next_poll_ns) {
        return settler->next_poll_ns;
    }
    struct kv_due_txns *due = mem_calloc(1, sizeof(*due));
    due->passed = settler->passed;
    bool any = true;
    bool on = true;
    for (uint32_t i = 0; i < ROUNDS_MAX && any && on; i++) {
        any = kv_machine_txns_due(machine, log_time_ms, due);
        on = begin_due(settler, due, config, now_ns);
        kv_due_txns_clear(due);
    }
    settler->passed = due->passed;
    free(due);
    settler->next_poll_ns = any ? now_ns + POLL_NS : 0;
    return any ? settler->next_poll_ns : UINT64_MAX;
}

uint64_t txn_settler_tick(struct txn_settler *settler, struct kv_machine *machine,
                          const struct config *config, uint64_t log_time_ms, uint64_t now_ns)
{
    if (settler->group_id == 0) {
        struct kv_table *table = kv_machine_table(machine);
        settler->group_id = table->group_id;
        kv_table_unref(table);
    }
    go_on(settler, config, now_ns);
    uint64_t poll_ns = poll_due(settler, machine, config, log_time_ms, now_ns);
    return settler->chunk_waits && settler->next_chunk_ns < poll_ns ? settler->next_chunk_ns
                                                                    : poll_ns;
}
