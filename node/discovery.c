/* See discovery.h.
 *
 * A search probes the nodes in --join and the neighbors. That list may lack the controllers'
 * machines, so these give their address when they search, and the others pass it on.
 *
 * With the built-in CA, probes use the plaintext port, because a node that has moved has no
 * certificate for its address yet. Answers are therefore only hints: TLS later verifies that the
 * node has the certificate of a host that belongs to the cluster. */
#include "node/discovery.h"

#include "base/node/link.h"
#include "server/auth/auth.h"

#define SEARCH_INTERVAL_NS (5 * NS_PER_S)

static struct replica_status own_controller(struct agent *agent)
{
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    struct replica_status newest = {0};
    size_t count = agent->supervisor != NULL ? supervisor_list(agent->supervisor, replicas) : 0;
    for (size_t i = 0; i < count; i++) {
        if (replicas[i].name.group_id == 0 && replicas[i].name.id > newest.name.id) {
            newest = replicas[i];
        }
    }
    return newest;
}

static void remember_searcher(struct agent *agent, const char *text)
{
    char address[ADDRESS_BYTES_MAX];
    bool is_new = text[0] != '\0' && topology_parse_address(bytes_of_string(text), address) == 0;
    pthread_mutex_lock(&agent->mutex);
    for (size_t i = 0; i < PROBE_SEARCHERS && is_new; i++) {
        is_new = strcmp(agent->searchers[i], address) != 0;
    }
    if (is_new) {
        memcpy(agent->searchers[agent->searcher_count++ % PROBE_SEARCHERS], address,
               sizeof(address));
    }
    pthread_mutex_unlock(&agent->mutex);
}

void discovery_answer(struct agent *agent, const json_t *request, json_t *answer)
{
    if (!json_flag(request, "search")) {
        return;
    }
    remember_searcher(agent, json_text(request, "from"));
    json_t *searchers = json_array();
    pthread_mutex_lock(&agent->mutex);
    for (size_t i = 0; i < PROBE_SEARCHERS && i < agent->searcher_count; i++) {
        (void)json_array_append_new(searchers, json_string(agent->searchers[i]));
    }
    pthread_mutex_unlock(&agent->mutex);
    const struct replica_status controller = own_controller(agent);
    const struct issuer_summary certificate = agent__read_certificate(agent);
    (void)json_object_update_new(
        answer, json_pack("{s:I, s:I, s:i, s:s, s:s, s:o}", "id", (json_int_t)agent->id,
                          "controller", (json_int_t)controller.name.id, "port",
                          (int)controller.port_offset, "host", certificate.host, "former_host",
                          certificate.former_host, "searchers", searchers));
}

/* ---- searching ---- */

struct search {
    size_t count;
    size_t given_count; /* the first ones: this node, and those in --join */
    struct probe probes[DISCOVERY_NODES_MAX];
};

static void add_candidate(struct search *search, const char *address)
{
    bool is_new = address != NULL && address[0] != '\0' && search->count < DISCOVERY_NODES_MAX;
    for (size_t i = 0; i < search->count && is_new; i++) {
        is_new = strcmp(search->probes[i].address, address) != 0;
    }
    if (is_new && topology_parse_address(bytes_of_string(address),
                                         search->probes[search->count].address) == 0) {
        search->count++;
    }
}

static void list_candidates(struct agent *agent, struct search *search)
{
    add_candidate(search, agent->address);
    for (uint32_t i = 0; i < agent->settings.join_count; i++) {
        add_candidate(search, agent->settings.join[i]);
    }
    search->given_count = search->count;
    add_candidate(search, json_text(agent->state, "address"));
    add_candidate(
        search, json_string_value(json_array_get(json_object_get(agent->state, "moved_from"), 0)));
    pthread_mutex_lock(&agent->mutex);
    for (size_t i = 0; i < PROBE_SEARCHERS; i++) {
        add_candidate(search, agent->searchers[i]);
    }
    pthread_mutex_unlock(&agent->mutex);
    const json_t *neighbors = json_object_get(agent->state, "neighbors");
    for (size_t i = 0; i < json_array_size(neighbors); i++) {
        add_candidate(search, json_string_value(json_array_get(neighbors, i)));
    }
}

/* The former host comes first, because a controller's rules may be from before the move. */
static bool choose_name(const struct agent *agent, const struct probe *probe, bool is_given,
                        char out[ADDRESS_BYTES_MAX])
{
    const char *names[] = {probe->former_host, probe->host};
    for (size_t i = 0; i < 2; i++) {
        if (names[i][0] != '\0' && auth_knows_host(agent__auth(agent), names[i])) {
            (void)snprintf(out, ADDRESS_BYTES_MAX, "%s", names[i]);
            return true;
        }
    }
    topology_host(probe->address, out);
    return is_given || auth_knows_host(agent__auth(agent), out);
}

