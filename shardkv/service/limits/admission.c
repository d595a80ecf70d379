/* See admission.h.
 *
 * The wide window is 32 MiB, the narrow one 2 MiB, and a slice is 4 MiB of values. An account
 * backs off after a write of over 4 MiB, for up to 250 ms. A batch is cut after reading 8 MiB,
 * and a log entry after 16 MiB; the client still gets one reply.
 *
 * Three threads, at most one for each account, check the writes that have waited or that need
 * row sizes. Reads and scans are authorized again before they run. */
#include "shardkv/service/limits/admission.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/limits/budget.h"
#include "base/min_max.h"
#include "base/rpc/rpc.h"
#include "shardkv/machine/kv_command.h"
#include "shardkv/machine/read/kv_barrier.h"
#include "shardkv/service/limits/cut_block.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <sys/queue.h>

/* Costs are in bytes, or in the bytes that take as long to process. */
enum {
    REQUEST_COST = 2048,
    OPERATION_COST = 256,
    NARROW_WINDOW = 2 * 1024 * 1024,
    /* Half of the node's limits on queued requests and on uncommitted bytes. */
    WIDE_WINDOW = 32 * 1024 * 1024,
    WINDOW_MEMORY_SHARE = 4, /* the log copies the writes in flight */
    FIRST_WRITES = 16,       /* in a narrow window, until their cost is known */
    SLICE = 2 * NARROW_WINDOW,
    SURCHARGE_DECAY = 8, /* each cheaper write lowers the surcharge by this fraction */
    SHARED_MS = 5000,    /* how long windows stay narrow after another user's request */
    BACKOFF_MS_MAX = 250,
    SMALL_READ_GETS_MAX = 64,
};

struct ticket {
    TAILQ_ENTRY(ticket) link;
    struct admission_request request;
    struct lane *lane;
    uint64_t cost;
    uint64_t served_before; /* lane.served when it started */
    uint64_t arrival;       /* its number in the lane */
    uint64_t started_ns;    /* of a write */
    bool in_flight;
    bool is_oldest;        /* of the lane, when it started */
    struct cut_block *cut; /* NULL: it has not been cut */
};

struct lane {
    struct admission *admission;
    struct account *account;
    TAILQ_HEAD(, ticket) tickets; /* in order of arrival */
    struct ticket *next;          /* the first that waits; NULL: none */
    uint64_t in_flight;           /* cost */
    uint64_t in_flight_count;
    uint64_t arrival_count;
    uint64_t surcharge;        /* the expected cost of applying a write */
    uint64_t served;           /* cost of the finished requests, and their answers */
    uint64_t backoff_until_ns; /* 0: none */
    bool starting;             /* one thread or job at a time does, which keeps the order */
    bool yielding;             /* nothing starts until every read in flight is back */
};

/* Exists while it has requests, or backs off. */
struct account {
    uint64_t id;
    struct lane reads;
    struct lane writes;
};

struct admission {
    struct node *node;
    struct kv_machine *machine;
    struct deferral *deferral;
    struct worker *worker;
    struct rpc_timer *timer; /* NULL: no account backs off */
    atomic_bool stopped;
    pthread_mutex_t mutex; /* guards the rest, and all lanes */
    struct hash_table accounts;
    uint64_t latest_account;  /* ACCOUNT_CLUSTER: none yet */
    uint64_t shared_until_ms; /* log time */
};

/* ---- accounts; with the mutex held ---- */

static bool has_id(const void *item, const void *key)
{
    return ((const struct account *)item)->id == *(const uint64_t *)key;
}

static struct account *open_account(struct admission *admission, uint64_t id)
{
    /* Without users, several addresses are usually the machines of one application. */
    if (account_is_user(id) && id != admission->latest_account) {
        if (admission->latest_account != ACCOUNT_CLUSTER) {
            admission->shared_until_ms = node_log_time(admission->node) + SHARED_MS;
        }
        admission->latest_account = id;
    }
    struct account *account = hash_table_find(&admission->accounts, id, has_id, &id);
    if (account == NULL) {
        account = mem_alloc(sizeof(*account));
        *account = (struct account){.id = id};
        account->reads = account->writes =
            (struct lane){.admission = admission, .account = account};
        TAILQ_INIT(&account->reads.tickets);
        TAILQ_INIT(&account->writes.tickets);
        hash_table_add(&admission->accounts, id, account);
    }
    return account;
}

