/* What clients asked for and do not take. A client that asks and never reads costs its question, and
 * the server the answer; over many streams, calls and connections that is without bound. So a
 * server counts the bytes of its answers from the moment they are given until the core has sent
 * them.
 *
 * Room. Whoever has made a large answer asks for room before he gives it. There is none when the
 * answers of all together are `answer_bytes_max`, or when this client has its share waiting: then
 * the answer is let go of, and made anew when others have been read. What is kept meanwhile is the
 * question, so a client that reads slowly is served slowly. Clients that have read nothing yet may
 * fill half of the bound together; the other half is for those who read, so that they go on while
 * others sleep. A *light* account, one that holds little of what is still free, may exceed the bound,
 * so it does not wait for another account's clients. The cluster's replies are not counted.
 *
 *   asked --room--> given --read--> gone
 *     |                 |--nothing read for unread_ns_max--> cancelled, with a line in the log
 *     '--none--> waits --room is kept--> made anew, asked
 *
 * This file has the room; patience.c has who is ended, and when.
 *
 * Locks: the server's guards everything here. `again` is called without any. */
#include "base/metrics.h"
#include "base/min_max.h"
#include "base/rpc/rpc_internal.h"
#include <string.h>

METRIC(rpc_answers_waited_count, COUNTER, "large responses deferred for lack of buffer memory")

enum {
    READS_LOOKS = 3, /* who has read within so many looks, reads */
    BUSY_LOOKS = 30, /* whose answers were given up unread gets no other large one for so long */
    SHARES = 16,     /* a client may have this part of the bound waiting, or one answer */
    LIGHT_DIVISOR = 4,
    SLEEPER = 0,
    READER = 1,
};

struct rpc__wait {
    struct rpc__link link;
    struct rpc__reader *reader; /* a reference */
    struct rpc_stream *stream;  /* a reference, or NULL: a call's */
    struct charge slot;         /* in the server's `deferred` */
    uint64_t deadline_ns;
    uint64_t bytes;
    void (*again)(void *context);
    void *context;
};

/* ---- counting ---- */

void rpc__answers_subtract(struct rpc_server *server, uint64_t bytes)
{
    uint64_t before = atomic_fetch_sub_explicit(&server->answer_bytes, bytes, memory_order_relaxed);
    ASSERT_CMP(before, >=, bytes);
}

uint64_t rpc__answers_max(const struct rpc_server *server)
{
    return min_of(server->options.answer_bytes_max, budget_limit(budget_client_memory()) / 3 * 2);
}

static uint64_t total_bytes(const struct rpc_server *server)
{
    return atomic_load_explicit(&server->answer_bytes, memory_order_relaxed) + server->kept_bytes;
}

static bool is_light(struct rpc_server *server, uint64_t account, uint64_t bytes)
{
    uint64_t ceiling = rpc__answers_max(server) / 2 * 3;
    uint64_t free_bytes = ceiling - min_of(ceiling, total_bytes(server));
    uint64_t held = budget_held(&server->unread, account);
    return held == 0 ? bytes <= free_bytes : held + bytes <= free_bytes / LIGHT_DIVISOR;
}

/* One reply at a time is always allowed: the requests that wait for it may fill the budget. */
static bool has_memory(struct rpc_server *server, uint64_t account, uint64_t bytes)
{
    bytes += rpc__copy_bytes(server, bytes);
    return bytes <= budget_available(budget_client_memory(), account) ||
           budget_held(&server->unread, account) == 0;
}

bool rpc__answers_are_many(struct rpc_server *server, uint64_t account, uint64_t bytes)
{
    return !has_memory(server, account, bytes) ||
           (server->answer_bytes >= rpc__answers_max(server) && !is_light(server, account, bytes));
}

/* ---- connections ---- */

static struct rpc__link *bucket_of(struct rpc_server *server, const char *peer)
{
    uint32_t hash = 2166136261u;
    for (const char *at = peer; *at != '\0'; at++) {
        hash = (hash ^ (uint8_t)*at) * 16777619u;
    }
    return &server->readers[hash % RPC_READER_BUCKETS];
}

