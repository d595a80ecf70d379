/* See report.h. */
#include "shardctl/node/report.h"

#include "base/threads/thread.h"
#include "proto/methods.h"

#include <inttypes.h>
#include <string.h>

#define POLL_NS     (100 * NS_PER_MS)
#define POLL_MAX_NS (900 * NS_PER_MS)
#define PROGRESS_NS (3 * NS_PER_S)

int report_call(struct ctl *ctl, const char *method, json_t *body, json_t **reply)
{
    int code = ctl_connect(ctl);
    struct json_call call = {.method = method,
                             .body = body,
                             .cluster_id = ctl->cluster_id,
                             .deadline_ns = ctl_deadline_ns(ctl)};
    *reply = NULL;
    if (code != CTL_DONE) {
        json_decref(body);
        return code;
    }
    int error = json_call(ctl->controller, &call);
    *reply = call.reply;
    bool only_reads = strcmp(method, METHOD_CONTROLLER_CHANGE_NODES) != 0;
    return error == 0 ? CTL_DONE : ctl_fail_error(ctl, error, only_reads, call.text);
}

int report_fetch(struct ctl *ctl, json_t **out)
{
    return report_call(ctl, METHOD_CONTROLLER_REPORT, NULL, out);
}

static const char *first_text(const json_t *report, const char *name)
{
    return json_string_value(json_array_get(json_object_get(report, name), 0));
}

void report_activity(const json_t *report, char *out, size_t size)
{
    size_t jobs = json_array_size(json_object_get(report, "jobs"));
    size_t migrations = json_array_size(json_object_get(report, "migrations"));
    const char *reason = json_text(report, "waiting");
    reason = reason[0] != '\0' ? reason : first_text(report, "reasons");
    if (json_flag(json_object_get(report, "settings"), "paused")) {
        reason = "jobs are paused until 'shardctl node resume'";
    }
    (void)snprintf(out, size, "%zu job%s and %zu migration%s in progress%s%s", jobs,
                   jobs == 1 ? "" : "s", migrations, migrations == 1 ? "" : "s",
                   reason != NULL ? "; " : "", reason != NULL ? reason : "");
}

int report_await(struct ctl *ctl, report_goal_fn goal, const void *context, uint64_t timeout_ns,
                 json_t **out)
{
    uint64_t began_ns = clock_now_ns(ctl->clock);
    uint64_t shown_ns = began_ns;
    char shown[512] = "";
    for (;;) {
        char missing[512] = "the controllers do not answer";
        ctl->quiet = true;
        int code = report_fetch(ctl, out);
        ctl->quiet = false;
        if (code == CTL_DONE && goal(*out, context, missing, sizeof(missing))) {
            return CTL_DONE;
        }
        json_decref(*out);
        *out = NULL;
        uint64_t now_ns = clock_now_ns(ctl->clock);
        if (now_ns - began_ns >= timeout_ns) {
            return ctl_fail(ctl, CTL_NOT_SETTLED, "timed out, and the cluster continues: %s",
                            missing);
        }
        if (now_ns - shown_ns >= PROGRESS_NS && strcmp(shown, missing) != 0) {
            fprintf(stderr, "waiting: %s\n", missing);
            memcpy(shown, missing, sizeof(shown));
            shown_ns = now_ns;
        }
        thread_rest(POLL_NS + (now_ns - began_ns) / 50, POLL_MAX_NS);
    }
}

/* ---- printing ---- */

const char *report_duration_text(uint64_t ms, char out[32])
{
    static const struct {
        uint64_t ms;
        const char *unit;
    } units[] = {{86400000, "d"}, {3600000, "h"}, {60000, "m"}, {1000, "s"}, {1, "ms"}};
    size_t i = 0;
    while (ms % units[i].ms != 0) {
        i++;
    }
    (void)snprintf(out, 32, "%" PRIu64 "%s", ms / units[i].ms, units[i].unit);
    return out;
}

static int column_width(const json_t *rows, const char *name, int least)
{
    for (size_t i = 0; i < json_array_size(rows); i++) {
        int width = (int)strlen(json_text(json_array_get(rows, i), name));
        least = width > least ? width : least;
    }
    return least;
}

void report_warn(const json_t *report)
{
    const json_t *reasons = json_object_get(report, "reasons");
    for (size_t i = 0; i < json_array_size(reasons); i++) {
        fprintf(stderr, "warning: the cluster is %s: %s\n", json_text(report, "health"),
                json_string_value(json_array_get(reasons, i)));
    }
}