static bool is_idle(const struct lane *lane)
{
    return TAILQ_EMPTY(&lane->tickets) && !lane->starting && lane->backoff_until_ns == 0;
}

static bool may_start(const struct admission *admission, const struct lane *lane)
{
    if (lane->yielding || lane->backoff_until_ns != 0) {
        return false;
    }
    uint64_t load = lane->in_flight + lane->in_flight_count * lane->surcharge;
    if (load < NARROW_WINDOW || lane->account->id == ACCOUNT_CLUSTER || admission->stopped) {
        return true;
    }
    uint64_t memory = budget_limit(budget_client_memory()) / WINDOW_MEMORY_SHARE;
    return load < min_of(memory, (uint64_t)WIDE_WINDOW) &&
           node_log_time(admission->node) >= admission->shared_until_ms;
}

static void enter_window(struct ticket *ticket)
{
    ticket->lane->in_flight += ticket->cost;
    ticket->served_before = ticket->lane->served;
    ticket->lane->in_flight_count++;
    ticket->in_flight = true;
    ticket->is_oldest = ticket == TAILQ_FIRST(&ticket->lane->tickets);
}

static void leave_window(struct ticket *ticket)
{
    ASSERT(ticket->in_flight);
    ticket->lane->in_flight -= ticket->cost;
    ticket->lane->in_flight_count--;
    ticket->in_flight = false;
}

/* The ticket keeps its place in the order of arrival. */
static void wait_again(struct ticket *ticket)
{
    struct lane *lane = ticket->lane;
    leave_window(ticket);
    if (lane->next == NULL || ticket->arrival < lane->next->arrival) {
        lane->next = ticket;
    }
}

/* takes `ticket`, which is in flight */
static void remove_ticket(struct ticket *ticket, size_t answer_bytes)
{
    struct lane *lane = ticket->lane;
    leave_window(ticket);
    lane->served += ticket->cost + answer_bytes;
    TAILQ_REMOVE(&lane->tickets, ticket, link);
    cut_block_destroy(ticket->cut);
    free(ticket);
}

/* NULL: no request may start now. */
static struct ticket *take_next(const struct admission *admission, struct lane *lane)
{
    if (lane->yielding && lane->in_flight == 0) {
        lane->yielding = false;
    }
    struct ticket *ticket = lane->next;
    if (ticket == NULL || !may_start(admission, lane)) {
        return NULL;
    }
    enter_window(ticket);
    while (lane->next != NULL && lane->next->in_flight) {
        lane->next = TAILQ_NEXT(lane->next, link);
    }
    return ticket;
}

/* ---- requests ---- */

static void written(void *context, int error, struct raft_position position, struct bytes result);
static void confirmed(void *context, int error);

static void ignore_result(void *context, int error, struct raft_position position,
                          struct bytes result)
{
    (void)context;
    (void)error;
    (void)position;
    (void)result;
}

/* takes `payload` */
static int propose(struct ticket *ticket, struct blob *payload, node_done_fn done)
{
    int error = deferral_propose(ticket->lane->admission->deferral, blob_view(payload), payload,
                                 done, ticket);
    blob_unref(payload);
    return error;
}

static int start_next_part(struct ticket *ticket)
{
    /* Other accounts might use up every entry before this request. A no-op resets the entry's cost. */
    if (ticket->is_oldest && ticket->cut->last_count == 0) {
        struct buf reset = {0};
        kv_command_encode(&(struct kv_command){.kind = KV_COMMAND_TIME}, &reset);
        (void)propose(ticket, blob_take_buf(&reset), ignore_result);
    }
    return propose(ticket,
                   cut_block_next_part(ticket->cut, node_log_time(ticket->lane->admission->node)),
                   written);
}