struct rpc__reader *rpc__reader_find_locked(struct rpc_server *server, const char *peer,
                                            uint64_t account)
{
    struct rpc__link *bucket = bucket_of(server, peer);
    for (struct rpc__link *link = bucket->next; link != bucket; link = link->next) {
        struct rpc__reader *reader = RPC_CONTAINER_OF(link, struct rpc__reader, link);
        if (reader->kept.account == account && strcmp(reader->peer, peer) == 0) {
            return reader;
        }
    }
    return NULL;
}

static struct rpc__reader *reader_ref_locked(struct rpc_server *server, const char *peer,
                                             uint64_t account)
{
    struct rpc__reader *reader = rpc__reader_find_locked(server, peer, account);
    if (reader == NULL) {
        reader = mem_calloc(1, sizeof(*reader));
        reader->kept = (struct charge){.budget = &server->unread, .account = account};
        reader->copy = (struct charge){.budget = budget_client_memory(), .account = account};
        reader->peer = mem_strdup(peer);
        rpc__list_add(bucket_of(server, peer), &reader->link);
    }
    reader->refs++;
    reader->asked_look = server->look;
    return reader;
}

bool rpc__reader_reads(const struct rpc_server *server, const struct rpc__reader *reader)
{
    return reader->has_read && server->look - reader->read_look <= READS_LOOKS;
}

static void has_read_locked(struct rpc_server *server, struct rpc__reader *reader)
{
    reader->has_read = true;
    reader->read_look = server->look;
}

/* ---- room ---- */

static bool share_allows_locked(struct rpc_server *server, const struct rpc__reader *reader,
                                const struct rpc_stream *stream, uint64_t bytes)
{
    uint64_t mine = reader->reply_bytes + reader->kept.amount +
                    (stream != NULL ? rpc_stream_queued_bytes(stream) : 0);
    return (mine == 0 || mine + bytes <= rpc__answers_max(server) / SHARES) &&
           has_memory(server, reader->kept.account, server->kept_bytes + bytes);
}

static bool fits_locked(const struct rpc_server *server, int kind, uint64_t bytes)
{
    uint64_t total = total_bytes(server);
    uint64_t max = rpc__answers_max(server);
    return total == 0 || total + bytes <= (kind == READER ? max : max / 2);
}

static int kind_of(const struct rpc_server *server, const struct rpc__reader *reader)
{
    return rpc__reader_reads(server, reader) ? READER : SLEEPER;
}

static bool is_given_up(const struct rpc_server *server, const struct rpc__reader *reader)
{
    return reader->was_ended && server->look - reader->ended_look <= BUSY_LOOKS;
}

/* What was kept for one answer of this client, which has been made by now. They are not told apart:
 * each gives back an equal part. */
static uint64_t kept_take_locked(struct rpc_server *server, struct rpc__reader *reader)
{
    if (reader->kept_count == 0) {
        return 0;
    }
    uint64_t bytes = reader->kept.amount / reader->kept_count;
    reader->kept_count--;
    charge_force(&reader->kept, reader->kept.amount - bytes);
    server->kept_bytes -= bytes;
    return bytes;
}

/* It turned out to be small, or was not asked for any more. */
static void kept_give_back(struct rpc_server *server, const char *peer, uint64_t account)
{
    pthread_mutex_lock(&server->lock);
    struct rpc__reader *reader = rpc__reader_find_locked(server, peer, account);
    uint64_t bytes = reader == NULL ? 0 : kept_take_locked(server, reader);
    pthread_mutex_unlock(&server->lock);
    if (bytes > 0) {
        rpc__room_wake_soon(server); /* not on the caller's own stack */
    }
}

