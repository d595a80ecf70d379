/* Who is ended because they do not read (answers.c has what comes before that).
 *
 * While answers are on their way a look is taken every second. Of a stream or call whose client has
 * taken nothing for `unread_ns_max` the rest is given up; a client that reads other answers on the
 * same connection has five times as long, as it may be slow. Each gets a line in the log.
 *
 * Answers that were given without asking for room have a bound as well, once there is half as much
 * again as `answer_bytes_max`: then the heaviest account loses its longest queue or oldest reply.
 * It also does when its replies overdraw the client budget by a quarter.
 *
 * Locks: the server's guards everything; a stream is cancelled without it. What was chosen is freed
 * by its queue thread, and not counted any more meanwhile. */
#include "base/log.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "base/rpc/rpc_internal.h"
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

METRIC(rpc_answers_ended_count, COUNTER,
       "streams and calls cancelled because the client did not read the responses")

enum {
    LOOK_MS = 1000,
    READERS_PATIENCE = 5,
    GIVE_BACK_LOOKS = 3,
    FORGET_LOOKS = 30, /* a connection without answers is remembered for so many */
    ENDED_A_LOOK = 64, /* the others a second later */
    PEER_BYTES = 80,
    OVERDRAFT_DIVISOR = 4,
    ONE_REPLY_BYTES = RPC_MESSAGE_BYTES_MAX + RPC_STREAM_BYTES_FREE,
};

struct ended {
    struct rpc_stream *stream; /* a reference; NULL: a call, which is cancelled already */
    char peer[PEER_BYTES];
    uint64_t bytes;
    uint64_t still_ns;
};

/* `freed_bytes` of the account's replies are cancelled already. One reply is always allowed. */
static bool is_overdrawn(struct rpc_server *server, uint64_t account, uint64_t freed_bytes)
{
    struct budget *memory = budget_client_memory();
    return budget_held(&server->unread, account) > freed_bytes + ONE_REPLY_BYTES &&
           budget_overdraft(memory, account) > budget_limit(memory) / OVERDRAFT_DIVISOR +
                                                   freed_bytes +
                                                   rpc__copy_bytes(server, freed_bytes);
}

bool rpc__answers_add(struct rpc_server *server, uint64_t account, uint64_t bytes)
{
    uint64_t max = rpc__answers_max(server);
    uint64_t before = atomic_fetch_add_explicit(&server->answer_bytes, bytes, memory_order_seq_cst);
    return before + bytes > max + max / 2 ||
           (before + bytes > ONE_REPLY_BYTES && is_overdrawn(server, account, 0));
}

/* ---- choosing ---- */

/* What it has asked for besides will not be read either. */
static void note_ended_locked(struct rpc_server *server, struct rpc__reader *reader)
{
    if (reader != NULL) {
        reader->was_ended = true;
        reader->ended_look = server->look;
    }
}

static struct ended end_stream_locked(struct rpc_stream *stream, uint64_t still_ns)
{
    struct ended ended = {.stream = rpc_stream_ref(stream),
                          .bytes = rpc_stream_queued_bytes(stream),
                          .still_ns = still_ns};
    stream->evicted = true;
    note_ended_locked(stream->server,
                      rpc__reader_find_locked(stream->server, stream->peer, stream->account));
    snprintf(ended.peer, sizeof(ended.peer), "%s", stream->peer);
    return ended;
}

static struct ended end_reply_locked(struct rpc_server *server, struct rpc__reply *reply,
                                     uint64_t still_ns)
{
    struct ended ended = {.bytes = reply->bytes, .still_ns = still_ns};
    reply->evicted = true;
    note_ended_locked(server, reply->reader);
    snprintf(ended.peer, sizeof(ended.peer), "%s", reply->reader->peer);
    grpc_call_cancel(reply->call, NULL); /* linked: it is alive */
    return ended;
}

