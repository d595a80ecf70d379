/* See reachability.h.
 *
 * The node signals its replicas to give up leadership while the probes fail, while only its own
 * heartbeats fail, or while the heartbeat's reply says so. */
#include "node/fitness/reachability.h"

#include "base/log.h"
#include "base/threads/routine.h"
#include "cluster/placement/topology.h"
#include "node/fitness/own_port.h"
#include "proto/methods.h"

#include <pthread.h>
#include <semaphore.h>

#define INTERVAL_NS (1500 * NS_PER_MS)
#define PROBE_NS    (1200 * NS_PER_MS)
#define ASK_NS      (PROBE_NS + NS_PER_S)
#define HEDGE_NS    (300 * NS_PER_MS) /* the verdict then comes within shardctl's default timeout */
enum { NEIGHBORS_MAX = 5, TARGETS_MAX = 2 * NEIGHBORS_MAX };
#define RECONNECT_NS (5 * NS_PER_S) /* a TLS handshake for each probe would take 0.5 % of a core */
#define CONTACT_NS   (3 * NS_PER_S)
enum { CHECKS_PER_PORT = RECONNECT_NS / INTERVAL_NS + 1, CUT_OFF_CHECKS = 4 };

enum answer {
    ANSWER_NONE,
    ANSWER_DOWN,
    ANSWER_REFUSED,
    ANSWER_FAILED,
    ANSWER_REACHED,
    ANSWER_COUNT
};

struct neighbor {
    char address[ADDRESS_BYTES_MAX]; /* "": unused */
    struct rpc_channel *channel;
    enum answer answer;
    bool has_contact; /* with the controller leader */
    sem_t *answered;
};

/* A node that this one probes. */
struct target {
    char address[ADDRESS_BYTES_MAX];
    struct rpc_channel *channel; /* NULL: unused */
    uint64_t opened_ns;
};

struct reachability {
    struct rpc *rpc;
    const char *address;
    void (*changed)(void *context);
    void *context;
    struct routine *routine;
    struct neighbor neighbors[NEIGHBORS_MAX]; /* the routine's, as are the next four */
    size_t preferred;
    bool was_reached;
    uint32_t port_offset; /* that is being probed */
    uint32_t port_checks;
    _Atomic bool has_failed;
    _Atomic uint64_t cut_off_checks; /* in a row */
    _Atomic uint64_t contact_ns;
    _Atomic uint64_t replica_ports;

    pthread_mutex_t mutex; /* guards the rest */
    char addresses[NEIGHBORS_MAX][ADDRESS_BYTES_MAX];
    struct target targets[TARGETS_MAX];
    bool is_stopping;
};

static void disconnect(struct rpc_channel **channel)
{
    if (*channel != NULL) {
        rpc_channel_destroy(*channel);
        *channel = NULL;
    }
}

static bool is_silence(int error)
{
    return error == ERR_UNAVAILABLE || error == ERR_TIMEOUT;
}

static bool has_contact(const struct reachability *reachability)
{
    return clock_now_ns(clock_system()) < reachability->contact_ns + CONTACT_NS;
}

/* ---- answering ---- */

struct callback {
    struct rpc_call *call;
    bool has_contact;
};

static void probe_done(void *context, const struct rpc_result *result)
{
    struct callback *callback = context;
    json_t *body = json_pack("{s:b, s:b}", "reached", !is_silence(result->error), "has_contact",
                             callback->has_contact);
    json_reply(callback->call,
               &(struct json_reply){.method = METHOD_NODE_CALL_BACK,
                                    .error = result->error == ERR_CANCELED ? ERR_BUSY : 0,
                                    .body = body});
    free(callback);
}

/* The target with this address, or else the oldest. */
static struct target *find_target(struct reachability *reachability, const char *address)
{
    struct target *oldest = reachability->targets;
    for (struct target *target = oldest; target < reachability->targets + TARGETS_MAX; target++) {
        if (strcmp(target->address, address) == 0) {
            return target;
        }
        oldest = target->opened_ns < oldest->opened_ns ? target : oldest;
    }
    return oldest;
}