static enum rpc_room ask_locked(struct rpc_server *server, struct rpc__wait *asked)
{
    struct rpc__reader *reader = asked->reader;
    int kind = kind_of(server, reader);
    if (atomic_load(&server->stopping)) {
        return RPC_ROOM_NOW; /* the end is near, and everything has to be answered before */
    }
    if (is_given_up(server, reader)) {
        return RPC_ROOM_NONE;
    }
    if (kept_take_locked(server, reader) >= asked->bytes) {
        return RPC_ROOM_NOW;
    }
    if (share_allows_locked(server, reader, asked->stream, asked->bytes) &&
        ((!server->is_tight[kind] && fits_locked(server, kind, asked->bytes)) ||
         is_light(server, asked->slot.account, asked->bytes))) {
        return RPC_ROOM_NOW;
    }
    return charge_set(&asked->slot, 1) ? RPC_ROOM_LATER : RPC_ROOM_NONE;
}

static enum rpc_room ask(struct rpc_server *server, const char *peer, struct rpc__wait *asked)
{
    uint64_t account = asked->slot.account;
    if (asked->bytes < RPC_REPLY_BYTES_MIN || account == ACCOUNT_CLUSTER) {
        if (server->kept_bytes > 0) {
            kept_give_back(server, peer, account);
        }
        return RPC_ROOM_NOW;
    }
    pthread_mutex_lock(&server->lock);
    asked->reader = reader_ref_locked(server, peer, account);
    enum rpc_room room = ask_locked(server, asked);
    if (room == RPC_ROOM_LATER) {
        struct rpc__wait *wait = mem_alloc(sizeof(*wait));
        *wait = *asked;
        if (wait->stream != NULL) {
            rpc_stream_ref(wait->stream);
        }
        rpc__list_add(&server->waits, &wait->link);
        server->wait_count++;
        server->live++; /* it does not end before `again` was called */
        metric_add(&rpc_answers_waited_count, 1);
    } else {
        asked->reader->refs--; /* it is forgotten by a later look */
    }
    rpc__look_soon(server);
    pthread_mutex_unlock(&server->lock);
    return room;
}

enum rpc_room rpc_stream_room(struct rpc_stream *stream, size_t bytes, void (*again)(void *context),
                              void *context)
{
    ASSERT(stream->server != NULL);
    struct rpc__wait asked = {
        .stream = stream,
        .slot = {.budget = &stream->server->deferred, .account = stream->account},
        .deadline_ns = UINT64_MAX,
        .bytes = bytes,
        .again = again,
        .context = context};
    return ask(stream->server, stream->peer, &asked);
}

enum rpc_room rpc__call_room(struct rpc_server *server, struct rpc_call *call, size_t bytes,
                             void (*again)(void *context), void *context)
{
    struct rpc__wait asked = {
        .slot = {.budget = &server->deferred, .account = rpc_call_account(call)},
        .deadline_ns = rpc_call_deadline_ns(call),
        .bytes = bytes,
        .again = again,
        .context = context};
    return ask(server, rpc_call_peer(call), &asked);
}

/* True: it is its turn, or nobody waits for it any more. Whoever comes first of those who may have
 * more, and does not fit, is waited for: else small ones would pass large ones for ever. */
static bool turn_locked(struct rpc_server *server, struct rpc__wait *wait, uint64_t now_ns,
                        bool is_tight[2])
{
    int kind = kind_of(server, wait->reader);
    bool is_over = atomic_load(&server->stopping) || is_given_up(server, wait->reader) ||
                   wait->deadline_ns <= now_ns ||
                   (wait->stream != NULL && atomic_load(&wait->stream->over));
    if (is_over) {
        return true;
    }
    if (wait->reader->blocked_pass == server->pass) {
        return false;
    }
    if (!share_allows_locked(server, wait->reader, wait->stream, wait->bytes)) {
        /* A stream's own queue does not block the other streams of its connection. */
        if (wait->stream == NULL || rpc_stream_queued_bytes(wait->stream) == 0) {
            wait->reader->blocked_pass = server->pass;
        }
        return false;
    }
    if ((is_tight[kind] || !fits_locked(server, kind, wait->bytes)) &&
        !is_light(server, wait->slot.account, wait->bytes)) {
        wait->reader->blocked_pass = server->pass;
        is_tight[kind] = true;
        is_tight[SLEEPER] = true;
        return false;
    }
    wait->reader->kept_count++;
    charge_force(&wait->reader->kept, wait->reader->kept.amount + wait->bytes);
    server->kept_bytes += wait->bytes;
    return true;
}

