/* The controllers' responses to a node's heartbeats, one on each line. After each, the node still
 * has its cluster and no empty certificate file, and waits before the next heartbeat. It can restart
 * from the node.json that it wrote. No process is started, and no file is written. */
#include "fuzz/fuzz.h"

#include "base/threads/worker.h"
#include "fuzz/node/json_host.h"
#include "node/agent_internal.h"
#include "node/child.h"

#include <string.h>

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

const size_t fuzz_input_bytes_max = 2048;

enum { RESPONSES_MAX = 8 };

static struct bytes next_response;
static struct buf state_file;

/* ---- the controllers ---- */

int __wrap_controller_client_create(struct rpc *rpc, const struct clock *clock,
                                    const char *addresses, uint64_t cluster_id, uint64_t seed,
                                    struct controller_client **out, char *why, size_t why_size);
int __wrap_controller_client_create(struct rpc *rpc, const struct clock *clock,
                                    const char *addresses, uint64_t cluster_id, uint64_t seed,
                                    struct controller_client **out, char *why, size_t why_size)
{
    (void)rpc;
    (void)clock;
    (void)cluster_id;
    (void)seed;
    *out = NULL;
    return controller_addresses_check(addresses, why, why_size);
}

int __wrap_controller_client_call_wait(struct controller_client *client, const char *method,
                                       struct buf *request, uint64_t deadline_ns, struct buf *reply,
                                       char *text, size_t text_size);
int __wrap_controller_client_call_wait(struct controller_client *client, const char *method,
                                       struct buf *request, uint64_t deadline_ns, struct buf *reply,
                                       char *text, size_t text_size)
{
    (void)client;
    (void)method;
    (void)request;
    (void)deadline_ns;
    (void)text;
    (void)text_size;
    msg_json_response_encode(&(struct msg_json_response){.json = next_response}, reply);
    return 0;
}

/* ---- the machine ---- */

bool __wrap_child_find_programs(struct child_common *common);
bool __wrap_child_find_programs(struct child_common *common)
{
    (void)common;
    return true;
}

bool __wrap_child_read_settings(struct child_common *common);
bool __wrap_child_read_settings(struct child_common *common)
{
    (void)common;
    return true;
}

json_t *__wrap_node_backups_report(struct node_backups *backups);
json_t *__wrap_node_backups_report(struct node_backups *backups)
{
    (void)backups;
    return json_object();
}

void __wrap_node_backups_follow(struct node_backups *backups, json_t *reply);
void __wrap_node_backups_follow(struct node_backups *backups, json_t *reply)
{
    (void)backups;
    (void)reply;
}

bool __wrap_node_backups_has_runner(const struct node_backups *backups);
bool __wrap_node_backups_has_runner(const struct node_backups *backups)
{
    (void)backups;
    return false;
}

int __wrap_worker_create(struct worker **out);
int __wrap_worker_create(struct worker **out)
{
    *out = NULL;
    return 0;
}

void __wrap_rpc_reload_tls(struct rpc *rpc);
void __wrap_rpc_reload_tls(struct rpc *rpc)
{
    (void)rpc;
}

int __wrap_vfs_make_dirs(const struct vfs *vfs, const char *path);
int __wrap_vfs_make_dirs(const struct vfs *vfs, const char *path)
{
    (void)vfs;
    (void)path;
    return 0;
}

int __wrap_issuer_save(const char *dir, const char *name, struct bytes content);
int __wrap_issuer_save(const char *dir, const char *name, struct bytes content)
{
    (void)dir;
    ASSERT_CMP(content.size, >, 0);
    if (strcmp(name, "node.json") == 0) {
        buf_clear(&state_file);
        buf_append_bytes(&state_file, content);
    }
    return 0;
}

/* ---- the node ---- */

/* takes `state` */
static void start_node(struct agent *agent, json_t *state)
{
    *agent =
        (struct agent){.settings = {.config.check = true, .join = {"b.test:7400"}, .join_count = 1},
                       .dir = "/dev/null",
                       .address = "a.test:7400",
                       .state = state,
                       .mutex = PTHREAD_MUTEX_INITIALIZER};
    const struct supervisor_options options = {&agent->settings, agent->dir, agent->address,
                                               &agent->tls};
    bool is_created = supervisor_create(&options, &agent->supervisor);
    ASSERT(is_created);
    agent__resume_replicas(agent);
    bool is_connected = agent__connect(agent);
    ASSERT(is_connected);
}

