/* See bundle.h. Each node names its files, its replicas and some other nodes (node/diagnostics.h), so
 * the command finds the machines even if the controllers are down. The servers omit the secrets. */
#include "shardctl/support/bundle.h"

#include "base/containers/array.h"
#include "cluster/control/json_call.h"
#include "proto/methods.h"
#include "shardctl/support/fetch.h"
#include "shardctl/support/tarball.h"
#include "shardctl/view.h"

#include <errno.h>
#include <inttypes.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

struct bundle {
    struct ctl *ctl;
    struct tarball *archive;
    ARRAY(struct fetch) fetches; /* grows while it is processed */
    ARRAY(struct view_replica) replicas;
    json_t *asked;     /* a set of node addresses */
    json_t *described; /* the same, of nodes that have answered, as they name themselves */
    json_t *dirs;      /* a replica's address -> its directory in the archive */
    json_t *missing;
    size_t file_count;
    bool has_full_list; /* of the machines, from the controllers */
    bool was_admitted;  /* to a method for administrators */
    char denial[RPC_ERROR_TEXT_BYTES_MAX];
};

/* ---- output ---- */

static void add_text(struct bundle *bundle, const char *dir, const char *name, const char *text)
{
    tarball_add(bundle->archive, dir, name, bytes_of_string(text));
    bundle->file_count++;
}

/* takes `json` */
static void add_json(struct bundle *bundle, const char *dir, const char *name, json_t *json)
{
    char *text = json_dumps(json, JSON_INDENT(2) | JSON_REAL_PRECISION(6));
    add_text(bundle, dir, name, text != NULL ? text : "null");
    free(text);
    json_decref(json);
}

static void note_missing(struct bundle *bundle, const char *source, const char *what,
                         const char *why)
{
    (void)json_array_append_new(bundle->missing,
                                json_pack("{s:o?, s:o?, s:o?}", "source", json_string(source),
                                          "what", json_string(what), "why", json_string(why)));
}

/* ---- discovery ---- */

/* False: the set already has the key. */
static bool insert(json_t *set, const char *key)
{
    return json_object_get(set, key) == NULL && json_object_set_new(set, key, json_true()) == 0;
}

static void queue(struct bundle *bundle, const char *address, const char *method, const char *file)
{
    struct fetch fetch = {.method = method};
    (void)snprintf(fetch.address, sizeof(fetch.address), "%s", address);
    (void)snprintf(fetch.file, sizeof(fetch.file), "%s", file);
    ARRAY_PUSH(&bundle->fetches, fetch);
}

static void queue_node(struct bundle *bundle, const char *address)
{
    if (address != NULL && address[0] != '\0' && insert(bundle->asked, address)) {
        queue(bundle, address, METHOD_NODE_DIAGNOSTICS, "");
    }
}

static void name_file(const struct view_replica *replica, const char *extension,
                      char out[FETCH_FILE_BYTES_MAX])
{
    (void)snprintf(out, FETCH_FILE_BYTES_MAX, "%" PRIu64 "-%" PRIu64 ".%s", replica->group_id,
                   replica->id, extension);
}

/* `node` is "" for a replica that is run by hand. */
static void queue_replica(struct bundle *bundle, const char *node, uint64_t group_id,
                          const json_t *item)
{
    struct view_replica replica = {.group_id = group_id, .id = json_uint(item, "id")};
    char file[FETCH_FILE_BYTES_MAX];
    (void)snprintf(replica.address, sizeof(replica.address), "%s", json_text(item, "address"));
    if (json_object_get(bundle->dirs, replica.address) == NULL) {
        const char *dir = node[0] != '\0' ? node : replica.address;
        if (node[0] == '\0') {
            note_missing(bundle, dir, "log and settings", "the replica is run by hand");
        }
        (void)json_object_set_new(bundle->dirs, replica.address, json_string(dir));
        name_file(&replica, "prom", file);
        queue(bundle, replica.address, METHOD_ADMIN_METRICS, file);
        ARRAY_PUSH(&bundle->replicas, replica);
    }
}

/* A cluster without nodes has no report, but its config lists the replicas. */
static void queue_config(struct bundle *bundle)
{
    struct view view = {0};
    bundle->ctl->quiet = true;
    bundle->has_full_list =
        view_take(bundle->ctl, bundle->ctl->timeout_ns, VIEW_PLAIN, &view) == CTL_DONE;
    bundle->ctl->quiet = false;
    for (size_t i = 0; i < view.count; i++) {
        json_t *item = view_replica_json(&view.replicas[i]);
        queue_replica(bundle, "", view.replicas[i].group_id, item);
        json_decref(item);
    }
    view_deinit(&view);
}

