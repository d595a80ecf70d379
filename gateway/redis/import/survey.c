/* Finds out what the two servers are, before anything is written. */
#include "gateway/redis/import/internal.h"

#include <xxhash.h>

enum { CLOCK_SKEW_MS_MAX = 2000 };

#define GATEWAY_FIELD "\nshardkv_version:"

struct bytes info_field(const char *info, const char *name)
{
    const char *line = strstr(info, name);
    const char *value = line != NULL ? line + strlen(name) : "";
    return bytes_of(value, strcspn(value, "\r\n"));
}

uint64_t info_number(const char *info, const char *name)
{
    struct bytes text = info_field(info, name);
    return text.size > 0 ? strtoull((const char *)text.data, NULL, 10) : 0;
}

struct keyspace_line info_keyspace(const char *info, unsigned db)
{
    char text[256];
    snprintf(text, sizeof(text), "\n# Approximate db%u\r", db);
    bool is_estimate = strstr(info, text) != NULL;
    snprintf(text, sizeof(text), "\ndb%u:", db);
    struct bytes line = info_field(info, text);
    snprintf(text, sizeof(text), "%.*s", (int)line.size, (const char *)line.data);
    return (struct keyspace_line){
        .is_exact = line.size > 0 ? !is_estimate : strstr(info, "\n# Incomplete") == NULL,
        .count = info_number(text, "keys="),
        .has_field_ttls =
            info_number(text, "subexpiry=") + info_number(text, "volatile_items=") > 0,
        .persistent_count = info_number(text, "keys=") - info_number(text, "expires=")};
}

void import__check_target(const struct import *import)
{
    remote_send(import->target, "INFO server");
    if (strstr(remote_read_as(import->target, REDIS_REPLY_STRING)->str, GATEWAY_FIELD) == NULL) {
        remote_fail(import->target, "it is not a shardkv gateway; check --to");
    }
    remote_send(import->target, "IMPORT STATE");
    if (remote_is_error(remote_read(import->target), "ERR unknown command")) {
        remote_fail(import->target, "it is a gateway of version 0.3; upgrade it");
    }
}

/* Two gateways may serve the same data. Refusing every gateway as a source rules that out, and also
 * catches swapped arguments. */
static void check_roles(const struct import *import, const char *source, const char *target)
{
    struct bytes run_id = info_field(source, "\nrun_id:");
    if (run_id.size > 0 && bytes_equal(run_id, info_field(target, "\nrun_id:"))) {
        remote_fail(import->source, "--from and --to are the same server");
    }
    if (strstr(source, GATEWAY_FIELD) != NULL) {
        remote_fail(import->source, "it is a shardkv gateway, and --from must be a Redis server; "
                                    "to copy a cluster, use 'shardctl backup'");
    }
    if (strstr(source, "\nsentinel_masters:") != NULL) {
        remote_fail(import->source, "it is a Sentinel; use the address of the primary");
    }
}

void import__check_replication(const struct remote *source, const char *info)
{
    if (strstr(info, "\nmaster_link_status:down") != NULL) {
        remote_fail(source, "it is a replica that is not connected to its primary, so its "
                            "data may be incomplete; use the address of the primary");
    }
}

static void report_server_losses(struct import *import, const char *info)
{
    for (const char *line = info; (line = strstr(line + (*line != '\0'), "\ndb")) != NULL;) {
        char *rest = NULL;
        unsigned long db = strtoul(line + strlen("\ndb"), &rest, 10);
        if (*rest != ':') {
            continue;
        }
        if (import__admit_database(import, db) &&
            info_keyspace(info, (unsigned)db).has_field_ttls && !import->source_has_field_ttls) {
            char text[128];
            snprintf(text, sizeof(text), "db %lu: hash fields are copied without their TTLs", db);
            import__report_server_loss(import, text);
        }
    }
}

