/* The operator's commands: see schedule.h. */
#include "shardctl/backup/schedule/schedule.h"

#include "backup/restore/past.h"
#include "backup/storage/backup_key.h"
#include "backup/storage/s3_access.h"
#include "base/exposure.h"
#include "proto/methods.h"
#include "shardctl/node/report.h"

#include <openssl/crypto.h>
#include <string.h>

static const char *time_text(const json_t *backups, const char *name, char out[PAST_TIME_BYTES])
{
    return json_uint(backups, name) != 0 ? past_time_text(json_uint(backups, name), out) : "none";
}

void schedule_print(const json_t *report)
{
    const json_t *backups = json_object_get(report, "backups");
    const char *node = json_text(backups, "node");
    char first[PAST_TIME_BYTES];
    char second[PAST_TIME_BYTES];
    if (!json_is_object(backups)) {
        return;
    }
    printf("backups: to %s%s every %s, kept for %s, %s%s\n", json_text(backups, "destination"),
           json_flag(backups, "encrypted") ? " (encrypted)" : "",
           report_duration_text(json_uint(backups, "every_ms"), first),
           report_duration_text(json_uint(backups, "retention_ms"), second),
           node[0] != '\0' ? "run by " : "waiting for a node", node);
    printf("  newest restorable point: %s\n", time_text(backups, "restorable_at_ms", first));
    printf("  last backup: %s; last verification: %s\n",
           time_text(backups, "last_backup_at_ms", first),
           time_text(backups, "verified_at_ms", second));
    if (json_text(backups, "error")[0] != '\0') {
        printf("  error: %s\n", json_text(backups, "error"));
    }
}

static void print_result(const struct ctl *ctl, const json_t *report)
{
    json_t *backups = json_object_get(report, "backups");
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:O?}", "outcome", "done", "backups", backups));
    } else if (json_is_object(backups)) {
        schedule_print(report);
    } else {
        printf("scheduled backups are off\n");
    }
}

int schedule_show(struct ctl *ctl)
{
    json_t *report = NULL;
    int code = report_fetch(ctl, &report);
    if (code == CTL_DONE) {
        print_result(ctl, report);
    }
    json_decref(report);
    return code;
}

static int send_schedule(struct ctl *ctl, json_t *schedule)
{
    json_t *reply = NULL;
    int code = report_call(
        ctl, METHOD_CONTROLLER_CHANGE_NODES,
        json_pack("{s:s, s:O*}", "action", "schedule-backups", "schedule", schedule), &reply);
    json_decref(reply);
    return code;
}

int schedule_off(struct ctl *ctl)
{
    int code = send_schedule(ctl, NULL);
    if (code == CTL_DONE) {
        print_result(ctl, NULL);
    }
    return code;
}

static int add_key(const struct ctl *ctl, const char *path, json_t *secrets)
{
    struct backup_key key;
    char text[BACKUP_WHY_BYTES];
    if (!backup_key_read(path, &key, text, sizeof(text))) {
        return ctl_usage(ctl, "%s", text);
    }
    (void)OPENSSL_buf2hexstr_ex(text, sizeof(text), NULL, key.bytes, sizeof(key.bytes), '\0');
    (void)json_object_set_new(secrets, "encryption", json_string(text));
    return CTL_DONE;
}

/* The controllers replicate a stored access key, and send it to the node that runs the backups. */
static int check_transport(struct ctl *ctl)
{
    json_t *report = NULL;
    int code = report_fetch(ctl, &report); /* also loads the profile's TLS files */
    const json_t *nodes = ctl->tls_ca == NULL ? json_object_get(report, "nodes") : NULL;
    for (size_t i = 0; code == CTL_DONE && i < json_array_size(nodes); i++) {
        const char *address = json_text(json_array_get(nodes, i), "name");
        if (exposure_needs_protection(address, exposure_is_waived())) {
            code = ctl_fail(ctl, CTL_NOT_DONE,
                            "the cluster has no TLS, so the S3 access key would cross the network "
                            "in plaintext; configure credentials on every node and add "
                            "--node-credentials");
        }
    }
    json_decref(report);
    return code;
}

