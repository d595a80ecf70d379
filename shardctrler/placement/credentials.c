/* Secures a new cluster, and issues certificates to nodes and users. */
#include "shardctrler/placement/authority.h"

#include "base/log.h"
#include "base/rng.h"
#include "cluster/policy/user_names.h"
#include "server/auth/servers.h"
#include "shardctrler/host_tracker.h"

static_assert((int)JOIN_KEY_BYTES == (int)TOPOLOGY_TOKEN_KEY_BYTES,
              "the topology stores join keys");

bool placement__caller_is(struct request *request, const char *address)
{
    const struct rpc_caller *caller = rpc_call_caller(request->call);
    struct servers servers = {0};
    servers_add(&servers, address);
    bool matches = !caller->is_certified || servers_know(&servers, caller);
    servers_deinit(&servers);
    return matches;
}

/* ---- roles ---- */

void placement__read_roles(const struct placement *placement, struct roles *out)
{
    struct buf bytes = {0};
    roles_init(out);
    config_machine_roles(placement->options.machine, &bytes);
    (void)!roles_decode(buf_view(&bytes), out); /* the state machine has just encoded them */
    buf_deinit(&bytes);
}

/* gives *out: see roles_excerpt. */
static void read_user(const struct placement *placement, const char *name, struct roles *out)
{
    const struct roles_filter filter = roles_filter_of(name, "");
    config_machine_roles_excerpt(placement->options.machine, &filter, out);
}

int placement__change_roles(struct placement *placement, const struct roles_change *change)
{
    struct msg_change_roles_request message = {.change = *change};
    struct buf request = {0};
    message.change.at_ms = placement__wall_ms();
    message.change.foundation = node_foundation(placement->options.node);
    msg_change_roles_request_encode(&message, &request);
    int error = placement__propose(
        placement, config_command_for_roles(node_members_level(placement->options.node)), &request);
    return error == ERR_EXISTS ? 0 : error;
}

int placement__update_hosts(struct placement *placement)
{
    struct roles roles;
    struct buf hosts = {0};
    int error = 0;
    read_user(placement, "", &roles);
    if (roles.enabled) {
        host_tracker_list(placement->options.node, placement->options.machine, &hosts);
        error = placement__change_roles(placement,
                                        &(struct roles_change){.kind = ROLES_SET_HOSTS,
                                                               .hosts = buf_view(&hosts),
                                                               .secret = rng_seed_from_system()});
    }
    roles_deinit(&roles);
    buf_deinit(&hosts);
    return error;
}

int placement__revoke(struct placement *placement, const struct certificate_id *id)
{
    struct roles roles;
    struct buf encoded = {0};
    certificate_id_encode(id, &encoded);
    struct roles_change change = {.kind = ROLES_CERTIFICATE_REVOKE,
                                  .certificate = buf_view(&encoded)};
    placement__read_roles(placement, &roles);
    /* The state machine accepts this change only in the name of an administrator. */
    for (uint32_t i = 0; i < roles.user_count && change.by[0] == '\0'; i++) {
        if ((roles_rights(&roles, &roles.users[i]) & RIGHT_ADMIN) != 0) {
            (void)snprintf(change.by, sizeof(change.by), "%s", roles.users[i].name);
        }
    }
    int error = placement__change_roles(placement, &change);
    log_event(error == 0 ? LOG_INFO : LOG_WARN, "certificate.revocation", "serial=%s result=%s",
              id->serial, err_name(error));
    roles_deinit(&roles);
    buf_deinit(&encoded);
    return error;
}

static int add_user(struct placement *placement, const char *user, const char *role)
{
    struct roles_change change = {.kind = ROLES_USER_ADD};
    (void)snprintf(change.user, sizeof(change.user), "%s", user);
    (void)snprintf(change.role, sizeof(change.role), "%s", role);
    int error = placement__change_roles(placement, &change);
    change.kind = ROLES_USER_GRANT;
    return error != 0 ? error : placement__change_roles(placement, &change);
}

/* The hosts get the role `node`, because the list of hosts has only those that have joined. */
static int enable_authorization(struct placement *placement, const char *admin, const json_t *hosts)
{
    struct roles roles;
    placement__read_roles(placement, &roles);
    bool is_enabled = roles.enabled;
    roles_deinit(&roles);
    if (is_enabled) {
        return 0;
    }
    int error = add_user(placement, admin, ROLES_ADMIN);
    for (size_t i = 0; i < json_array_size(hosts) && error == 0; i++) {
        const char *host = json_string_value(json_array_get(hosts, i));
        error = host != NULL ? add_user(placement, host, ROLES_NODE) : ERR_INVALID;
    }
    struct roles_change enable = {.kind = ROLES_ENABLE};
    (void)snprintf(enable.by, sizeof(enable.by), "%s", admin);
    return error != 0 ? error : placement__change_roles(placement, &enable);
}