/* Expiry times are copied as Unix times. */
static void check_clocks(const struct import *import)
{
    int64_t before_ms = remote_now_ms(import->source);
    int64_t target_ms = remote_now_ms(import->target);
    int64_t after_ms = remote_now_ms(import->source);
    if (target_ms < before_ms - CLOCK_SKEW_MS_MAX || target_ms > after_ms + CLOCK_SKEW_MS_MAX) {
        remote_fail(import->target,
                    "its clock differs from the source's by %lld ms, which would change TTLs; "
                    "synchronize the clocks",
                    llabs(target_ms - before_ms));
    }
}

#define PROBE " shardkv-redis:import:probe"

static bool has_command(struct remote *remote, const char *command)
{
    remote_send(remote, command);
    const redisReply *reply = remote_read(remote);
    return !remote_is_error(reply, "ERR") && !remote_is_error(reply, "NOPERM");
}

/* It changes when the server restarts, or follows a primary that has restarted. */
static uint64_t hash_identity(const char *info)
{
    struct bytes run_id = info_field(info, "\nrun_id:");
    struct bytes history = strstr(info, "\nrole:slave") != NULL
                               ? info_field(info, "\nmaster_replid:")
                               : bytes_of_string("");
    return XXH64(run_id.data, run_id.size, XXH64(history.data, history.size, 0));
}

void import__check_identity(const struct import *import)
{
    if (import->is_cluster) {
        return; /* it uses only primaries, whose restart closes the connection */
    }
    remote_send(import->source, "INFO");
    const char *info = remote_read_as(import->source, REDIS_REPLY_STRING)->str;
    import__check_replication(import->source, info);
    if (hash_identity(info) != import->seed_identity) {
        remote_fail(import->source, "it or its primary has restarted or failed over, and may have "
                                    "lost data; check it, and rerun with --replace");
    }
}

void import__survey(struct import *import)
{
    import->source = import->seed_remote;
    remote_send(import->source, "INFO");
    remote_send(import->target, "INFO server");
    const char *source = remote_read_as(import->source, REDIS_REPLY_STRING)->str;
    check_roles(import, source, remote_read_as(import->target, REDIS_REPLY_STRING)->str);
    import__check_target(import);
    import->is_cluster = info_number(source, "\ncluster_enabled:") != 0;
    if (!import->is_cluster) {
        import__check_replication(import->source, source);
    }
    for (unsigned db = 0; db < LAYOUT_DATABASES; db++) {
        import->seed_key_count += info_keyspace(source, db).count;
    }
    import->seed_identity = hash_identity(source);
    check_clocks(import);
    import->source_uses_pttl = !has_command(import->source, "PEXPIRETIME" PROBE);
    import->source_has_field_ttls = has_command(import->source, "HPEXPIRETIME" PROBE " FIELDS 1 a");
    import->uses_dump = has_command(import->source, "DUMP" PROBE);
}

void import__recheck_source(struct import *import)
{
    for (size_t i = 0; i < import->sources.count; i++) {
        const struct source *source = &import->sources.items[i];
        import__check_topology(import, source);
        remote_send(source->remote, "INFO");
        const char *info = remote_read_as(source->remote, REDIS_REPLY_STRING)->str;
        import__check_replication(source->remote, info);
        report_server_losses(import, info);
    }
}

/* Hosted services refuse SELECT in their own words, so INFO decides whether that hides any keys. */
static void require_no_keys(struct remote *source, unsigned db, const char *refusal)
{
    char reason[256];
    (void)snprintf(reason, sizeof(reason), "%s", refusal);
    remote_send(source, "INFO keyspace");
    if (info_keyspace(remote_read_as(source, REDIS_REPLY_STRING)->str, db).count > 0) {
        remote_fail(source, "db %u has keys, but SELECT fails: %s", db, reason);
    }
}

void import__select(struct import *import, unsigned db)
{
    import->source_lacks_db = false;
    for (size_t i = 0; i < import->sources.count; i++) {
        struct remote *source = import->sources.items[i].remote;
        const char *refusal = remote_select(source, db);
        if (refusal != NULL) {
            require_no_keys(source, db, refusal);
            import->source_lacks_db = true;
        }
    }
    remote_send(import->target, "SELECT %u", db);
    remote_read_as(import->target, REDIS_REPLY_STATUS);
    import->db = db;
}
