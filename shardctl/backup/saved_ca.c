/* See saved_ca.h. */
#include "shardctl/backup/saved_ca.h"

#include "cluster/control/ca_bundle.h"
#include "proto/methods.h"
#include "shardctl/node/report.h"
#include "shardctl/node/rotate.h"

#define TRUST_WAIT_NS (120 * NS_PER_S)

/* `arguments` are from a backup, or NULL. */
static int call_ca(struct ctl *ctl, const char *action, json_t *arguments, struct json_call *call)
{
    *call = (struct json_call){.method = METHOD_CONTROLLER_ISSUE_CERTIFICATE,
                               .body = json_pack("{s:s}", "action", action),
                               .cluster_id = ctl->cluster_id,
                               .deadline_ns = ctl_deadline_ns(ctl),
                               .is_relayed = arguments != NULL};
    (void)json_object_update_missing(call->body, arguments);
    return json_call(ctl->controller, call);
}

/* The cluster has no nodes, uses the operator's own CA, or has retired the CA in question. */
static bool has_other_ca(int error)
{
    return error == ERR_UNSUPPORTED || error == ERR_NOT_FOUND;
}

int saved_ca_fetch(struct ctl *ctl, const struct place *place, struct manifest *manifest)
{
    if (!place->encrypted || ctl->tls_ca == NULL || saved_policy_is_denied(&manifest->policy)) {
        return CTL_DONE;
    }
    struct json_call call;
    int error = call_ca(ctl, "export", NULL, &call);
    free(manifest->ca);
    manifest->ca = error == 0 ? json_dumps(call.reply, JSON_COMPACT) : NULL;
    json_decref(call.reply);
    /* A runner that has just lost its access must not complete a backup without the CA. */
    bool may_omit = has_other_ca(error) || (error == ERR_DENIED && place->fence == NULL);
    return error == 0 || may_omit ? CTL_DONE : ctl_fail_error(ctl, error, true, call.text);
}

const char *saved_ca_find(const struct catalog *catalog, const struct catalog_entry *backup)
{
    for (size_t i = catalog->count; i-- > 0;) {
        const struct manifest *manifest = &catalog->entries[i].manifest;
        if (manifest->ca != NULL && manifest->foundation == backup->manifest.foundation) {
            return manifest->ca;
        }
        if (&catalog->entries[i] == backup) {
            break; /* an older backup's CA may have been retired */
        }
    }
    return NULL;
}

static bool is_old_ca_needed(struct ctl *ctl, int *code)
{
    json_t *report = NULL;
    *code = report_fetch(ctl, &report);
    const json_t *issued = json_object_get(json_object_get(report, "certificates"), "issued");
    bool is_needed = *code != CTL_DONE || ctl->profile == NULL;
    for (size_t i = 0; i < json_array_size(issued); i++) {
        is_needed |= json_flag(json_array_get(issued, i), "needs_reissue");
    }
    json_decref(report);
    return is_needed;
}

/* First revokes the keys of the backup's machines. */
static int import(struct ctl *ctl, json_t *ca, struct json_call *call)
{
    json_t *machines =
        json_pack("{s:s, s:O*}", "ca", json_text(ca, "ca"), "nodes", json_object_get(ca, "nodes"));
    int error = call_ca(ctl, "exclude", machines, call);
    json_decref(machines);
    if (error != 0) {
        return error;
    }
    json_decref(call->reply);
    (void)json_object_del(ca, "nodes");
    return call_ca(ctl, "import", ca, call);
}