static int start_callback(struct reachability *reachability, struct rpc_call *call,
                          const char *address)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    struct target *target = find_target(reachability, address);
    struct buf request = {0};
    int error = reachability->is_stopping ? ERR_BUSY : 0;
    if (strcmp(target->address, address) != 0 || now_ns - target->opened_ns >= RECONNECT_NS) {
        disconnect(&target->channel);
    }
    if (error == 0 && target->channel == NULL) {
        (void)snprintf(target->address, sizeof(target->address), "%s", address);
        target->opened_ns = now_ns;
        error = rpc_channel_create(reachability->rpc, address, &target->channel);
    }
    struct callback *callback = mem_alloc(sizeof(*callback));
    *callback = (struct callback){call, has_contact(reachability)};
    error = error != 0 ? error
                       : rpc_call_start(target->channel, METHOD_HEALTH_CHECK, &request,
                                        now_ns + PROBE_NS, probe_done, callback, NULL);
    if (error != 0) {
        free(callback);
    }
    return error;
}

static void handle_call_back(void *context, struct rpc_call *call, struct bytes request,
                             struct blob *owner)
{
    (void)owner;
    struct reachability *reachability = context;
    struct json_request parsed = {.method = METHOD_NODE_CALL_BACK};
    char address[ADDRESS_BYTES_MAX];
    int error = json_request_parse(request, &parsed);
    error = error != 0 ? error
                       : topology_parse_address(bytes_of_string(json_text(parsed.body, "address")),
                                                address);
    json_decref(parsed.body);
    pthread_mutex_lock(&reachability->mutex);
    error = error != 0 ? error : start_callback(reachability, call, address);
    pthread_mutex_unlock(&reachability->mutex);
    if (error != 0) {
        json_reply(call, &(struct json_reply){.error = error, .text = parsed.text});
    }
}

static void close_targets(struct reachability *reachability, uint64_t age_ns)
{
    for (size_t i = 0; i < TARGETS_MAX; i++) {
        if (clock_now_ns(clock_system()) - reachability->targets[i].opened_ns >= age_ns) {
            disconnect(&reachability->targets[i].channel);
        }
    }
}

/* ---- asking ---- */

/* A node without the access rules refuses the call. */
static void take_answer(void *context, const struct rpc_result *result)
{
    struct neighbor *neighbor = context;
    struct msg_json_response response;
    json_t *body = NULL;
    neighbor->answer = result->error == ERR_TIMEOUT       ? ANSWER_NONE
                       : result->error == ERR_UNAVAILABLE ? ANSWER_DOWN
                                                          : ANSWER_REFUSED;
    if (result->error == 0 &&
        json_response_parse(METHOD_NODE_CALL_BACK, result->reply, &response, &body) == 0) {
        neighbor->answer = json_flag(body, "reached") ? ANSWER_REACHED : ANSWER_FAILED;
        neighbor->has_contact = json_flag(body, "has_contact");
        json_decref(body);
    }
    (void)sem_post(neighbor->answered);
}

static void ask(const struct reachability *reachability, struct neighbor *neighbors, size_t count,
                uint64_t timeout_ns)
{
    char address[ADDRESS_BYTES_MAX];
    topology_address(reachability->address, reachability->port_offset, address);
    json_t *body = json_pack("{s:s}", "address", address);
    sem_t answered;
    (void)sem_init(&answered, 0, 0);
    for (struct neighbor *neighbor = neighbors; neighbor < neighbors + count; neighbor++) {
        struct buf request = {0};
        json_request_encode(METHOD_NODE_CALL_BACK, body, &request);
        neighbor->answered = &answered;
        int error =
            neighbor->channel != NULL
                ? 0
                : rpc_channel_create(reachability->rpc, neighbor->address, &neighbor->channel);
        error = error != 0 ? error
                           : rpc_call_start(neighbor->channel, METHOD_NODE_CALL_BACK, &request,
                                            clock_now_ns(clock_system()) + timeout_ns, take_answer,
                                            neighbor, NULL);
        if (error != 0) {
            take_answer(neighbor, &(struct rpc_result){.error = error});
        }
        buf_deinit(&request);
    }
    for (size_t i = 0; i < count; i++) {
        while (sem_wait(&answered) != 0) {
        }
    }
    for (size_t i = 0; i < count; i++) {
        neighbors[i].answered = NULL;
    }
    (void)sem_destroy(&answered);
    json_decref(body);
}