void rpc__room_wake(void *context)
{
    struct rpc_server *server = context;
    struct rpc__link turns;
    rpc__list_init(&turns);
    uint64_t now_ns = clock_now_ns(clock_system());
    bool is_tight[2] = {false, false};
    pthread_mutex_lock(&server->lock);
    server->pass++;
    struct rpc__link *link = server->waits.next;
    while (link != &server->waits) {
        struct rpc__wait *wait = RPC_CONTAINER_OF(link, struct rpc__wait, link);
        link = link->next;
        if (turn_locked(server, wait, now_ns, is_tight)) {
            rpc__list_remove(&wait->link);
            rpc__list_add(&turns, &wait->link);
            server->wait_count--;
            charge_release(&wait->slot);
            wait->reader->refs--;
        }
    }
    memcpy(server->is_tight, is_tight, sizeof(is_tight));
    pthread_mutex_unlock(&server->lock);
    while (turns.next != &turns) {
        struct rpc__wait *wait = RPC_CONTAINER_OF(turns.next, struct rpc__wait, link);
        rpc__list_remove(&wait->link);
        wait->again(wait->context);
        rpc_stream_unref(wait->stream);
        free(wait);
        rpc__server_release(server); /* whoever called holds it too, or its end waits for him */
    }
}

void rpc__room_wake_soon(struct rpc_server *server)
{
    rpc_timer_set(server->wake_timer, clock_now_ns(clock_system()));
}

void rpc__room_changed(struct rpc_server *server)
{
    if (atomic_load_explicit(&server->wait_count, memory_order_relaxed) > 0) {
        rpc__room_wake(server);
    }
}

/* ---- answers on their way ---- */

void rpc__stream_was_read(struct rpc_stream *stream, uint64_t bytes)
{
    struct rpc_server *server = stream->server;
    atomic_store_explicit(&stream->moved, true, memory_order_relaxed);
    if (bytes >= RPC_REPLY_BYTES_MIN) {
        pthread_mutex_lock(&server->lock);
        struct rpc__reader *reader = rpc__reader_find_locked(server, stream->peer, stream->account);
        if (reader != NULL) {
            has_read_locked(server, reader);
        }
        pthread_mutex_unlock(&server->lock);
    }
}

void rpc__reply_link(struct rpc_server *server, struct rpc__reply *reply, grpc_call *call,
                     const char *peer, uint64_t bytes)
{
    reply->call = call;
    reply->bytes = bytes;
    reply->unread.budget = &server->unread;
    charge_force(&reply->unread, bytes);
    pthread_mutex_lock(&server->lock);
    reply->given_ns = clock_now_ns(clock_system());
    reply->reader = reader_ref_locked(server, peer, reply->unread.account);
    reply->reader->reply_bytes += bytes;
    struct charge *copy = &reply->reader->copy;
    charge_overdraw(copy, max_of(copy->amount, rpc__copy_bytes(server, bytes)));
    rpc__list_add(&server->replies, &reply->link);
    rpc__look_soon(server);
    pthread_mutex_unlock(&server->lock);
    if (reply->unread.account != ACCOUNT_CLUSTER &&
        rpc__answers_add(server, reply->unread.account, bytes)) {
        rpc__answers_relieve(server);
    }
}

void rpc__reply_unlink(struct rpc_server *server, struct rpc__reply *reply, bool was_read)
{
    if (reply->bytes == 0) {
        return;
    }
    pthread_mutex_lock(&server->lock);
    rpc__list_remove(&reply->link);
    if (was_read) {
        has_read_locked(server, reply->reader);
    }
    reply->reader->reply_bytes -= reply->bytes;
    struct charge *copy = &reply->reader->copy;
    charge_force(copy, min_of(copy->amount, reply->reader->reply_bytes));
    reply->reader->refs--;
    pthread_mutex_unlock(&server->lock);
    charge_release(&reply->unread);
    if (reply->unread.account != ACCOUNT_CLUSTER) {
        rpc__answers_subtract(server, reply->bytes);
    }
    reply->bytes = 0;
    rpc__room_changed(server);
}