/* ---- the first node ---- */

static int begin_cluster(struct placement *placement, struct request *request,
                         const struct topology_node *node)
{
    const json_t *bootstrap = json_object_get(request->body, "bootstrap");
    struct topology *topology = &placement->topology;
    struct node_status status;
    node_status(placement->options.node, &status);
    if (config_machine_latest_number(placement->options.machine) != 0 ||
        status.raft.membership.count != 1) {
        return placement__refuse(request, ERR_EXISTS, "these controllers already have a cluster");
    }
    uint64_t nodes = json_uint(bootstrap, "initial_nodes");
    topology->settings.initial_nodes =
        nodes < TOPOLOGY_NODES_MAX ? (uint32_t)nodes : TOPOLOGY_NODES_MAX;
    topology->last_replica_id = status.raft.id;
    topology_add_replica(
        topology, &(struct topology_replica){0, status.raft.id, node->id, TOPOLOGY_PORT_FIRST});
    const char *problem = settings_apply(&topology->settings, bootstrap);
    if (problem != NULL) {
        return placement__refuse(request, ERR_INVALID, "%s", problem);
    }
    struct buf balance = {0};
    msg_change_jobs_request_encode(
        &(struct msg_change_jobs_request){.action = MSG_JOB_BALANCE, .on = true}, &balance);
    return placement__propose(placement, CONFIG_COMMAND_CHANGE_JOBS, &balance);
}

int placement__bootstrap(struct placement *placement, struct request *request,
                         const struct topology_node *node)
{
    const json_t *bootstrap = json_object_get(request->body, "bootstrap");
    struct topology *topology = &placement->topology;
    /* A repeated request has no effect, and neither has one to a cluster that has grown. */
    bool is_alone = topology->nodes.count == 1 && topology->nodes.items[0].id == node->id;
    if (topology->nodes.count > 0 && (!is_alone || topology->ca_key.size > 0)) {
        return 0;
    }
    int error = is_alone ? 0 : begin_cluster(placement, request, node);
    const char *admin = json_text(bootstrap, "admin");
    if (error == 0 && admin[0] != '\0') {
        error = enable_authorization(placement, admin, json_object_get(bootstrap, "hosts"));
    }
    struct join_key key;
    /* Without a CA, each repeated request would add the token again. */
    if (error == 0 && json_text(bootstrap, "ca_key")[0] != '\0' &&
        join_key_parse(json_text(bootstrap, "token_key"), &key)) {
        uint64_t now_ms = placement__wall_ms();
        struct topology_token token = {.expires_ms = now_ms + json_uint(bootstrap, "token_ttl_ms"),
                                       .is_initial = true,
                                       .created_ms = now_ms};
        memcpy(token.key, key.bytes, sizeof(token.key));
        ARRAY_PUSH(&topology->tokens, token);
        buf_append_bytes(&topology->ca_key, bytes_of_string(json_text(bootstrap, "ca_key")));
        buf_append_bytes(&topology->ca_certificate, bytes_of_string(json_text(bootstrap, "ca")));
    }
    return error;
}

/* ---- certificates ---- */

static int certify(struct placement *placement, struct request *request,
                   struct issuer_subject subject)
{
    if (placement->topology.ca_key.size == 0) {
        return authority_check_in_use(placement, request);
    }
    int error = placement__check_time(placement);
    if (error != 0) {
        return error;
    }
    const struct issuer issuer = authority_signer(placement, subject.user != NULL);
    struct buf certificate = {0};
    subject.public_key = bytes_of_string(json_text(request->body, "public_key"));
    if (issuer_sign(&issuer, &subject, placement__wall_ms(), &certificate) != 0) {
        return placement__refuse(request, ERR_INVALID,
                                 "the public key is invalid, or the name has over 64 characters");
    }
    log_event(LOG_INFO, "certificate.issued", "user=\"%s\" host=\"%s\"",
              subject.user != NULL ? subject.user : "", subject.host != NULL ? subject.host : "");
    request->reply = request->reply != NULL ? request->reply : json_object();
    (void)json_object_set_new(request->reply, "certificate", json_of_buf(&certificate));
    (void)json_object_set_new(request->reply, "ca", json_of_buf(&authority_of(placement)->bundle));
    (void)json_object_set(request->reply, "ca_ids", authority_of(placement)->ids);
    buf_deinit(&certificate);
    return 0;
}

bool placement__authorizes(const struct placement *placement)
{
    struct roles roles;
    read_user(placement, "", &roles);
    bool enabled = roles.enabled;
    roles_deinit(&roles);
    return enabled;
}