static bool should_answer(const struct reachability *reachability)
{
    if (reachability->port_offset == 0) {
        return reachability->has_failed ||
               !own_port_is_overloaded(reachability->rpc, reachability->address);
    }
    return own_port_should_answer(reachability->rpc, reachability->address,
                                  reachability->port_offset);
}

/* Clients depend on the replicas' ports, so the node's own gets only one check in its turn. */
static void choose_port(struct reachability *reachability)
{
    uint64_t ports = reachability->replica_ports | 1;
    if (reachability->has_failed ||
        (reachability->port_offset != 0 && ++reachability->port_checks < CHECKS_PER_PORT)) {
        return;
    }
    reachability->port_checks = 0;
    do {
        reachability->port_offset = (reachability->port_offset + 1) % TOPOLOGY_PORT_END;
    } while ((ports >> reachability->port_offset & 1) == 0);
}

static bool is_reached_by_most(struct reachability *reachability, size_t count)
{
    size_t answers[ANSWER_COUNT] = {0};
    ask(reachability, reachability->neighbors, count, ASK_NS);
    for (size_t i = count; i-- > 0;) {
        struct neighbor *neighbor = &reachability->neighbors[i];
        answers[neighbor->answer]++;
        if (neighbor->answer == ANSWER_REACHED) {
            reachability->preferred = i;
        } else if (neighbor->answer == ANSWER_NONE || neighbor->answer == ANSWER_DOWN) {
            disconnect(&neighbor->channel); /* a new channel has no backoff */
        }
    }
    /* Neighbors that are starting or stopped say nothing about this node. */
    bool is_isolated = reachability->was_reached && count >= 2 && answers[ANSWER_NONE] == count;
    return !is_isolated && answers[ANSWER_FAILED] <= answers[ANSWER_REACHED];
}

/* A failure counts only if the port answers locally, both before and after the probes. */
static enum answer probe_port(struct reachability *reachability, size_t count)
{
    if (!should_answer(reachability)) {
        return ANSWER_NONE;
    }
    if (is_reached_by_most(reachability, count)) {
        return ANSWER_REACHED;
    }
    return should_answer(reachability) ? ANSWER_FAILED : ANSWER_NONE;
}

static bool is_reachable(struct reachability *reachability, size_t count)
{
    struct neighbor *preferred = &reachability->neighbors[reachability->preferred % count];
    choose_port(reachability);
    if (!reachability->has_failed) {
        ask(reachability, preferred, 1, HEDGE_NS);
        if (preferred->answer == ANSWER_REACHED) {
            reachability->was_reached = true;
            return true;
        }
    }
    enum answer answer = probe_port(reachability, count);
    if (answer != ANSWER_NONE || reachability->port_offset == 0) {
        return answer != ANSWER_FAILED;
    }
    uint32_t skipped = reachability->port_offset;
    reachability->port_offset = 0;
    bool is_reached = probe_port(reachability, count) != ANSWER_FAILED;
    reachability->port_offset = is_reached ? skipped : 0;
    reachability->port_checks = CHECKS_PER_PORT;
    return is_reached;
}

static void check_contact(struct reachability *reachability, size_t count)
{
    bool is_cut_off = false;
    for (size_t i = 0; i < count; i++) {
        is_cut_off |= reachability->neighbors[i].has_contact && !has_contact(reachability);
        reachability->neighbors[i].has_contact = false;
    }
    reachability->cut_off_checks = is_cut_off ? reachability->cut_off_checks + 1 : 0;
}

