/* JSON requests to the controller's real handlers, planner and state machine. The first byte selects
 * the cluster. Then each line is a request: a digit for the method, a digit with flags, and the JSON.
 * Each request gets one valid response, only a signed one enrolls, and the stored topology decodes. */
#include "fuzz/fuzz.h"

#include "fuzz/node/json_host.h"
#include "shardctrler/placement/placement_internal.h"
#include "support/fake_vfs.h"

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

const size_t fuzz_input_bytes_max = 4096;

enum { REQUESTS_MAX = 12, SHARD_COUNT = 4 };
enum cluster_kind { CLUSTER_EMPTY, CLUSTER_PLAINTEXT, CLUSTER_WITH_CA, CLUSTER_KINDS };
enum { FLAG_SIGNED = 1, FLAG_CERTIFIED = 2, FLAG_AFTER_PAUSE = 4, FLAGS_END = 8 };

static const char *const METHODS[] = {METHOD_CONTROLLER_HEARTBEAT, METHOD_CONTROLLER_ENROLL,
                                      METHOD_CONTROLLER_ISSUE_CERTIFICATE,
                                      METHOD_CONTROLLER_CHANGE_NODES, METHOD_CONTROLLER_REPORT};

static struct fixture {
    struct config_machine *machine;
    uint64_t index;
    struct rpc_server server;
    struct placement *placement;
    void *(*run)(void *context); /* the placement thread's function */
    struct reader input;
    struct buf bootstrap; /* the first request; empty: none */
    uint32_t request_count;
    struct rpc_call call; /* of the last request */
    bool must_succeed;
    bool must_fail;
} host;

/* ---- a Raft group with one member, which applies each command at once ---- */

int __wrap_node_propose(struct node *node, struct bytes payload, struct blob *owner,
                        node_done_fn done, void *context);
int __wrap_node_propose(struct node *node, struct bytes payload, struct blob *owner,
                        node_done_fn done, void *context)
{
    (void)node;
    (void)owner;
    struct buf result = {0};
    struct raft_position position = {.index = ++host.index, .term = 1};
    struct sm_command command = {
        .position = position, .time_ms = host.index, .payload = payload, .result = &result};
    struct sm_batch batch = {.commands = &command, .count = 1, .last = position};
    struct state_machine machine = config_machine_interface(host.machine);
    int error = machine.ops->apply(machine.sm, &batch);
    ASSERT(error == 0);
    if (done != NULL) {
        done(context, 0, position, buf_view(&result));
    }
    buf_deinit(&result);
    return 0;
}

int __wrap_node_read(struct node *node, node_read_fn serve, void *context);
int __wrap_node_read(struct node *node, node_read_fn serve, void *context)
{
    (void)node;
    serve(context, 0);
    return 0;
}

void __wrap_node_status(struct node *node, struct node_status *out);
void __wrap_node_status(struct node *node, struct node_status *out)
{
    (void)node;
    *out = (struct node_status){.role = NODE_LEADER, .foundation = 1, .raft = {.id = 1, .term = 1}};
    out->raft.membership.level = NODE_LEVEL_V0_4;
    out->raft.membership.count = 1;
    out->raft.membership.members[0] =
        (struct raft_member){.id = 1, .role = RAFT_VOTER, .address = "a.test:7402"};
}

/* ---- the client ---- */

uint64_t __wrap_rpc_call_account(const struct rpc_call *call);
uint64_t __wrap_rpc_call_account(const struct rpc_call *call)
{
    return account_of_address(bytes_of_string(call->caller.peer));
}

bool __wrap_rpc_call_is_abandoned(const struct rpc_call *call);
bool __wrap_rpc_call_is_abandoned(const struct rpc_call *call)
{
    (void)call;
    return false;
}

/* ---- the placement thread runs on ours, and gets the next request whenever it would wait ---- */