static int rotate_to(struct ctl *ctl, json_t *ca, bool may_finish, const char **outcome)
{
    struct json_call call;
    int error = import(ctl, ca, &call);
    bool is_rotating = json_flag(call.reply, "rotating");
    json_decref(call.reply);
    if (has_other_ca(error)) {
        (void)fprintf(stderr, "warning: the backup's CA is not restored: %s\n", call.text);
        return CTL_DONE;
    }
    if (error != 0) {
        return ctl_fail_error(ctl, error, false, call.text);
    }
    int code = rotate_await_trust(ctl);
    if (code == CTL_DONE && is_rotating && may_finish && !is_old_ca_needed(ctl, &code)) {
        code = rotate_finish(ctl, false);
        is_rotating = false;
    }
    *outcome = is_rotating ? "rotating" : "restored";
    return code;
}

/* The next CA's certificates are imported with it. Before that, they would count as the target
 * cluster's own, and block the rotation to the first CA. */
static void defer_records(json_t *ca, json_t *next)
{
    const struct ca_id id = ca_issuer_id(bytes_of_string(json_text(next, "ca")));
    json_t *records = json_object_get(ca, "issued");
    json_t *deferred = json_array();
    for (size_t i = json_array_size(records); i-- > 0;) {
        if (strcmp(json_text(json_array_get(records, i), "ca"), id.text) == 0) {
            (void)json_array_insert(deferred, 0, json_array_get(records, i));
            (void)json_array_remove(records, i);
        }
    }
    (void)json_object_set_new(next, "issued", deferred);
}

/* report_goal_fn */
static bool nodes_have_bundle(const json_t *report, const void *context, char *missing, size_t size)
{
    (void)context;
    const char *node = json_text(json_object_get(report, "certificates"), "waiting_for");
    (void)snprintf(missing, size, "node %s does not trust the old CA yet", node);
    return node[0] == '\0';
}

/* Applications may still have certificates of a CA whose key a recovery has lost. */
static int trust_lost(struct ctl *ctl, json_t *ca, const char **outcome)
{
    struct json_call call;
    json_t *report = NULL;
    int error = call_ca(ctl, "import-lost", ca, &call);
    json_decref(call.reply);
    if (has_other_ca(error)) {
        (void)fprintf(stderr, "warning: the backup's old CA is not restored: %s\n", call.text);
        return CTL_DONE;
    }
    int code = error != 0 ? ctl_fail_error(ctl, error, false, call.text)
                          : report_await(ctl, nodes_have_bundle, NULL, TRUST_WAIT_NS, &report);
    if (json_text(json_object_get(report, "certificates"), "rotation")[0] != '\0') {
        (void)fprintf(stderr, "note: the CA rotation that a recovery began continues. Certificates "
                              "of the old CA work "
                              "with the current ca.pem; see 'shardctl cert status'\n");
        *outcome = "rotating";
    }
    json_decref(report);
    return code;
}

int saved_ca_restore(struct ctl *ctl, const char *saved, bool is_unused, const char **outcome)
{
    json_t *ca = json_loads(saved, 0, NULL);
    json_t *next = json_object_get(ca, "next");
    bool has_lost = json_object_get(ca, "lost") != NULL;
    if (next != NULL) {
        defer_records(ca, next);
    }
    *outcome = "kept";
    int code = rotate_to(ctl, ca, is_unused, outcome);
    if (code == CTL_DONE && strcmp(*outcome, "rotating") == 0) {
        (void)fprintf(stderr,
                      "warning: the backup's certificates do not work yet, because this cluster's "
                      "own CA may be in use. Renew its certificates, including yours, and run "
                      "'shardctl cert rotate finish'%s\n",
                      next != NULL || has_lost ? ". Then repeat the restore" : "");
    } else if (code == CTL_DONE && strcmp(*outcome, "restored") == 0 && next != NULL) {
        (void)fprintf(stderr, "note: the backup was taken during a CA rotation, which continues; "
                              "see 'shardctl cert status'\n");
        code = rotate_to(ctl, next, false, outcome);
    } else if (code == CTL_DONE && strcmp(*outcome, "restored") == 0 && has_lost) {
        code = trust_lost(ctl, ca, outcome);
    }
    json_decref(ca);
    return code;
}