static void stop_node(struct agent *agent)
{
    supervisor_destroy(agent->supervisor);
    json_decref(agent->state);
    json_decref(agent->saved_state);
    json_decref(agent->contact);
}

static void check_restart(struct agent *agent)
{
    json_t *file = json_loadb((const char *)state_file.data, state_file.size, 0, NULL);
    ASSERT(file != NULL);
    struct agent restarted;
    start_node(&restarted, json_incref(json_object_get(file, "node")));
    ASSERT(agent__has_cluster(&restarted));
    struct replica_status before[TOPOLOGY_NODE_REPLICAS_MAX];
    struct replica_status after[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, before);
    size_t count_after = supervisor_list(restarted.supervisor, after);
    ASSERT_CMP(count_after, ==, count);
    for (size_t i = 0; i < count; i++) {
        ASSERT_CMP(after[i].name.group_id, ==, before[i].name.group_id);
        ASSERT_CMP(after[i].name.id, ==, before[i].name.id);
        ASSERT_CMP(after[i].port_offset, ==, before[i].port_offset);
        ASSERT_CMP(after[i].port_offset, >=, TOPOLOGY_PORT_FIRST);
        ASSERT_CMP(after[i].port_offset, <, TOPOLOGY_PORT_END);
        ASSERT(!child_is_gateway(after[i].name));
    }
    stop_node(&restarted);
    json_decref(file);
}

static struct bytes take_line(struct reader *input)
{
    struct reader ahead = *input;
    size_t size = 0;
    while (reader_left(&ahead) > 0 && get_u8(&ahead) != '\n') {
        size++;
    }
    struct bytes line = get_bytes(input, size);
    *input = ahead;
    return line;
}

void fuzz_one(struct bytes input)
{
    struct reader reader = reader_of(input);
    struct agent agent;
    json_host_reset_clock();
    start_node(&agent, json_pack("{s:{s:i}, s:[{s:i, s:i, s:i}]}", "bootstrap", "shards", 4,
                                 "replicas", "group", 0, "id", 1, "port", TOPOLOGY_PORT_FIRST));
    bool is_saved = agent__save_state(&agent);
    ASSERT(is_saved);
    for (uint32_t i = 0; i < RESPONSES_MAX && reader_left(&reader) > 0; i++) {
        next_response = take_line(&reader);
        uint64_t wait_ns = agent__heartbeat(&agent);
        ASSERT_CMP(wait_ns, >=, NS_PER_MS);
        ASSERT_CMP(wait_ns, <=, NS_PER_S);
        ASSERT(!agent.is_stopping);
        ASSERT(agent.was_in_contact || agent.problem[0] != '\0');
        check_restart(&agent);
    }
    stop_node(&agent);
    buf_deinit(&state_file);
}

#define RESPONSE(more) "{'cluster':'main','cluster_uid':9,'interval_ms':50," more "}\n"

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const char *const seeds[] = {
        RESPONSE("'controllers':[{'id':1,'address':'a.test:7402','leader':true}],"
                 "'live_neighbors':[],"
                 "'neighbors':['c.test:7400','[::1]:7400'],'repair_bytes_per_s':1000"),
        RESPONSE("'replicas':[{'group':1,'id':2,'port':49,'peers':'2=a.test:7449'}]")
            RESPONSE("'delete':[{'group':1,'id':2}],'attention':'its replica has no leader'"),
        RESPONSE("'neighbors':[]"),
        RESPONSE("'instance_id':5") RESPONSE("'instance_id':-6") RESPONSE("'instance_id':5"),
        RESPONSE("'certificate_ttl_ms':9000,'ca':'c','certificate':'n'")
            RESPONSE("'renewal_error':'no CA'"),
    };
    if (index >= sizeof(seeds) / sizeof(seeds[0])) {
        return false;
    }
    json_host_quote(seeds[index], out);
    return true;
}

/* NOLINTEND(bugprone-reserved-identifier) */