void report_print_health(const json_t *report)
{
    const json_t *reasons = json_object_get(report, "reasons");
    const json_t *notes = json_object_get(report, "notes");
    const char *first = first_text(report, "reasons");
    printf("%s%s%s\n", json_text(report, "health"), first != NULL ? ": " : "",
           first != NULL ? first : "");
    for (size_t i = 1; i < json_array_size(reasons); i++) {
        printf("  %s\n", json_string_value(json_array_get(reasons, i)));
    }
    for (size_t i = 0; i < json_array_size(notes); i++) {
        printf("note: %s\n", json_string_value(json_array_get(notes, i)));
    }
    if (json_array_size(json_object_get(report, "jobs")) > 0) {
        report_print_jobs(json_object_get(report, "jobs"));
    }
}

static const char *state_text(const json_t *node)
{
    const char *state = json_text(node, "state");
    const char *fitness = json_text(node, "fitness");
    return strcmp(state, "up") != 0 || fitness[0] == '\0' || strcmp(fitness, "fit") == 0 ? state
                                                                                         : fitness;
}

void report_print_nodes(const json_t *report)
{
    const json_t *nodes = json_object_get(report, "nodes");
    int name_width = column_width(nodes, "name", 4);
    int zone_width = column_width(nodes, "zone", 4);
    printf("%-*s  %-*s  %-16s  %8s  %7s  %10s  %10s  %-10s  %s\n", name_width, "NODE", zone_width,
           "ZONE", "STATE", "REPLICAS", "LEADERS", "DATA", "DISK FREE", "CONTROLLER", "VERSION");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        const char *zone = json_text(node, "zone");
        bool is_active = strcmp(json_text(node, "mode"), "active") == 0;
        char state[32];
        char data[32];
        char disk[32];
        (void)snprintf(state, sizeof(state), "%s%s%s", state_text(node), is_active ? "" : ", ",
                       is_active ? "" : json_text(node, "mode"));
        printf("%-*s  %-*s  %-16s  %8" PRIu64 "  %7" PRIu64 "  %10s  %10s  %-10s  %s\n", name_width,
               json_text(node, "name"), zone_width, zone[0] != '\0' ? zone : "-", state,
               json_uint(node, "replicas"), json_uint(node, "leaders"),
               ctl_size_text(json_uint(node, "bytes"), data),
               ctl_size_text(json_uint(node, "disk_free_bytes"), disk),
               json_flag(node, "controller") ? "yes" : "no", json_text(node, "version"));
    }
}

void report_print_jobs(const json_t *jobs)
{
    int from_width = column_width(jobs, "from", 4);
    int to_width = column_width(jobs, "to", 2);
    printf("%-5s  %-9s  %-11s  %-*s  %-*s  %-20s  %4s  %s\n", "JOB", "KIND", "GROUP", from_width,
           "FROM", to_width, "TO", "STEP", "DONE", "REASON");
    for (size_t i = 0; i < json_array_size(jobs); i++) {
        const json_t *job = json_array_get(jobs, i);
        const char *from = json_text(job, "from");
        const char *to = json_text(job, "to");
        const char *cause = json_text(job, "cancel_text");
        char group[24] = "controllers";
        char step[40];
        if (json_uint(job, "group") != 0) {
            (void)snprintf(group, sizeof(group), "%" PRIu64, json_uint(job, "group"));
        }
        (void)snprintf(step, sizeof(step), "%s%s", json_text(job, "step"),
                       json_flag(job, "paused") ? ", paused" : "");
        printf("%-5" PRIu64 "  %-9s  %-11s  %-*s  %-*s  %-20s  %3.0f%%  %s%s%s\n",
               json_uint(job, "id"), json_text(job, "kind"), group, from_width,
               from[0] != '\0' ? from : "-", to_width, to[0] != '\0' ? to : "-", step,
               100 * json_number_value(json_object_get(job, "progress")),
               json_text(job, "reason_text"), cause[0] != '\0' ? "; canceled: " : "", cause);
    }
}

void report_print_settings(const json_t *settings)
{
    char text[32];
    printf("replicas         %" PRIu64 "\n", json_uint(settings, "replicas"));
    printf("repair-after     %s\n",
           report_duration_text(json_uint(settings, "repair_after_ms"), text));
    printf("repair-rate      %s/s\n",
           ctl_size_text(json_uint(settings, "repair_bytes_per_s"), text));
    printf("certificate-ttl  %s\n",
           report_duration_text(json_uint(settings, "certificate_ttl_ms"), text));
}