static void take_description(struct bundle *bundle, const struct fetch *fetch)
{
    const char *cluster = json_text(fetch->reply, "cluster");
    const char *expected = bundle->ctl->cluster;
    size_t i = 0;
    const json_t *item = NULL;
    if (expected != NULL && cluster[0] != '\0' && strcmp(cluster, expected) != 0) {
        note_missing(bundle, fetch->address, "node", "it belongs to another cluster");
        return;
    }
    if (!insert(bundle->described, json_text(fetch->reply, "address"))) {
        return;
    }
    add_json(bundle, fetch->address, "node.json", json_incref(fetch->reply));
    json_array_foreach(json_object_get(fetch->reply, "files"), i, item)
    {
        if (json_string_length(item) > 0) {
            queue(bundle, fetch->address, METHOD_NODE_DIAGNOSTICS, json_string_value(item));
        }
    }
    json_array_foreach(json_object_get(fetch->reply, "replicas"), i, item)
    {
        queue_replica(bundle, fetch->address, json_uint(item, "group"), item);
    }
    /* The report is complete, whereas a node's list may include removed machines. */
    json_array_foreach(json_object_get(fetch->reply, "nodes"), i, item)
    {
        queue_node(bundle, bundle->has_full_list ? NULL : json_string_value(item));
    }
}

/* ---- collection ---- */

static void collect_report(struct bundle *bundle)
{
    struct ctl *ctl = bundle->ctl;
    struct json_call call = {.method = METHOD_CONTROLLER_REPORT,
                             .cluster_id = ctl->cluster_id,
                             .deadline_ns = ctl_deadline_ns(ctl)};
    size_t i = 0;
    size_t k = 0;
    const json_t *item = NULL;
    const json_t *replica = NULL;
    int error = json_call(ctl->controller, &call);
    if (error == ERR_UNSUPPORTED || error == ERR_NOT_FOUND) {
        queue_config(bundle);
    }
    if (error != 0) {
        note_missing(bundle, "controllers", "report.json",
                     call.text[0] != '\0' ? call.text : err_text(error));
        return;
    }
    bundle->has_full_list = true;
    json_array_foreach(json_object_get(call.reply, "nodes"), i, item)
    {
        queue_node(bundle, json_text(item, "name"));
    }
    json_array_foreach(json_object_get(call.reply, "groups"), i, item)
    {
        json_array_foreach(json_object_get(item, "replicas"), k, replica)
        {
            queue_replica(bundle, json_text(replica, "node"), json_uint(item, "id"), replica);
        }
    }
    add_json(bundle, "", "report.json", call.reply);
}

static void take_result(struct bundle *bundle, const struct fetch *fetch)
{
    bool is_replica = strcmp(fetch->method, METHOD_ADMIN_METRICS) == 0;
    const char *dir = is_replica ? json_text(bundle->dirs, fetch->address) : fetch->address;
    bundle->was_admitted |= fetch->error == 0;
    if (fetch->error == ERR_DENIED) {
        memcpy(bundle->denial, fetch->text, sizeof(bundle->denial));
    }
    if (fetch->error != 0) {
        note_missing(bundle, dir, fetch->file[0] != '\0' ? fetch->file : "node",
                     fetch->error == ERR_UNSUPPORTED && !is_replica ? "it is not a node"
                                                                    : fetch->text);
    } else if (fetch->file[0] == '\0') {
        take_description(bundle, fetch);
    } else {
        add_text(bundle, dir, fetch->file, json_text(fetch->reply, "text"));
    }
}

static size_t batch_size(size_t left)
{
    return left < FETCH_BATCH_MAX ? left : FETCH_BATCH_MAX;
}

static void collect_files(struct bundle *bundle)
{
    for (size_t next = 0; next < bundle->fetches.count;) {
        size_t count = batch_size(bundle->fetches.count - next);
        fetch_batch(bundle->ctl, &bundle->fetches.items[next], count);
        for (; count > 0; count--) {
            const struct fetch fetch = bundle->fetches.items[next++]; /* the array may move */
            take_result(bundle, &fetch);
            json_decref(fetch.reply);
        }
    }
}

static void collect_statuses(struct bundle *bundle)
{
    for (size_t i = 0; i < bundle->replicas.count; i++) {
        struct view_replica *replica = &bundle->replicas.items[i];
        const char *dir = json_text(bundle->dirs, replica->address);
        char file[FETCH_FILE_BYTES_MAX];
        if (i % FETCH_BATCH_MAX == 0) {
            view_ask(bundle->ctl, bundle->ctl->timeout_ns, VIEW_PLAIN, replica,
                     batch_size(bundle->replicas.count - i));
        }
        name_file(replica, "json", file);
        if (replica->error == 0) {
            add_json(bundle, dir, file, view_replica_json(replica));
        } else {
            note_missing(bundle, dir, file,
                         replica->text[0] != '\0' ? replica->text : err_text(replica->error));
        }
        view_replica_deinit(replica);
    }
}