/* One line for what one client had on one connection. No lock is held. */
static void tell_and_cancel(struct ended *ended, size_t count, const char *why)
{
    for (size_t i = 0; i < count; i++) {
        if (i == 0 || strcmp(ended[i].peer, ended[i - 1].peer) != 0) {
            log_event(LOG_WARN, "rpc.client_ended",
                      "peer=%s why=\"%s\" nothing_read_for_s=%" PRIu64 " unread_bytes=%" PRIu64,
                      ended[i].peer, why, (uint64_t)(ended[i].still_ns / NS_PER_S), ended[i].bytes);
        }
        metric_add(&rpc_answers_ended_count, 1);
        if (ended[i].stream != NULL) {
            rpc_stream_cancel(ended[i].stream);
            rpc_stream_unref(ended[i].stream);
        }
    }
}

/* ---- too much ---- */

/* What is unread and not cancelled yet: in total, and of one account. */
struct backlog {
    uint64_t total_bytes;
    uint64_t account;
    uint64_t stream_bytes;
    uint64_t reply_bytes;
    struct rpc_stream *longest;
    struct rpc__reply *oldest;
};

static void sum_streams_locked(struct rpc_server *server, struct backlog *backlog)
{
    uint64_t longest_bytes = 0;
    for (struct rpc__link *link = server->streams.next; link != &server->streams;
         link = link->next) {
        struct rpc_stream *stream = RPC_CONTAINER_OF(link, struct rpc_stream, link);
        uint64_t bytes = stream->evicted ? 0 : atomic_load(&stream->held_bytes);
        backlog->total_bytes += bytes;
        if (stream->account == backlog->account) {
            backlog->stream_bytes += bytes;
            backlog->longest = bytes > longest_bytes ? stream : backlog->longest;
            longest_bytes = max_of(longest_bytes, bytes);
        }
    }
}

static void sum_replies_locked(struct rpc_server *server, struct backlog *backlog)
{
    for (struct rpc__link *link = server->replies.next; link != &server->replies;
         link = link->next) {
        struct rpc__reply *reply = RPC_CONTAINER_OF(link, struct rpc__reply, link);
        if (reply->evicted || reply->unread.account == ACCOUNT_CLUSTER) {
            continue;
        }
        backlog->total_bytes += reply->bytes;
        if (reply->unread.account == backlog->account) {
            backlog->reply_bytes += reply->bytes;
            backlog->oldest = backlog->oldest == NULL ? reply : backlog->oldest;
        }
    }
}

/* False: nothing was cancelled. */
static bool cancel_one(struct rpc_server *server)
{
    struct backlog backlog = {.account = budget_heaviest(&server->unread)};
    struct ended ended;
    size_t count = 0;
    uint64_t max = rpc__answers_max(server);
    pthread_mutex_lock(&server->lock);
    uint64_t now_ns = clock_now_ns(clock_system());
    sum_streams_locked(server, &backlog);
    sum_replies_locked(server, &backlog);
    uint64_t held = budget_held(&server->unread, backlog.account);
    uint64_t freed = held - min_of(held, backlog.stream_bytes + backlog.reply_bytes);
    if (backlog.total_bytes <= max + max / 2 && !is_overdrawn(server, backlog.account, freed)) {
        count = 0; /* earlier cancellations are enough */
    } else if (backlog.oldest != NULL && backlog.reply_bytes >= backlog.stream_bytes) {
        ended = end_reply_locked(server, backlog.oldest, now_ns - backlog.oldest->given_ns);
        count = 1;
    } else if (backlog.longest != NULL) {
        ended = end_stream_locked(backlog.longest, 0);
        count = 1;
    }
    pthread_mutex_unlock(&server->lock);
    tell_and_cancel(&ended, count, "unread responses exceed the memory limit");
    return count > 0;
}

void rpc__answers_relieve(struct rpc_server *server)
{
    while (cancel_one(server)) {
    }
}

/* ---- looks ---- */

void rpc__look_soon(struct rpc_server *server)
{
    if (!atomic_load(&server->looking) && !atomic_exchange(&server->looking, true)) {
        rpc_timer_set(server->look_timer, clock_now_ns(clock_system()) + LOOK_MS * NS_PER_MS);
    }
}

