/* The phases of a rotation (authority.h), and the commands that control it. All can be repeated. */
#include "shardctrler/placement/authority.h"

#include "base/log.h"

/* Gateways and clients read their files every ten seconds. Servers are signaled. */
#define CLIENTS_RELOAD_NS (11 * NS_PER_S)
#define SERVERS_RELOAD_NS (2 * NS_PER_S)
enum { RETIRED_MAX = 64, LOST_BYTES_MAX = 8 * 1024 };

static int enter(struct placement *placement, const char *phase)
{
    (void)json_object_set_new(placement->authority->section, "phase", json_string(phase));
    placement->authority->ready_ns = 0;
    int error = authority_commit(placement);
    if (error == 0) {
        log_event(LOG_INFO, "certificate.rotation", "phase=%s", phase[0] != '\0' ? phase : "done");
    }
    return error;
}

/* takes `item` */
static void append_bounded(json_t *array, json_t *item, size_t count_max)
{
    (void)json_array_append_new(array, item);
    if (json_array_size(array) > count_max) {
        (void)json_array_remove(array, 0);
    }
}

static void switch_ca(struct placement *placement, struct authority *authority)
{
    struct topology *topology = &placement->topology;
    json_t *section = authority->section;
    if (authority_has_lost_key(authority)) {
        const struct ca_id lost = ca_issuer_id(bytes_of_string(json_text(section, "other")));
        append_bounded(json_object_get(section, "retired"), json_string(lost.text), RETIRED_MAX);
        (void)json_object_del(section, "finishing");
        return;
    }
    const struct issuer old = authority_signer(placement, false);
    const struct issuer next = authority_signer(placement, true);
    append_bounded(json_object_get(section, "handovers"),
                   ca_sign_handover(&old, json_text(section, "other")), CA_HANDOVERS_MAX);
    append_bounded(json_object_get(section, "retired"), json_string(authority->node_ca.text),
                   RETIRED_MAX);
    json_t *old_certificate = json_of_buf(&topology->ca_certificate);
    buf_clear(&topology->ca_certificate);
    buf_clear(&topology->ca_key);
    buf_append_bytes(&topology->ca_certificate, next.certificate);
    buf_append_bytes(&topology->ca_key, next.key);
    (void)json_object_set_new(section, "other", old_certificate);
    (void)json_object_del(section, "other_key");
    (void)json_object_del(section, "finishing");
}

void authority_advance(struct placement *placement, uint64_t now_ns)
{
    struct authority *authority = authority_of(placement);
    if (authority_is_in(authority, "") ||
        (authority_is_in(authority, "reissue") && !json_flag(authority->section, "finishing")) ||
        authority_lagging_node(placement) != NULL) {
        authority->ready_ns = 0;
        return;
    }
    authority->ready_ns = authority->ready_ns != 0 ? authority->ready_ns : now_ns;
    if (now_ns - authority->ready_ns <
        (authority_is_in(authority, "retire") ? SERVERS_RELOAD_NS : CLIENTS_RELOAD_NS)) {
        return;
    }
    const char *next = "";
    if (authority_is_in(authority, "trust")) {
        next = "reissue";
    } else if (authority_is_in(authority, "reissue")) {
        switch_ca(placement, authority);
        next = "switch";
    } else if (authority_is_in(authority, "switch")) {
        (void)json_object_del(authority->section, "other");
        next = "retire";
    }
    (void)enter(placement, next); /* after a failure, a later call tries again */
}

/* ---- commands ---- */

static int begin(struct placement *placement, const struct issuer *next)
{
    (void)json_object_update_new(placement->authority->section,
                                 json_pack("{s:s%, s:s%}", "other", next->certificate.data,
                                           next->certificate.size, "other_key", next->key.data,
                                           next->key.size));
    return enter(placement, "trust");
}

static int rotate(struct placement *placement)
{
    if (!authority_is_in(authority_of(placement), "")) {
        return 0;
    }
    struct buf certificate = {0};
    struct buf key = {0};
    issuer_create_ca(placement__wall_ms(), &certificate, &key);
    /* A disk with the old key also has the tokens, which would yield certificates of the new CA. */
    placement->topology.tokens.count = 0;
    int error = begin(placement, &(struct issuer){buf_view(&certificate), buf_view(&key)});
    buf_deinit(&certificate);
    buf_deinit(&key);
    return error;
}