/* A certificate authenticates the user that its host is named after. */
static int check_host(const struct placement *placement, struct request *request,
                      const char *address)
{
    char host[ADDRESS_BYTES_MAX];
    struct roles roles;
    topology_host(address, host);
    read_user(placement, host, &roles);
    uint32_t rights = roles_rights(&roles, roles_find_user(&roles, host));
    roles_deinit(&roles);
    return (rights & ~(uint32_t)RIGHT_NODE) == 0
               ? 0
               : placement__refuse(request, ERR_EXISTS,
                                   "a user is named '%s', like this host; give the node another "
                                   "name or its IP address with --listen",
                                   host);
}

/* A certificate for a second key would survive the revocation of the node's pin. */
static int check_own_key(struct request *request)
{
    json_t *own = ca_certified_key(bytes_of_string(rpc_call_caller(request->call)->certificate));
    bool is_own = own == NULL || json_equal(own, json_object_get(request->body, "public_key"));
    json_decref(own);
    return is_own ? 0
                  : placement__refuse(request, ERR_DENIED,
                                      "a new key needs a join token; delete tls/node.pem, and "
                                      "restart the node with --token");
}

int placement__certify_node(struct placement *placement, struct request *request,
                            const char *address)
{
    return placement__certify_move(placement, request, address, NULL);
}

int placement__certify_move(struct placement *placement, struct request *request,
                            const char *address, const char *former)
{
    char host[ADDRESS_BYTES_MAX];
    char former_host[ADDRESS_BYTES_MAX];
    topology_host(address, host);
    topology_host(former != NULL ? former : address, former_host);
    const struct issuer_subject subject = {.host = host,
                                           .former_host = former != NULL ? former_host : NULL,
                                           .epoch = authority_epoch(placement),
                                           .cluster_uid = placement->topology.cluster_uid,
                                           .ttl_ms =
                                               placement->topology.settings.certificate_ttl_ms};
    int error = check_host(placement, request, address);
    error = error != 0 || request->handler == placement__enroll ? error : check_own_key(request);
    error = error != 0 ? error : certify(placement, request, subject);
    /* The key list may have only the node's common name, which a move changes. */
    return error != 0 || former == NULL ? error : authority_pin_enrolled(placement, request);
}

static int check_token(struct placement *placement, struct request *request, bool for_admin)
{
    const struct topology *topology = &placement->topology;
    for (size_t i = 0; i < topology->tokens.count; i++) {
        const struct topology_token *token = &topology->tokens.items[i];
        memcpy(request->key.bytes, token->key, sizeof(token->key));
        if (!join_mac_matches(&request->key, BYTES_EMPTY, request->message.json,
                              request->message.mac)) {
            continue;
        }
        if (for_admin && (!token->is_initial || placement__token_has_expired(token))) {
            return placement__refuse(request, ERR_EXISTS,
                                     "the cluster is already initialized, and this token no longer "
                                     "grants the administrator's certificate");
        }
        if (placement__token_has_expired(token)) {
            return placement__refuse(request, ERR_DENIED,
                                     "the join token has expired; create another one with "
                                     "'shardctl node token'");
        }
        request->is_signed = true;
        return 0;
    }
    if (log_rate_limit(&placement->token_warned_ns, clock_now_ns(clock_system()), NS_PER_S)) {
        log_event(LOG_WARN, "placement.token_refused", "forwarded_by=%s",
                  rpc_call_peer(request->call));
    }
    return placement__refuse(request, ERR_DENIED, "the join token is not valid for this cluster");
}

/* A single machine that grows registers its token before `shardctl init` runs, with the default TTL.
 * Any other TTL is only shortened, so that a repeated request cannot keep the token alive. */
static int apply_token_ttl(struct placement *placement, const struct request *request)
{
    uint64_t ttl_ms = json_uint(request->body, "token_ttl_ms");
    if (ttl_ms == 0 || ttl_ms == ISSUER_DAY_MS || ttl_ms > ISSUER_TTL_MS_MAX) {
        return 0; /* shardctl sends the default if the flag is absent */
    }
    uint64_t expires_ms = placement__wall_ms() + ttl_ms;
    for (size_t i = 0; i < placement->topology.tokens.count; i++) {
        struct topology_token *token = &placement->topology.tokens.items[i];
        bool has_default = token->expires_ms == token->created_ms + ISSUER_DAY_MS;
        if (token->is_initial && (has_default || expires_ms < token->expires_ms)) {
            token->expires_ms = expires_ms;
            return placement__commit(placement) == 0 ? 0 : ERR_BUSY;
        }
    }
    return 0;
}