/* takes `ticket` if it returns 0 */
static int send_to_node(struct ticket *ticket)
{
    const struct admission *admission = ticket->lane->admission;
    const struct admission_request *request = &ticket->request;
    ticket->started_ns = request->done != NULL ? clock_now_ns(clock_system()) : 0;
    if (ticket->cut != NULL) {
        return start_next_part(ticket);
    }
    if (request->done != NULL) {
        return deferral_propose(admission->deferral, request->payload, request->owner, written,
                                ticket);
    }
    if (request->any_role) {
        return node_read_any(admission->node, request->staleness_ms, confirmed, ticket);
    }
    return request->operation_count <= SMALL_READ_GETS_MAX
               ? node_read_small(admission->node, confirmed, ticket)
               : node_read(admission->node, confirmed, ticket);
}

static void report_error(const struct ticket *ticket, int error)
{
    const struct admission_request *request = &ticket->request;
    if (ticket->cut != NULL && (ticket->cut->rest.read_count > 0 || error == ERR_BUSY)) {
        /* An error for the whole block could claim that none of it was executed. */
        cut_block_fail(ticket->cut, error);
        request->done(request->context, 0, (struct raft_position){0},
                      buf_view(&ticket->cut->answer));
    } else if (request->done != NULL) {
        request->done(request->context, error, (struct raft_position){0}, BYTES_EMPTY);
    } else {
        (void)request->serve(request->context, error);
    }
}

/* A cut block that ignored a snapshot's pause would make it fail until the block's last part. */
static bool is_paused(const struct ticket *ticket)
{
    const struct admission *admission = ticket->lane->admission;
    struct block_reader rest = ticket->cut->rest;
    const struct kv_write_time time = {.now_ms = node_log_time(admission->node),
                                       .age_ms = rest.header.age_ms};
    struct op op;
    while (time.now_ms < kv_barriers_pause_until(admission->machine) &&
           block_next(&rest, &op) == 0) {
        if (kv_barriers_pause(admission->machine, &op, time)) {
            return true;
        }
    }
    return false;
}

/* takes `ticket` if it returns true. Otherwise the request has been answered. */
static bool start(struct ticket *ticket)
{
    struct admission_request *request = &ticket->request;
    int error = ticket->lane->admission->stopped ? ERR_SHUTDOWN : 0;
    if (error == 0 && ticket->cut != NULL) {
        error = request->may_continue(request->context) && !is_paused(ticket) ? 0 : ERR_BUSY;
    } else if (error == 0 && !request->check(request)) {
        return false;
    }
    error = error != 0 ? error : send_to_node(ticket);
    if (error != 0) {
        report_error(ticket, error);
    }
    return error == 0;
}

/* For a lane that is `starting`, with the mutex held, which it releases around the start. False: no
 * request may start, and the lane may have been freed. */
static bool start_next(struct admission *admission, struct lane *lane)
{
    struct ticket *ticket = take_next(admission, lane);
    if (ticket != NULL) {
        pthread_mutex_unlock(&admission->mutex);
        bool started = start(ticket);
        pthread_mutex_lock(&admission->mutex);
        if (!started) {
            remove_ticket(ticket, 0);
        }
        return true;
    }
    lane->starting = false;
    struct account *account = lane->account;
    if (is_idle(&account->reads) && is_idle(&account->writes)) {
        hash_table_remove(&admission->accounts, account->id, account);
        free(account);
    }
    return false;
}

static bool start_job(void *context, bool stopping)
{
    (void)stopping; /* then the node refuses the writes */
    struct lane *lane = context;
    struct admission *admission = lane->admission;
    pthread_mutex_lock(&admission->mutex);
    bool more = start_next(admission, lane);
    pthread_mutex_unlock(&admission->mutex);
    return !more;
}

