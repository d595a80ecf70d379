/* Lets one gateway at a time write the keys on which gateways keep conflicting.
 *
 * A *hot set* is a user's contended keys that its commands use together. Turns that write them wait
 * until the controller leader sends a *grant* for the set, and then run in batches by class. Grants are
 * advisory: without them, transactions are still correct, and claims prevent starvation.
 *
 * With the grant, a gateway passes on a *note* of the heads that were last written, which saves the
 * next one a read: { u64 layout_hash, sized head }, newest first.
 *
 *   IDLE --ask--> ASKED --take_grant--> GRANTED --hot_sets_end_pass--> RUNNING
 *     ^             ^                                                     |
 *     '-------------'--------------------- hand_over ---------------------'
 *
 * A slow batch may be waiting for a group that is down, so the timer hands its grant over early. After
 * an error or a long wait, the set is DISABLED, and delays no turn. The timer destroys a set that
 * stays IDLE or DISABLED.
 *
 * Reads and plain SETs need no grant. A transaction that needs only the note's heads compares
 * their values instead of their versions. If one of its clients watches a key, it reads them
 * all. The controller stores and logs none of this. A key stops being hot when most grants
 * arrive without a wait, or after LINGER_MS without a change. */
#include "gateway/redis/dispatch/internal.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/metrics.h"
#include "client/controller/leader_stream.h"
#include "gateway/redis/storage/layout.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <event2/event.h>
#include <stdatomic.h>

enum {
    SETS_MAX = 128, /* each has a stream, and a connection carries 512 */
    CONFLICTS_BEFORE_HOT = 2,
    HOLD_MS_MAX = 200,
    WAIT_MS_MAX = 1500,
    LINGER_MS = 2000, /* of an unused set, and of a key that this gateway does not change */
    /* A grant that had to wait adds one to the heat, and any other subtracts one. */
    HEAT_INITIAL = 8,
    HEAT_MAX = 32,
};
static_assert((int)HOLD_MS_MAX < GRANT_LEASE_MS, "a live gateway releases in time");
static_assert((int)WAIT_MS_MAX > GRANT_LEASE_MS, "the next request revokes a frozen one's grant");

METRIC(redis_grant_count, COUNTER, "turns that the gateway was granted on contended keys")

enum set_state { SET_IDLE, SET_ASKED, SET_GRANTED, SET_RUNNING, SET_DISABLED };

struct hot_key {
    struct hot_set *set; /* NULL: the slot is free */
    uint64_t hash;       /* as in struct turn_key */
    uint64_t name;       /* layout_hash, which is the same on all gateways */
    uint64_t changed_ms;
};

struct hot_set {
    struct store *store; /* a reference */
    struct charge slot;
    uint64_t number; /* lower for older sets */
    enum set_state state;
    struct event *timer;
    struct hot_key keys[GRANT_NAMES_MAX];
    int heat;
    struct buf note;
    bool waited;         /* for the last grant */
    bool has_conflicted; /* under that grant, so the note is unreliable */
    struct hot_set *next_granted;
    struct batch *newest; /* while it is GRANTED, or NULL */
    size_t batch_count;
    uint64_t pass;        /* that opened the batches of the last grant */
    size_t running_count; /* of those batches */

    struct rpc_stream *stream; /* or NULL; its thread uses the following */
    _Atomic(struct blob *) response;
    struct loop_task granted;
    struct loop_task closed;
};

static struct budget slots = BUDGET_INITIALIZER(SETS_MAX);
static struct hash_table hot_keys;
static struct hot_set *granted_sets;

/* ---- keys ---- */

static bool has_hash(const void *item, const void *hash)
{
    return ((const struct hot_key *)item)->hash == *(const uint64_t *)hash;
}

static struct hot_key *find_key(const struct store *store, uint64_t hash)
{
    struct hot_key *key = hash_table_find(&hot_keys, hash, has_hash, &hash);
    return key != NULL && key->set->store == store ? key : NULL;
}

/* False: the set is full. */
static bool add_key(struct hot_set *set, uint64_t name)
{
    for (struct hot_key *key = set->keys; key < set->keys + GRANT_NAMES_MAX; key++) {
        if (key->set == NULL) {
            *key = (struct hot_key){set, scheduler_key_hash(set->store, name), name,
                                    loop_monotonic_ms()};
            hash_table_add(&hot_keys, key->hash, key);
            return true;
        }
    }
    return false;
}

static void remove_key(struct hot_key *key)
{
    hash_table_remove(&hot_keys, key->hash, key);
    key->set = NULL;
}

/* Removes the keys that have cooled down, and returns a request for the others. */
static struct msg_grant_request prune_keys(struct hot_set *set)
{
    struct msg_grant_request request = {0};
    uint64_t now_ms = loop_monotonic_ms();
    for (struct hot_key *key = set->keys; key < set->keys + GRANT_NAMES_MAX; key++) {
        if (key->set != NULL && (set->heat <= 0 || now_ms - key->changed_ms > LINGER_MS)) {
            remove_key(key);
        } else if (key->set != NULL) {
            request.names[request.name_count++] = key->name;
        }
    }
    return request;
}