static void check_last_request(void)
{
    ASSERT(host.request_count == 0 || host.call.is_answered);
    ASSERT(!host.must_succeed || host.call.error == 0);
    ASSERT(!host.must_fail || (host.call.error != 0 && !host.call.is_signed));
    struct buf stored = {0};
    struct topology topology;
    (void)config_machine_topology(host.machine, &stored);
    int error = topology_decode(buf_view(&stored), &topology);
    ASSERT(error == 0);
    ASSERT(topology.tokens.count == 0 || topology.ca_key.size > 0);
    topology_deinit(&topology);
    buf_deinit(&stored);
}

static void send_line(void)
{
    uint32_t method = (uint8_t)(get_u8(&host.input) - '0') % (sizeof(METHODS) / sizeof(METHODS[0]));
    uint32_t flags = fuzz_choice(&host.input, FLAGS_END);
    struct bytes json = bytes_of(host.input.at, 0);
    while (reader_left(&host.input) > 0 && get_u8(&host.input) != '\n') {
        json.size++;
    }
    json_host_advance_clock((flags & FLAG_AFTER_PAUSE) != 0 ? 20 * NS_PER_S : 0);
    host.call = json_host_call_of((flags & FLAG_CERTIFIED) != 0 ? "a.test" : NULL);
    host.must_fail =
        strcmp(METHODS[method], METHOD_CONTROLLER_ENROLL) == 0 && (flags & FLAG_SIGNED) == 0;
    json_host_send(&host.server, METHODS[method], &host.call, json, (flags & FLAG_SIGNED) != 0);
}

int __wrap_pthread_cond_wait(pthread_cond_t *condition, pthread_mutex_t *mutex);
int __wrap_pthread_cond_wait(pthread_cond_t *condition, pthread_mutex_t *mutex)
{
    ASSERT(condition == &host.placement->wake);
    pthread_mutex_unlock(mutex);
    check_last_request();
    host.must_succeed = host.request_count == 0 && host.bootstrap.size > 0;
    if (host.must_succeed) {
        host.call = json_host_call_of(NULL);
        json_host_send(&host.server, METHOD_CONTROLLER_HEARTBEAT, &host.call,
                       buf_view(&host.bootstrap), false);
    } else if (reader_left(&host.input) > 0 && host.request_count < REQUESTS_MAX) {
        send_line();
    } else {
        host.placement->stopping = true;
    }
    host.request_count++;
    return pthread_mutex_lock(mutex);
}

void __wrap_condition_wait_for(pthread_cond_t *condition, pthread_mutex_t *mutex, uint64_t wait_ns);
void __wrap_condition_wait_for(pthread_cond_t *condition, pthread_mutex_t *mutex, uint64_t wait_ns)
{
    (void)wait_ns;
    (void)__wrap_pthread_cond_wait(condition, mutex);
}

int __wrap_thread_start(pthread_t *thread, const char *name, void *(*run)(void *), void *context);
int __wrap_thread_start(pthread_t *thread, const char *name, void *(*run)(void *), void *context)
{
    (void)thread;
    (void)name;
    (void)context;
    host.run = run;
    return 0;
}

/* ---- the cluster ---- */

static void write_bootstrap(bool has_ca, struct buf *out)
{
    json_t *bootstrap = json_pack("{s:i}", "initial_nodes", 1);
    if (has_ca) {
        const struct issuer *issuer = json_host_issuer();
        char key[2 * JOIN_KEY_BYTES + 1];
        join_key_format(&json_host_key, key);
        (void)json_object_update_new(
            bootstrap, json_pack("{s:s%, s:s%, s:s, s:i, s:s, s:[s]}", "ca",
                                 issuer->certificate.data, issuer->certificate.size, "ca_key",
                                 issuer->key.data, issuer->key.size, "token_key", key,
                                 "token_ttl_ms", 30000, "admin", ISSUER_ADMIN, "hosts", "a.test"));
    }
    json_t *body =
        json_pack("{s:i, s:i, s:s, s:i, s:i, s:o}", "id", 1, "run", 1, "address", "a.test:7400",
                  "cores", 4, "memory_bytes", 1 << 30, "bootstrap", bootstrap);
    json_append(body, out);
    json_decref(body);
}