static uint64_t check(void *context)
{
    struct reachability *reachability = context;
    size_t count = 0;
    pthread_mutex_lock(&reachability->mutex);
    close_targets(reachability, 2 * RECONNECT_NS);
    for (size_t i = 0; i < NEIGHBORS_MAX; i++) {
        struct neighbor *neighbor = &reachability->neighbors[i];
        if (strcmp(neighbor->address, reachability->addresses[i]) != 0) {
            disconnect(&neighbor->channel);
            memcpy(neighbor->address, reachability->addresses[i], ADDRESS_BYTES_MAX);
        }
        count += neighbor->address[0] != '\0';
    }
    pthread_mutex_unlock(&reachability->mutex);
    bool has_failed = count > 0 && !is_reachable(reachability, count);
    check_contact(reachability, count);
    if (has_failed != reachability->has_failed) {
        char address[ADDRESS_BYTES_MAX];
        topology_address(reachability->address, reachability->port_offset, address);
        reachability->has_failed = has_failed;
        reachability->changed(reachability->context);
        log_event(has_failed ? LOG_WARN : LOG_INFO,
                  has_failed ? "node.unreachable" : "node.reachable", "address=%s", address);
    }
    return clock_now_ns(clock_system()) + INTERVAL_NS;
}

void reachability_set_neighbors(struct reachability *reachability, const json_t *neighbors)
{
    pthread_mutex_lock(&reachability->mutex);
    for (size_t i = 0; i < NEIGHBORS_MAX; i++) {
        const char *address = json_string_value(json_array_get(neighbors, i));
        (void)snprintf(reachability->addresses[i], ADDRESS_BYTES_MAX, "%s",
                       address != NULL ? address : "");
    }
    pthread_mutex_unlock(&reachability->mutex);
}

void reachability_set_ports(struct reachability *reachability, uint64_t replica_ports)
{
    reachability->replica_ports = replica_ports;
}

void reachability_note_contact(struct reachability *reachability)
{
    reachability->contact_ns = clock_now_ns(clock_system());
}

bool reachability_is_cut_off(struct reachability *reachability)
{
    return reachability->cut_off_checks >= CUT_OFF_CHECKS && !has_contact(reachability);
}

bool reachability_has_failed(struct reachability *reachability)
{
    return reachability->has_failed;
}

int reachability_create(struct rpc *rpc, struct rpc_server *server, const char *address,
                        void (*changed)(void *context), void *context, struct reachability **out)
{
    struct reachability *reachability = mem_calloc(1, sizeof(*reachability));
    reachability->rpc = rpc;
    reachability->changed = changed;
    reachability->context = context;
    reachability->address = address;
    pthread_mutex_init(&reachability->mutex, NULL);
    *out = reachability;
    int error = rpc_server_add_unary(server, METHOD_NODE_CALL_BACK, handle_call_back, reachability);
    const struct routine_options routine = {.name = "reachability",
                                            .run = check,
                                            .context = reachability,
                                            .first_run_ns =
                                                clock_now_ns(clock_system()) + INTERVAL_NS};
    return error != 0 ? error : routine_create(&routine, &reachability->routine);
}

void reachability_stop(struct reachability *reachability)
{
    if (reachability == NULL) {
        return;
    }
    routine_destroy(reachability->routine);
    pthread_mutex_lock(&reachability->mutex);
    reachability->is_stopping = true;
    close_targets(reachability, 0);
    pthread_mutex_unlock(&reachability->mutex);
    for (size_t i = 0; i < NEIGHBORS_MAX; i++) {
        disconnect(&reachability->neighbors[i].channel);
    }
}

void reachability_destroy(struct reachability *reachability)
{
    if (reachability != NULL) {
        pthread_mutex_destroy(&reachability->mutex);
        free(reachability);
    }
}