/* Before an import, which would make the certificates of the backup's machines valid here. */
static int exclude(struct placement *placement, const struct request *request)
{
    const struct authority *authority = authority_of(placement);
    const struct ca_id id = ca_issuer_id(bytes_of_string(json_text(request->body, "ca")));
    if (ca_ids_contain(authority->ids, id.text)) {
        return 0; /* the restore is repeated, or the backup is this cluster's */
    }
    return authority_revoke_former(placement, json_object_get(request->body, "nodes"),
                                   json_object_get(authority->section, "nodes"));
}

static int check_imported_workers(const struct placement *placement, struct request *request)
{
    for (size_t i = 0; i < placement->topology.nodes.count; i++) {
        const char *address = placement->topology.nodes.items[i].address;
        if (authority_has_worker(placement, json_object_get(request->body, "issued"), address)) {
            return placement__refuse(request, ERR_EXISTS,
                                     "the backup's CA has certified a worker at the host of node "
                                     "%.100s; move that node",
                                     address);
        }
    }
    return 0;
}

/* Continues the rotation that a recovery began in the backup's cluster. */
static int import_lost(struct placement *placement, struct request *request)
{
    const struct authority *authority = authority_of(placement);
    struct bytes lost = bytes_of_string(json_text(request->body, "lost"));
    const struct ca_id id = ca_issuer_id(lost);
    if (lost.size == 0 || lost.size > LOST_BYTES_MAX || lost.data[lost.size - 1] != '\n' ||
        id.text[0] == '\0' || !ca_bundle_has_signed(lost, lost)) {
        return placement__refuse(request, ERR_INVALID, "this is not the certificate of a CA");
    }
    if (ca_ids_contain(authority->ids, id.text)) {
        return 0; /* the restore is repeated, or this cluster has retired it */
    }
    if (!authority_is_in(authority, "")) {
        return placement__refuse(request, ERR_EXISTS,
                                 "a CA rotation is in progress; run 'shardctl cert rotate finish'");
    }
    (void)json_object_set(authority->section, "other", json_object_get(request->body, "lost"));
    return enter(placement, "reissue");
}

/* Starts a rotation to the CA of a backup. The reply says whether one is in progress. */
static int import(struct placement *placement, struct request *request)
{
    const struct authority *authority = authority_of(placement);
    const struct issuer next = {bytes_of_string(json_text(request->body, "ca")),
                                bytes_of_string(json_text(request->body, "ca_key"))};
    const struct ca_id id = ca_issuer_id(next.certificate);
    json_t *retired = json_object_get(authority->section, "retired");
    if (!ca_is_usable(&next)) {
        return placement__refuse(request, ERR_INVALID, "this is not a built-in CA with its key");
    }
    if (ca_ids_contain(retired, id.text)) {
        return placement__refuse(request, ERR_UNSUPPORTED, "this cluster has retired that CA");
    }
    bool is_done = strcmp(id.text, authority->node_ca.text) == 0 &&
                   !authority_is_in(authority, "switch") && !authority_is_in(authority, "retire");
    (void)json_object_set_new(request->reply, "rotating", json_boolean(!is_done));
    if (ca_ids_contain(authority->ids, id.text)) {
        return 0;
    }
    if (!authority_is_in(authority, "")) {
        return placement__refuse(request, ERR_EXISTS,
                                 "a CA rotation is in progress; run 'shardctl cert rotate finish'");
    }
    /* Applications may still have these in their ca.pem. */
    const json_t *former = json_object_get(request->body, "retired");
    for (size_t i = 0; i < json_array_size(former) && json_array_size(retired) < RETIRED_MAX; i++) {
        const char *text = json_string_value(json_array_get(former, i));
        if (text != NULL && strlen(text) < sizeof(id.text) && strcmp(text, id.text) != 0 &&
            !ca_ids_contain(authority->ids, text)) {
            (void)json_array_append_new(retired, json_string(text));
        }
    }
    int error = check_imported_workers(placement, request);
    if (error != 0) {
        placement->authority->version = 0; /* discards the changes */
        return error;
    }
    error = authority_add_records(placement, request, json_object_get(request->body, "issued"));
    return error != 0 ? error : begin(placement, &next);
}