/* Moves the turn's hot keys into the oldest of their sets, and returns that set or NULL. */
static struct hot_set *unite_keys(const struct session_state *state)
{
    struct hot_set *set = NULL;
    for (size_t i = 0; i < state->keys.count; i++) {
        const struct hot_key *key = find_key(state->session.store, state->keys.items[i].hash);
        set = key != NULL && (set == NULL || key->set->number < set->number) ? key->set : set;
    }
    for (size_t i = 0; set != NULL && i < state->keys.count; i++) {
        struct hot_key *key = find_key(set->store, state->keys.items[i].hash);
        if (key != NULL && key->set != set && add_key(set, key->name)) {
            remove_key(key);
        }
    }
    return set;
}

/* ---- notes ---- */

bool hot_set_guess(const void *set, uint64_t hash, struct bytes *head)
{
    struct reader reader = reader_of(buf_view(&((const struct hot_set *)set)->note));
    for (size_t i = 0; i < GRANT_NAMES_MAX && reader_left(&reader) > 0; i++) {
        uint64_t name = get_u64(&reader);
        *head = get_sized(&reader, GRANT_NOTE_BYTES_MAX);
        if (name == hash) {
            return !reader.failed;
        }
    }
    return false;
}

static void put_if_fits(struct buf *note, uint64_t name, struct bytes head)
{
    if (note->size + 2 * sizeof(name) + head.size <= GRANT_NOTE_BYTES_MAX) {
        put_u64(note, name);
        put_sized(note, head);
    }
}

static void update_note(struct hot_set *set, uint64_t name, struct bytes head)
{
    struct buf note = {0};
    put_if_fits(&note, name, head);
    struct reader reader = reader_of(buf_view(&set->note));
    for (size_t i = 1; i < GRANT_NAMES_MAX && reader_left(&reader) > 0; i++) {
        uint64_t other = get_u64(&reader);
        struct bytes other_head = get_sized(&reader, GRANT_NOTE_BYTES_MAX);
        if (other != name && !reader.failed) {
            put_if_fits(&note, other, other_head);
        }
    }
    buf_deinit(&set->note);
    set->note = note;
}

/* ---- grants ---- */

static void enter(struct hot_set *set, enum set_state state, uint64_t timeout_ms)
{
    struct timeval delay = loop_timeval(timeout_ms);
    set->state = state;
    evtimer_add(set->timer, &delay);
}

static void disable(struct hot_set *set)
{
    if (set->stream != NULL) {
        rpc_stream_cancel(set->stream);
    }
    enter(set, SET_DISABLED, LINGER_MS);
    scheduler_review();
}

/* Any thread. */
static bool on_message(void *context, struct rpc_stream *stream, struct bytes message,
                       struct blob *owner)
{
    (void)owner;
    struct hot_set *set = context;
    blob_unref(atomic_exchange(&set->response, blob_copy(message)));
    rpc_stream_rest(stream);
    loop_post(&set->granted);
    return true;
}

/* Any thread. */
static void on_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)stream;
    (void)error;
    (void)text;
    loop_post(&((struct hot_set *)context)->closed);
}

static void drop_stream(void *context)
{
    struct hot_set *set = context;
    rpc_stream_unref(set->stream);
    set->stream = NULL;
    disable(set);
}

/* Every request releases the previous grant. One without names does nothing else. */
static void ask(struct hot_set *set, struct msg_grant_request request)
{
    static const struct rpc_stream_events events = {.message = on_message, .closed = on_closed};
    if (set->stream == NULL) {
        set->stream = client_open_leader_stream(store_client(set->store), METHOD_CONTROLLER_GRANTS,
                                                &events, set);
    }
    struct buf message = {0};
    msg_grant_request_encode(&request, &message);
    if (set->stream == NULL || rpc_stream_send(set->stream, &message) != 0) {
        disable(set);
    } else if (request.name_count > 0) {
        enter(set, SET_ASKED, WAIT_MS_MAX);
    } else {
        enter(set, SET_IDLE, LINGER_MS);
        scheduler_review();
    }
    buf_deinit(&message);
}

static void take_grant(void *context)
{
    struct hot_set *set = context;
    struct blob *message = atomic_exchange(&set->response, NULL);
    struct msg_grant_response response;
    if (set->state == SET_ASKED && message != NULL &&
        msg_grant_response_decode(blob_view(message), &response) == 0) {
        set->waited = response.waited;
        set->has_conflicted = false;
        set->running_count = 0;
        buf_clear(&set->note);
        buf_append_bytes(&set->note, response.note);
        metric_add(&redis_grant_count, 1);
        set->heat += set->waited ? set->heat < HEAT_MAX : -1;
        set->next_granted = granted_sets;
        granted_sets = set;
        enter(set, SET_GRANTED, HOLD_MS_MAX);
        scheduler_review();
    }
    blob_unref(message);
}