static bool is_over_locked(const struct rpc_server *server, const struct rpc__reader *reader,
                           uint64_t still_ns)
{
    bool reads = reader != NULL && rpc__reader_reads(server, reader);
    return still_ns >= server->options.unread_ns_max * (reads ? READERS_PATIENCE : 1);
}

/* True: something is on its way. */
static bool look_at_streams_locked(struct rpc_server *server, uint64_t now_ns, struct ended *ended,
                                   size_t *count)
{
    bool found = false;
    for (struct rpc__link *link = server->streams.next; link != &server->streams;
         link = link->next) {
        struct rpc_stream *stream = RPC_CONTAINER_OF(link, struct rpc_stream, link);
        bool moved = atomic_exchange_explicit(&stream->moved, false, memory_order_relaxed);
        bool is_empty = rpc_stream_queued_bytes(stream) == 0;
        found = found || !is_empty;
        if (moved || is_empty || stream->still_since_ns == 0) {
            stream->still_since_ns = now_ns;
        } else if (!stream->evicted && *count < ENDED_A_LOOK &&
                   now_ns - stream->still_since_ns >= server->options.unread_ns_max &&
                   is_over_locked(server,
                                  rpc__reader_find_locked(server, stream->peer, stream->account),
                                  now_ns - stream->still_since_ns)) {
            ended[(*count)++] = end_stream_locked(stream, now_ns - stream->still_since_ns);
        }
    }
    return found;
}

static bool look_at_replies_locked(struct rpc_server *server, uint64_t now_ns, struct ended *ended,
                                   size_t *count)
{
    for (struct rpc__link *link = server->replies.next; link != &server->replies;
         link = link->next) {
        struct rpc__reply *reply = RPC_CONTAINER_OF(link, struct rpc__reply, link);
        if (!reply->evicted && *count < ENDED_A_LOOK &&
            is_over_locked(server, reply->reader, now_ns - reply->given_ns)) {
            ended[(*count)++] = end_reply_locked(server, reply, now_ns - reply->given_ns);
        }
    }
    return server->replies.next != &server->replies;
}

/* Who has had no answer for a while; room that was kept for one that never came is given back. */
static bool look_at_readers_locked(struct rpc_server *server, bool all)
{
    bool found = false;
    for (size_t i = 0; i < RPC_READER_BUCKETS; i++) {
        struct rpc__link *link = server->readers[i].next;
        while (link != &server->readers[i]) {
            struct rpc__reader *reader = RPC_CONTAINER_OF(link, struct rpc__reader, link);
            link = link->next;
            uint64_t looks = server->look - reader->asked_look;
            if (reader->refs == 0 && (all || looks >= GIVE_BACK_LOOKS)) {
                server->kept_bytes -= reader->kept.amount;
                charge_release(&reader->kept);
                reader->kept_count = 0;
            }
            if (reader->refs > 0 || (!all && looks < FORGET_LOOKS)) {
                found = true;
                continue;
            }
            rpc__list_remove(&reader->link);
            free(reader->peer);
            free(reader);
        }
    }
    return found;
}

void rpc__look(void *context)
{
    struct rpc_server *server = context;
    struct ended *ended = mem_calloc(ENDED_A_LOOK, sizeof(*ended));
    size_t count = 0;
    pthread_mutex_lock(&server->lock);
    /* Under the lock, because a later reply's age would wrap around. */
    uint64_t now_ns = clock_now_ns(clock_system());
    atomic_store(&server->looking, false); /* before the look: what comes behind it sets it anew */
    server->look++;
    bool found = look_at_streams_locked(server, now_ns, ended, &count);
    found = look_at_replies_locked(server, now_ns, ended, &count) || found;
    found = look_at_readers_locked(server, false) || found;
    if (found) {
        rpc__look_soon(server);
    }
    pthread_mutex_unlock(&server->lock);
    tell_and_cancel(ended, count, "the client stopped reading");
    free(ended);
    rpc__room_wake(server);
}

void rpc__readers_free(struct rpc_server *server)
{
    pthread_mutex_lock(&server->lock);
    bool left = look_at_readers_locked(server, true);
    ASSERT(!left);
    pthread_mutex_unlock(&server->lock);
}