/* With the mutex held, which it may release meanwhile. May free the lane. */
static void start_waiting(struct admission *admission, struct lane *lane)
{
    bool for_worker = lane == &lane->account->writes && lane->next != NULL && !admission->stopped;
    if (lane->starting || (for_worker && !may_start(admission, lane))) {
        return;
    }
    lane->starting = true;
    bool more =
        !for_worker || worker_add_for(admission->worker, lane->account->id, start_job, lane) != 0;
    while (more) {
        more = start_next(admission, lane);
    }
}

/* With the mutex held. The lane whose backoff ends first, or NULL. */
static struct lane *first_backoff(const struct admission *admission)
{
    struct lane *first = NULL;
    for (size_t i = 0; i < hash_table_count(&admission->accounts); i++) {
        struct lane *lane = &((struct account *)hash_table_at(&admission->accounts, i))->writes;
        if (lane->backoff_until_ns != 0 &&
            (first == NULL || lane->backoff_until_ns < first->backoff_until_ns)) {
            first = lane;
        }
    }
    return first;
}

static void end_backoffs(void *context)
{
    struct admission *admission = context;
    pthread_mutex_lock(&admission->mutex);
    for (struct lane *lane; (lane = first_backoff(admission)) != NULL;) {
        if (!admission->stopped && clock_now_ns(clock_system()) < lane->backoff_until_ns) {
            rpc_timer_set(admission->timer, lane->backoff_until_ns);
            break;
        }
        lane->backoff_until_ns = 0;
        start_waiting(admission, lane);
    }
    pthread_mutex_unlock(&admission->mutex);
}

/* With the mutex held. */
static void back_off(struct admission *admission, const struct ticket *ticket)
{
    if (admission->timer != NULL && !admission->stopped &&
        account_is_user(ticket->request.account) &&
        node_log_time(admission->node) < admission->shared_until_ms) {
        uint64_t now_ns = clock_now_ns(clock_system());
        ticket->lane->backoff_until_ns =
            now_ns + min_of(now_ns - ticket->started_ns, BACKOFF_MS_MAX * NS_PER_MS);
        rpc_timer_set(admission->timer, 0);
    }
}

/* takes `ticket`, whose last callback has run */
static void finish(struct ticket *ticket, size_t answer_bytes)
{
    struct admission *admission = ticket->lane->admission;
    struct lane *lane = ticket->lane;
    pthread_mutex_lock(&admission->mutex);
    remove_ticket(ticket, answer_bytes);
    start_waiting(admission, lane);
    pthread_mutex_unlock(&admission->mutex);
}

static void written(void *context, int error, struct raft_position position, struct bytes result)
{
    struct ticket *ticket = context;
    struct admission *admission = ticket->lane->admission;
    struct lane *lane = ticket->lane;
    const struct admission_request *request = &ticket->request;
    if (error != 0) {
        report_error(ticket, error);
        finish(ticket, 0);
        return;
    }
    uint8_t flags =
        result.size > 0 && request->payload.data[0] == KV_COMMAND_BLOCK ? result.data[0] : 0;
    bool is_cut = (flags & KV_RESULT_CUT) != 0;
    if (is_cut && ticket->cut == NULL) {
        ticket->cut = cut_block_create(request->payload, node_log_time(admission->node));
    }
    bool complete = ticket->cut == NULL || cut_block_add(ticket->cut, result);
    if (complete) {
        request->done(request->context, 0, position,
                      ticket->cut != NULL ? buf_view(&ticket->cut->answer) : result);
    }
    uint64_t cost = UINT64_C(2) << (flags >> KV_RESULT_COST_SHIFT); /* read, and written again */
    pthread_mutex_lock(&admission->mutex);
    lane->surcharge -= is_cut ? 0 : lane->surcharge / SURCHARGE_DECAY;
    lane->surcharge = max_of(lane->surcharge, min_of(cost, (uint64_t)WIDE_WINDOW));
    if (ticket->cost + cost > SLICE) {
        back_off(admission, ticket);
    }
    if (complete) {
        remove_ticket(ticket, 0);
    } else {
        wait_again(ticket);
    }
    start_waiting(admission, lane);
    pthread_mutex_unlock(&admission->mutex);
}