int placement__enroll(struct placement *placement, struct request *request)
{
    if (json_object_get(request->body, "outdated_certificate") != NULL) {
        return authority_catch_up(placement, request);
    }
    bool for_admin = json_flag(request->body, "admin");
    int error = placement__check_time(placement);
    error = error != 0 ? error : check_token(placement, request, for_admin);
    if (error == 0 && for_admin) {
        error = certify(placement, request,
                        (struct issuer_subject){.user = ISSUER_ADMIN, .ttl_ms = ISSUER_TTL_MS_MAX});
        error = error != 0 ? error : authority_record(placement, request, ISSUER_ADMIN);
        error = error != 0 ? error : apply_token_ttl(placement, request);
    } else if (error == 0) {
        char address[ADDRESS_BYTES_MAX];
        if (topology_parse_address(bytes_of_string(json_text(request->body, "address")), address)) {
            return placement__refuse(request, ERR_INVALID, "the node's address is invalid");
        }
        error = authority_check_in_use(placement, request);
        error = error != 0 ? error : authority_check_unreserved(placement, request, address);
        error = error != 0 ? error : placement__certify_node(placement, request, address);
        error = error != 0 ? error : placement__register(placement, request);
        error = error != 0 ? error : authority_pin_enrolled(placement, request);
    }
    if (error == 0) {
        (void)json_object_set_new(request->reply, "cluster",
                                  json_string(placement->options.cluster));
        (void)json_object_set_new(request->reply, "controllers",
                                  placement__controllers_json(placement));
    }
    return error;
}

/* The machine of a controller has the CA's key on its disk. So it may issue certificates too, which
 * is how an operator who has lost all credentials regains access. */
static bool may_issue(const struct placement *placement, struct request *request)
{
    struct node_status status;
    node_status(placement->options.node, &status);
    const struct rpc_caller *caller = rpc_call_caller(request->call);
    bool may = auth_still_admits(placement->options.auth, METHOD_CONTROLLER_CHANGE_NODES, caller);
    bool is_node =
        caller->token[0] == '\0' && caller->common_name != NULL &&
        strncmp(caller->common_name, ISSUER_NODE_PREFIX, strlen(ISSUER_NODE_PREFIX)) == 0;
    for (uint32_t i = 0; i < status.raft.membership.count && !may; i++) {
        may = is_node && placement__caller_is(request, status.raft.membership.members[i].address);
    }
    return may;
}

/* Plain TLS clients would take such a certificate for the node's. */
static bool names_a_node(const struct topology *topology, const char *name)
{
    struct servers servers = {0};
    for (size_t i = 0; i < topology->nodes.count; i++) {
        servers_add(&servers, topology->nodes.items[i].address);
    }
    bool names =
        servers_know(&servers, &(struct rpc_caller){.is_certified = true, .common_name = name});
    servers_deinit(&servers);
    return names;
}

int placement__issue(struct placement *placement, struct request *request)
{
    const char *user = json_text(request->body, "user");
    const char *given_host = json_text(request->body, "host");
    uint64_t ttl_ms = json_uint(request->body, "ttl_ms");
    char address[ADDRESS_BYTES_MAX] = "";
    char host[ADDRESS_BYTES_MAX];
    if (!may_issue(placement, request) && !placement__is_backup_export(placement, request)) {
        return placement__refuse(request, ERR_DENIED,
                                 "only an administrator or a controller's machine may issue "
                                 "certificates");
    }
    int error = authority_check_in_use(placement, request);
    if (error != 0 || json_object_get(request->body, "action") != NULL) {
        return error != 0 ? error : authority_act(placement, request);
    }
    if (ttl_ms == 0 || ttl_ms > ISSUER_TTL_MS_MAX) {
        return placement__refuse(request, ERR_INVALID, "the TTL must be from 1ms to 3650d");
    }
    if (given_host[0] != '\0' &&
        topology_parse_address(bytes_of_string(given_host), address) != 0) {
        return placement__refuse(request, ERR_INVALID,
                                 "the host must be a DNS name, an IPv4 address or [IPv6]");
    }
    topology_host(address, host);
    if (names_a_node(&placement->topology, host[0] != '\0' ? host : user)) {
        return placement__refuse(request, ERR_INVALID,
                                 "'%.64s' names a node's host, so the certificate would be a "
                                 "server's; use another name, such as a DNS alias",
                                 host[0] != '\0' ? host : user);
    }
    struct roles roles;
    read_user(placement, user, &roles);
    const struct roles_user *found = user_names_find(&roles, user);
    char name[ROLES_NAME_BYTES_MAX];
    (void)snprintf(name, sizeof(name), "%s", found != NULL ? found->name : "");
    roles_deinit(&roles);
    if (name[0] == '\0') {
        return placement__refuse(request, ERR_NOT_FOUND,
                                 "there is no user '%.64s'; create it with 'shardctl user add'",
                                 user);
    }
    error = certify(placement, request,
                    (struct issuer_subject){
                        .user = name, .host = host[0] != '\0' ? host : NULL, .ttl_ms = ttl_ms});
    return error != 0 ? error : authority_record(placement, request, name);
}