/* While other gateways take their turns, this one's clients usually send more commands. Asking for
 * the next grant at once then saves a message. */
static void hand_over(struct hot_set *set, bool was_used)
{
    struct msg_grant_request request = prune_keys(set);
    request.name_count = was_used && set->waited ? request.name_count : 0;
    request.note = set->has_conflicted ? BYTES_EMPTY : buf_view(&set->note);
    ask(set, request);
}

static void on_timer(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    (void)events;
    struct hot_set *set = context;
    if (set->state == SET_RUNNING) {
        buf_clear(&set->note);
        hand_over(set, true);
        return;
    }
    if (set->state == SET_IDLE || set->state == SET_DISABLED) {
        set->heat = 0;
        (void)prune_keys(set);
    }
    if (set->stream != NULL || set->batch_count > 0) {
        disable(set);
        return;
    }
    ASSERT(set->heat == 0);
    buf_deinit(&set->note);
    event_free(set->timer);
    charge_release(&set->slot);
    store_unref(set->store);
    free(set);
}

/* NULL: the user has too many. */
static struct hot_set *create_set(struct store *store)
{
    static uint64_t last_number;
    struct charge slot = {.budget = &slots, .account = store_account(store)};
    if (!charge_set(&slot, 1)) {
        return NULL;
    }
    struct hot_set *set = mem_alloc(sizeof(*set));
    *set = (struct hot_set){.store = store_ref(store),
                            .slot = slot,
                            .number = ++last_number,
                            .timer = evtimer_new(loop_base(), on_timer, set),
                            .heat = HEAT_INITIAL,
                            .granted = {.run = take_grant, .context = set},
                            .closed = {.run = drop_stream, .context = set}};
    enter(set, SET_IDLE, LINGER_MS);
    return set;
}

/* ---- batches ---- */

bool hot_sets_admit(const struct session_state *state, struct hot_set **granted)
{
    bool may_conflict = hash_table_count(&hot_keys) > 0 && !state->turn.blind;
    struct hot_set *set = may_conflict ? unite_keys(state) : NULL;
    if (set != NULL && set->state == SET_IDLE) {
        ask(set, prune_keys(set));
    }
    *granted = set != NULL && set->state == SET_GRANTED ? set : NULL;
    return set == NULL || (set->state != SET_ASKED && set->state != SET_RUNNING);
}

struct batch *hot_set_batch(const struct hot_set *set)
{
    return set->newest;
}

void hot_set_add_batch(struct hot_set *set, struct batch *batch)
{
    ASSERT(set->state == SET_GRANTED);
    if (batch->hot_set == NULL) {
        batch->hot_set = set;
        set->newest = batch;
        set->pass = batch->pass;
        set->batch_count++;
        set->running_count++;
    }
}

void hot_sets_end_pass(void)
{
    for (; granted_sets != NULL; granted_sets = granted_sets->next_granted) {
        struct hot_set *set = granted_sets;
        set->newest = NULL;
        if (set->state == SET_GRANTED && set->running_count > 0) {
            set->state = SET_RUNNING;
        } else if (set->state == SET_GRANTED) {
            hand_over(set, false);
        }
    }
}

void hot_set_note_change(struct hot_set *set, const struct object *object)
{
    uint64_t name = layout_hash(object->db, object->key);
    struct hot_key *key = find_key(set->store, scheduler_key_hash(set->store, name));
    if (key != NULL) {
        key->changed_ms = loop_monotonic_ms();
    }
    if (key != NULL || hot_set_guess(set, name, &(struct bytes){0})) {
        update_note(set, name, object_committed_head(object));
    }
}

static void mark_hot(const struct batch *batch, uint64_t name)
{
    if (find_key(batch->store, scheduler_key_hash(batch->store, name)) == NULL) {
        struct hot_set *set = batch->hot_set != NULL ? batch->hot_set : create_set(batch->store);
        if (set != NULL) {
            (void)add_key(set, name);
        }
    }
}

void hot_sets_end_batch(const struct batch *batch, const struct tx_result *result)
{
    struct hot_set *set = batch->hot_set;
    if (batch->writes && result->conflict_count >= (set != NULL ? 1 : CONFLICTS_BEFORE_HOT)) {
        mark_hot(batch, result->conflict_hash);
    }
    if (set == NULL) {
        return;
    }
    set->has_conflicted |= result->conflict_count > 0 || result->outcome != SKV_DONE;
    set->batch_count--;
    if (set->state == SET_RUNNING && batch->pass == set->pass && --set->running_count == 0) {
        hand_over(set, true);
    }
}