/* takes `ticket` if it returns true */
static bool yield_read(struct ticket *ticket)
{
    struct admission *admission = ticket->lane->admission;
    struct lane *lane = ticket->lane;
    pthread_mutex_lock(&admission->mutex);
    bool yields = lane->served - ticket->served_before >= SLICE &&
                  hash_table_count(&admission->accounts) > 1 &&
                  lane->account->id != ACCOUNT_CLUSTER;
    if (yields) {
        lane->yielding = true;
        wait_again(ticket);
        start_waiting(admission, lane);
    }
    pthread_mutex_unlock(&admission->mutex);
    return yields;
}

static void looked_up(void *context, int error)
{
    struct ticket *ticket = context;
    if (error != 0 || !yield_read(ticket)) {
        finish(ticket, ticket->request.serve(ticket->request.context, error));
    }
}

static void confirmed(void *context, int error)
{
    struct ticket *ticket = context;
    if (error != 0) {
        looked_up(ticket, error);
    } else if (!yield_read(ticket)) {
        kv_machine_read_soon(ticket->lane->admission->machine, ticket->request.payload, looked_up,
                             ticket);
    }
}

void admission_submit(struct admission *admission, const struct admission_request *request)
{
    ASSERT((request->done == NULL) != (request->serve == NULL));
    struct ticket *ticket = mem_alloc(sizeof(*ticket));
    *ticket = (struct ticket){.request = *request,
                              .cost = REQUEST_COST + request->payload.size +
                                      (uint64_t)request->operation_count * OPERATION_COST};
    pthread_mutex_lock(&admission->mutex);
    struct account *account = open_account(admission, request->account);
    struct lane *lane = request->done != NULL ? &account->writes : &account->reads;
    ticket->lane = lane;
    ticket->arrival = lane->arrival_count++;
    if (ticket->arrival == 0 && request->done != NULL) {
        lane->surcharge = NARROW_WINDOW / FIRST_WRITES;
    }
    TAILQ_INSERT_TAIL(&lane->tickets, ticket, link);
    bool starts = lane->next == NULL && !lane->starting && !request->check_reads_disk &&
                  may_start(admission, lane);
    if (starts) {
        enter_window(ticket);
    } else if (lane->next == NULL) {
        lane->next = ticket;
        start_waiting(admission, lane);
    }
    pthread_mutex_unlock(&admission->mutex);
    if (starts && !start(ticket)) {
        finish(ticket, 0);
    }
}

bool admission_is_shared(struct admission *admission, uint64_t account)
{
    pthread_mutex_lock(&admission->mutex);
    bool shared =
        (admission->latest_account != account && admission->latest_account != ACCOUNT_CLUSTER) ||
        node_log_time(admission->node) < admission->shared_until_ms;
    pthread_mutex_unlock(&admission->mutex);
    return shared;
}

/* ---- lifecycle ---- */

struct admission *admission_create(struct node *node, struct kv_machine *machine,
                                   struct deferral *deferral, struct worker *worker,
                                   struct rpc *rpc)
{
    struct admission *admission = mem_calloc(1, sizeof(*admission));
    admission->node = node;
    admission->machine = machine;
    admission->deferral = deferral;
    admission->worker = worker;
    admission->timer = rpc != NULL ? rpc_timer_create(rpc, end_backoffs, admission) : NULL;
    pthread_mutex_init(&admission->mutex, NULL);
    return admission;
}

void admission_stop(struct admission *admission)
{
    pthread_mutex_lock(&admission->mutex);
    admission->stopped = true;
    pthread_mutex_unlock(&admission->mutex);
    end_backoffs(admission);
}

void admission_destroy(struct admission *admission)
{
    if (admission->timer != NULL) {
        rpc_timer_destroy(admission->timer);
    }
    ASSERT_CMP(hash_table_count(&admission->accounts), ==, 0);
    hash_table_deinit(&admission->accounts);
    pthread_mutex_destroy(&admission->mutex);
    free(admission);
}