static int add_credentials(const struct ctl *ctl, const char *endpoint, json_t *secrets)
{
    static const char *const styles[] = {[S3_ADDRESSING_PATH] = "path",
                                         [S3_ADDRESSING_VIRTUAL] = "virtual",
                                         [S3_ADDRESSING_AUTO] = "auto"};
    struct s3_access access;
    char why[BACKUP_WHY_BYTES];
    int code = CTL_DONE;
    if (!s3_access_find(endpoint, &access, why, sizeof(why))) {
        code = ctl_usage(ctl, "%s", why);
    } else if (access.credentials.token != NULL || access.credentials.expires_ms != 0) {
        code = ctl_usage(ctl, "these S3 credentials expire; use a long-term access key, or "
                              "configure credentials on every node and add --node-credentials");
    } else {
        (void)json_object_set_new(
            secrets, "environment",
            json_pack("{s:s, s:s, s:s, s:s, s:s, s:s}", "AWS_ACCESS_KEY_ID",
                      access.credentials.key_id, "AWS_SECRET_ACCESS_KEY", access.credentials.secret,
                      "AWS_SESSION_TOKEN", "", "AWS_ENDPOINT_URL_S3", access.endpoint, "AWS_REGION",
                      access.region, "AWS_S3_ADDRESSING_STYLE", styles[access.addressing]));
    }
    s3_access_deinit(&access);
    return code;
}

/* report_goal_fn */
static bool is_checked(const json_t *report, const void *context, char *missing, size_t size)
{
    (void)context;
    const json_t *backups = json_object_get(report, "backups");
    (void)snprintf(missing, size, "the nodes are checking the destination");
    return json_flag(backups, "destination_checked") || json_text(backups, "error")[0] != '\0';
}

static int await_check(struct ctl *ctl)
{
    json_t *report = NULL;
    int code = report_await(ctl, is_checked, NULL, ctl->timeout_ns, &report);
    const char *error = json_text(json_object_get(report, "backups"), "error");
    if (error[0] != '\0') {
        code = ctl_fail(ctl, CTL_NOT_DONE,
                        "%s. The schedule is saved, and the cluster keeps trying until 'shardctl "
                        "backup schedule off'",
                        error);
    } else if (code == CTL_DONE) {
        print_result(ctl, report);
    }
    json_decref(report);
    return code;
}

int schedule_set(struct ctl *ctl, const struct schedule_options *options)
{
    const struct place_address *address = &options->address;
    bool is_bucket = strncmp(address->path, "s3://", 5) == 0;
    if (!is_bucket && address->path[0] != '/') {
        return ctl_usage(ctl,
                         "backup schedule takes show, off, s3://bucket/prefix, or the absolute "
                         "path of a directory that all nodes share");
    }
    if (!is_bucket && (address->endpoint != NULL || options->node_credentials)) {
        return ctl_usage(ctl, "--endpoint and --node-credentials apply only to buckets");
    }
    if (is_bucket && (strchr(address->endpoint != NULL ? address->endpoint : "", '@') != NULL ||
                      strcspn(address->path + 5, ":@") < strcspn(address->path + 5, "/"))) {
        return ctl_usage(ctl, "a URL must not contain credentials; set AWS_ACCESS_KEY_ID and "
                              "AWS_SECRET_ACCESS_KEY");
    }
    /* The audit log omits everything from the first field whose name ends in "_key". */
    json_t *schedule =
        json_pack("{s:s, s:s*, s:I, s:I, s:s, s:{}}", "destination", address->path, "endpoint",
                  address->endpoint, "every_ms", (json_int_t)options->every_ms, "retention_ms",
                  (json_int_t)options->retention_ms, "rate", options->rate, "secret_key");
    json_t *secrets = json_object_get(schedule, "secret_key");
    int code = schedule != NULL ? CTL_DONE : ctl_usage(ctl, "the destination is not valid UTF-8");
    if (code == CTL_DONE && address->key_file != NULL) {
        code = add_key(ctl, address->key_file, secrets);
    }
    if (code == CTL_DONE && is_bucket && !options->node_credentials) {
        code = add_credentials(ctl, address->endpoint, secrets);
        code = code == CTL_DONE ? check_transport(ctl) : code;
    }
    code = code == CTL_DONE ? send_schedule(ctl, schedule) : code;
    json_decref(schedule);
    return code == CTL_DONE ? await_check(ctl) : code;
}