static int check_reissued(const struct placement *placement, struct request *request)
{
    uint64_t omitted_count = 0;
    json_t *issued = authority_issued_json(placement, &omitted_count);
    int error = 0;
    for (size_t i = 0; i < json_array_size(issued) && error == 0; i++) {
        const json_t *record = json_array_get(issued, i);
        if (json_flag(record, "needs_reissue") && json_uint(record, "count") != 0) {
            error = placement__refuse(request, ERR_INVALID,
                                      "the old CA has issued too many certificates to track their "
                                      "renewal; check that all are renewed, and add --force");
        } else if (json_flag(record, "needs_reissue")) {
            error =
                placement__refuse(request, ERR_INVALID,
                                  "user '%.64s' has a certificate of the old CA (serial %.40s); "
                                  "renew or revoke all that 'shardctl cert status' marks, or "
                                  "add --force",
                                  json_text(record, "user"), json_text(record, "serial"));
        }
    }
    json_decref(issued);
    return error;
}

static int finish(struct placement *placement, struct request *request)
{
    const struct authority *authority = authority_of(placement);
    if (authority_is_in(authority, "trust")) {
        return placement__refuse(request, ERR_INVALID, "the nodes do not trust the new CA yet");
    }
    if (!authority_is_in(authority, "reissue") || json_flag(authority->section, "finishing")) {
        return 0;
    }
    const struct rpc_caller *caller = rpc_call_caller(request->call);
    const struct ca_id ca = ca_issuer_id(bytes_of_string(caller->certificate));
    if (strcmp(ca.text, authority->user_ca.text) != 0) {
        return placement__refuse(request, ERR_INVALID,
                                 "your own certificate is from the old CA, so you would lose "
                                 "access; renew it with 'shardctl cert issue'");
    }
    int error = json_flag(request->body, "force") ? 0 : check_reissued(placement, request);
    if (error != 0) {
        return error;
    }
    (void)json_object_set_new(authority->section, "finishing", json_true());
    return authority_commit(placement);
}

/* The reply, and its `next` while users have certificates of two CAs, are arguments for import.
 * `lost` has the trusted CAs without a key. ca_crc in backups.c must cover the same certificates. */
static int export_keys(const struct placement *placement, struct request *request)
{
    const struct authority *authority = authority_of(placement);
    const json_t *section = authority->section;
    json_t *next = authority_is_in(authority, "reissue") && !authority_has_lost_key(authority)
                       ? json_pack("{s:s, s:s}", "ca_key", json_text(section, "other_key"), "ca",
                                   json_text(section, "other"))
                       : NULL;
    (void)json_object_update_new(request->reply,
                                 json_pack("{s:o, s:o, s:O, s:o, s:o*}", "ca_key",
                                           json_of_buf(&placement->topology.ca_key), "ca",
                                           json_of_buf(&placement->topology.ca_certificate),
                                           "retired", json_object_get(section, "retired"), "issued",
                                           issued_list_json(&authority->issued), "next", next));
    (void)json_object_set(request->reply, "nodes", json_object_get(section, "nodes"));
    if (authority_has_lost_key(authority)) {
        (void)json_object_set(request->reply, "lost", json_object_get(section, "other"));
    }
    return 0;
}

int authority_act(struct placement *placement, struct request *request)
{
    const char *action = json_text(request->body, "action");
    request->reply = json_object();
    if (strcmp(action, "export") == 0) {
        return export_keys(placement, request);
    }
    const char *node = authority_unmanaged_node(placement, false);
    if (node != NULL) {
        return placement__refuse(request, ERR_UNSUPPORTED,
                                 "the cluster cannot change the CA of node %.100s, which runs with "
                                 "--tls-ca",
                                 node);
    }
    return strcmp(action, "rotate") == 0        ? rotate(placement)
           : strcmp(action, "exclude") == 0     ? exclude(placement, request)
           : strcmp(action, "import") == 0      ? import(placement, request)
           : strcmp(action, "import-lost") == 0 ? import_lost(placement, request)
           : strcmp(action, "finish") == 0
               ? finish(placement, request)
               : placement__refuse(request, ERR_INVALID, "unknown action '%.64s'", action);
}