static int collect(struct bundle *bundle)
{
    struct ctl *ctl = bundle->ctl;
    collect_report(bundle);
    char *list = mem_strdup(ctl->controllers);
    for (char *rest = list; rest != NULL && !bundle->has_full_list;) {
        queue_node(bundle, strsep(&rest, ", "));
    }
    free(list);
    collect_files(bundle);
    if (!bundle->was_admitted && bundle->denial[0] != '\0') {
        return ctl_fail_error(ctl, ERR_DENIED, true, bundle->denial);
    }
    collect_statuses(bundle);
    if (bundle->file_count == 0) {
        const json_t *last = json_array_get(bundle->missing, json_array_size(bundle->missing) - 1);
        return ctl_fail(ctl, CTL_UNREACHABLE,
                        "nothing was collected (%s: %s); name a running node in --controllers",
                        json_text(last, "source"), json_text(last, "why"));
    }
    add_json(bundle, "", "manifest.json",
             json_pack("{s:s, s:I, s:O}", "version", SHARDKV_VERSION, "unix_ms",
                       (json_int_t)(clock_wall_ns(ctl->clock) / NS_PER_MS), "missing",
                       bundle->missing));
    return CTL_DONE;
}

/* ---- the command ---- */

static void print_result(const struct bundle *bundle, const char *path)
{
    size_t nodes = json_object_size(bundle->described);
    if (bundle->ctl->json) {
        ctl_print_json(json_pack("{s:s, s:o?, s:I, s:O}", "outcome", "done", "file",
                                 json_string(path), "nodes", (json_int_t)nodes, "missing",
                                 bundle->missing));
        return;
    }
    for (size_t i = 0; i < json_array_size(bundle->missing); i++) {
        const json_t *item = json_array_get(bundle->missing, i);
        printf("not collected from %s: %s: %s\n", json_text(item, "source"),
               json_text(item, "what"), json_text(item, "why"));
    }
    printf("wrote %s: %zu files from %zu node%s\n", path, bundle->file_count, nodes,
           nodes == 1 ? "" : "s");
}

static int run(struct ctl *ctl, const char *path)
{
    ctl->asks_one_server = true; /* a broken cluster may be unable to confirm its identity */
    int code = ctl_connect(ctl);
    if (code != CTL_DONE) {
        return code;
    }
    struct tarball *archive = tarball_open(path);
    if (archive == NULL) {
        return ctl_fail(ctl, CTL_NOT_DONE, "cannot create %s: %s; name another file", path,
                        strerror(errno));
    }
    struct bundle bundle = {.ctl = ctl,
                            .archive = archive,
                            .asked = json_object(),
                            .described = json_object(),
                            .dirs = json_object(),
                            .missing = json_array()};
    code = collect(&bundle);
    int write_errno = tarball_close(archive);
    if (code == CTL_DONE && write_errno != 0) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "cannot write %s: %s", path, strerror(write_errno));
    }
    if (code == CTL_DONE) {
        print_result(&bundle, path);
    } else {
        (void)unlink(path);
    }
    ARRAY_DEINIT(&bundle.fetches);
    ARRAY_DEINIT(&bundle.replicas);
    json_decref(bundle.asked);
    json_decref(bundle.described);
    json_decref(bundle.dirs);
    json_decref(bundle.missing);
    return code;
}

int ctl_support_bundle(struct ctl *ctl, int argc, char **argv)
{
    const struct ctl_spec spec = {
        .name = "support-bundle",
        .summary = "collect status, settings, metrics and recent logs",
        .usage = "[FILE]",
        .examples = "shardctl support-bundle\n"
                    "shardctl support-bundle outage.tar.gz --timeout=30s",
        .details =
            "Writes a new archive, by default shardkv-support-TIME.tar.gz. It contains no keys,\n"
            "values or credentials. The command needs the admin role and one running node. It\n"
            "lists what it could not collect, and still exits with 0.",
        .positional_max = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        char name[64] = "";
        struct tm utc = {0};
        time_t now = (time_t)(clock_wall_ns(ctl->clock) / NS_PER_S);
        (void)gmtime_r(&now, &utc);
        (void)strftime(name, sizeof(name), "shardkv-support-%Y%m%dT%H%M%SZ.tar.gz", &utc);
        code = run(ctl, count > 0 ? words[0] : name);
    }
    free(words);
    return code;
}
