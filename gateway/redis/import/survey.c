/* Finds out what the two servers are, before anything is written. */
#include "gateway/redis/import/internal.h"

enum { CLOCK_SKEW_MS_MAX = 2000 };

#define GATEWAY_FIELD "\nshardkv_version:"

/* `name` has the form "\nfield:". Empty if INFO has no such field. */
static struct bytes info_field(const char *info, const char *name)
{
    const char *line = strstr(info, name);
    const char *value = line != NULL ? line + strlen(name) : "";
    return bytes_of(value, strcspn(value, "\r\n"));
}

static bool is_nonzero(struct bytes number)
{
    return number.size > 0 && number.data[0] != '0';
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
    if (strstr(target, GATEWAY_FIELD) == NULL) {
        remote_fail(import->target, "it is not a shardkv gateway; check --to");
    }
    if (is_nonzero(info_field(source, "\ncluster_enabled:"))) {
        remote_fail(import->source, "it is a node of a Redis Cluster, and has only some of the "
                                    "keys; only a standalone Redis can be imported");
    }
    if (strstr(source, "\nsentinel_masters:") != NULL) {
        remote_fail(import->source, "it is a Sentinel; use the address of the primary");
    }
}

static void check_replication(const struct import *import, const char *source)
{
    if (strstr(source, "\nmaster_link_status:down") != NULL) {
        remote_fail(import->source, "it is a replica that is not connected to its primary, so its "
                                    "data may be incomplete; use the address of the primary");
    }
}

static void report_server_losses(struct import *import, const char *info)
{
    if (is_nonzero(info_field(info, "\nnumber_of_libraries:"))) {
        import__report_server_loss(import,
                                   "function libraries: not copied: the gateway has no FCALL");
    }
    for (const char *line = info; (line = strstr(line + (*line != '\0'), "\ndb")) != NULL;) {
        char *rest = NULL;
        unsigned long db = strtoul(line + strlen("\ndb"), &rest, 10);
        if (*rest != ':') {
            continue;
        }
        char text[128];
        if (db >= LAYOUT_DATABASES) {
            snprintf(text, sizeof(text), "db %lu: not copied: the gateway has databases 0 to %d",
                     db, LAYOUT_DATABASES - 1);
            import__report_server_loss(import, text);
        } else if (is_nonzero(info_field(rest, ",subexpiry="))) {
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

static bool has_command(struct remote *remote, const char *name)
{
    remote_send(remote, "%s shardkv-redis:import:probe", name);
    return remote_read(remote)->type == REDIS_REPLY_INTEGER;
}

void import__survey(struct import *import)
{
    remote_send(import->source, "INFO");
    remote_send(import->target, "INFO server");
    const char *source = remote_read_as(import->source, REDIS_REPLY_STRING)->str;
    const char *target = remote_read_as(import->target, REDIS_REPLY_STRING)->str;
    check_roles(import, source, target);
    check_replication(import, source);
    report_server_losses(import, source);
    check_clocks(import);
    import->source_uses_pttl = !has_command(import->source, "PEXPIRETIME");
    import->target_has_hyperloglog = has_command(import->target, "PFCOUNT");
}

void import__recheck_source(struct import *import)
{
    remote_send(import->source, "INFO");
    const char *source = remote_read_as(import->source, REDIS_REPLY_STRING)->str;
    check_replication(import, source);
    report_server_losses(import, source);
}

void import__select(struct import *import, unsigned db)
{
    remote_send(import->source, "SELECT %u", db);
    const redisReply *reply = remote_read(import->source);
    import->source_lacks_db = remote_is_error(reply, "ERR DB index is out of range");
    if (!import->source_lacks_db) {
        remote_expect(import->source, reply, REDIS_REPLY_STATUS);
    }
    remote_send(import->target, "SELECT %u", db);
    remote_read_as(import->target, REDIS_REPLY_STATUS);
    import->db = db;
}