/* This verdict stops the node, so it must not rest on a plaintext answer. */
static bool is_original(const struct agent *agent, const struct probe *hint, const char *name)
{
    struct probe probe = {0};
    if (hint->id != agent->id || hint->run_id == agent->run_id ||
        snprintf(probe.address, sizeof(probe.address), "%s@%s", name, hint->address) >=
            (int)sizeof(probe.address)) {
        return false;
    }
    probe_search(agent->rpc, 0, "", &probe, 1);
    return probe.error == 0 && probe.id == agent->id && probe.run_id != agent->run_id;
}

/* takes `fields`, and keeps the other fields that the link has. */
static void update_link(json_t *fields)
{
    char present[NODE_LINK_PEERS_BYTES_MAX];
    json_t *former = node_link_peers(present) ? json_loads(present, 0, NULL) : NULL;
    (void)json_object_update_missing(fields, former);
    if (!json_equal(fields, former)) {
        struct buf text = {0};
        json_append(fields, &text);
        buf_append(&text, "", 1);
        node_link_set_peers((const char *)text.data);
        buf_deinit(&text);
    }
    json_decref(former);
    json_decref(fields);
}

/* An empty controller accepts Raft traffic only from these addresses, which each heartbeat updates. */
static void publish_members(const struct agent *agent)
{
    const json_t *controllers = json_object_get(agent->state, "controllers");
    json_t *members = json_array();
    for (size_t i = 0; i < json_array_size(controllers); i++) {
        (void)json_array_append_new(
            members, json_string(json_text(json_array_get(controllers, i), "address")));
    }
    update_link(json_pack("{s:o}", "members", members));
}

/* With the operator's own CA, only --join says that a new host belongs to the cluster. */
static void publish(const struct agent *agent, const struct found_node *nodes, size_t count)
{
    const struct agent_settings *settings = &agent->settings;
    json_t *controllers = json_array();
    json_t *join = json_array();
    for (size_t i = 0; i < count; i++) {
        char address[ADDRESS_BYTES_MAX];
        if (nodes[i].controller_id != 0) {
            topology_address(nodes[i].address, nodes[i].controller_port_offset, address);
            (void)json_array_append_new(
                controllers, json_pack("{s:I, s:s, s:s}", "id", (json_int_t)nodes[i].controller_id,
                                       "address", address, "name", nodes[i].name));
        }
    }
    for (uint32_t i = 0; agent->security == AGENT_OWN_CA && i <= settings->join_count; i++) {
        (void)json_array_append_new(
            join, json_string(i < settings->join_count ? settings->join[i] : agent->address));
    }
    update_link(json_pack("{s:o, s:o}", "controllers", controllers, "join", join));
}

void discovery_run(struct agent *agent, struct discovery *out)
{
    bool is_builtin = agent->security == AGENT_BUILTIN_CA;
    struct search *search = mem_calloc(1, sizeof(*search));
    *out = (struct discovery){0};
    list_candidates(agent, search);
    probe_search(
        is_builtin ? agent->plaintext_rpc : agent->rpc, is_builtin ? TOPOLOGY_PORT_ENROLL : 0,
        own_controller(agent).name.id != 0 ? agent->address : "", search->probes, search->count);
    for (size_t i = 0; i < search->count; i++) {
        const struct probe *probe = &search->probes[i];
        struct found_node *node = &out->nodes[out->count];
        if (probe->error != 0 || !probe->is_member ||
            !choose_name(agent, probe, i < search->given_count, node->name)) {
            continue;
        }
        out->found_original |= is_original(agent, probe, node->name);
        memcpy(node->address, probe->address, sizeof(node->address));
        /* Under an alias, a controller would seem to have moved. */
        node->controller_id = strcmp(probe->node, probe->address) == 0 ? probe->controller_id : 0;
        node->controller_port_offset = probe->controller_port_offset;
        out->count++;
        for (size_t k = 0; k < PROBE_SEARCHERS; k++) {
            remember_searcher(agent, probe->searchers[k]);
        }
    }
    free(search);
    publish(agent, out->nodes, out->count);
    agent->has_searched = true;
}

void discovery_tend(struct agent *agent)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    publish_members(agent);
    if (agent->was_in_contact && agent->has_searched) {
        publish(agent, NULL, 0);
        agent->has_searched = false;
    }
    if (agent->was_in_contact || agent->is_refused || agent->search_due_ns == 0) {
        agent->search_due_ns = now_ns + SEARCH_INTERVAL_NS;
    } else if (now_ns >= agent->search_due_ns) {
        struct discovery discovery;
        discovery_run(agent, &discovery);
        agent->search_due_ns = clock_now_ns(clock_system()) + SEARCH_INTERVAL_NS;
    }
}