void fuzz_one(struct bytes input)
{
    host = (struct fixture){.input = reader_of(input)};
    json_host_reset_clock();
    uint32_t kind = fuzz_choice(&host.input, CLUSTER_KINDS);
    if (kind != CLUSTER_EMPTY) {
        write_bootstrap(kind == CLUSTER_WITH_CA, &host.bootstrap);
    }
    struct fake_vfs *disk = fake_vfs_create(1);
    char why[200];
    int error = config_machine_open(fake_vfs_vfs(disk), "/config", &host.machine, why, sizeof(why));
    ASSERT(error == 0);
    static const uint8_t create[] = {CONFIG_COMMAND_CREATE, SHARD_COUNT};
    (void)__wrap_node_propose(NULL, bytes_of(create, sizeof(create)), NULL, NULL, NULL);
    const struct placement_options options = {
        .cluster = "main", .cluster_id = 1, .machine = host.machine};
    error = placement_create(&options, &host.server, &host.placement);
    ASSERT(error == 0);

    (void)host.run(host.placement);

    placement_destroy(host.placement);
    config_machine_close(host.machine);
    fake_vfs_destroy(disk);
    buf_deinit(&host.bootstrap);
}

#define PUBLIC_KEY                                                                                 \
    "'public_key':'-----BEGIN PUBLIC KEY-----\\n" JSON_HOST_PUBLIC_KEY                             \
    "\\n-----END PUBLIC KEY-----\\n'"
#define TOKEN_KEY "'token_key':'00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff'"
#define NODE(id, address)                                                                          \
    "'id':" #id ",'run':1,'address':'" address "','cores':4,'memory_bytes':1073741824,"            \
    "'disk_free_bytes':90000000000"

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const struct {
        enum cluster_kind kind;
        const char *requests;
    } seeds[] = {
        {CLUSTER_EMPTY,
         "40\n00{" NODE(1, "a.test:7400") ",'bootstrap':{'replicas':3,'initial_nodes':3,'admin':"
                                          "'root','hosts':['a.test'],'token_ttl_ms':9,'ca':'','ca_"
                                          "key':''," TOKEN_KEY "}}\n44\n"},
        {CLUSTER_EMPTY,
         "00{" NODE(2, "[::1]:7400") "}\n30{'action':'set','replicas':1,"
                                     "'repair_after_ms':3000}\n30{'action':'adopt'}\n44\n"},
        {CLUSTER_PLAINTEXT,
         "00{" NODE(
             2, "b.test:7400") ",'zone':'z','version':'0.4.0'}\n"
                               "00{" NODE(
                                   3, "c.test:7400") ",'replicas':[{'group':1,'id':2,'port':2,'"
                                                     "bytes':9}]}\n"
                                                     "30{'action':'drain','nodes':['b.test']}\n30{'"
                                                     "action':'activate','nodes':['b.test']}\n"
                                                     "34{'action':'remove','nodes':['c.test:7400']}"
                                                     "\n40\n"},
        {CLUSTER_PLAINTEXT,
         "06{" NODE(1,
                    "a.test:7400") ",'nonce':5,'cluster_uid':1}\n30{'action':'pause'}\n"
                                   "30{'action':'step','job':1}\n30{'action':'resume'}\n40\n"
                                   "00{'id':1,'run':2,'address':'a.test:7400','disk_full':true}\n"},
        {CLUSTER_WITH_CA, "11{" NODE(2, "b.test") "," PUBLIC_KEY "}\n10{'admin':true}\n"},
        {CLUSTER_WITH_CA,
         "11{'admin':true," PUBLIC_KEY "}\n30{'action':'token','ttl_ms':5," TOKEN_KEY
         "}\n30{'action':'revoke-tokens'}\n"},
        {CLUSTER_WITH_CA, "22{'user':'root','host':'10.0.0.1','ttl_ms':1000," PUBLIC_KEY "}\n"
                          "02{" NODE(1, "a.test:7400") "," PUBLIC_KEY "}\n"},
    };
    if (index >= sizeof(seeds) / sizeof(seeds[0])) {
        return false;
    }
    put_u8(out, (uint8_t)seeds[index].kind);
    json_host_quote(seeds[index].requests, out);
    return true;
}

/* NOLINTEND(bugprone-reserved-identifier) */
