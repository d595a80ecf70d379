/* See ranges.h. */
#include "shardctl/status/ranges.h"

#include "cluster/control/json_call.h"
#include "cluster/control/range_report.h"

#include <inttypes.h>

enum { LINES_MAX = 5 }; /* of each list */

json_t *status_ranges_create(struct ctl *ctl, const struct view *view, bool are_jobs_paused)
{
    if (view->config->map->prefix_count == 0) {
        return NULL;
    }
    struct msg_query_response response;
    struct range_info info;
    ctl->quiet = true;
    int code = ctl_query_more(ctl, (struct msg_query_request){.latest = true, .with_moved = true},
                              &response);
    ctl->quiet = false;
    range_info_init(&info);
    info = code == CTL_DONE && response.ranges != NULL ? *response.ranges : info;
    info.settings.paused |= are_jobs_paused;
    msg_query_response_deinit(&response);

    struct range_figures figures;
    range_figures_init(&figures, view->config);
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        if (replica->error == 0) {
            range_figures_add(&figures, replica->status,
                              replica == view_leader(view, replica->group_id));
        }
    }
    json_t *report = code == CTL_DONE ? range_report(&figures, &info) : NULL;
    if (report != NULL && view->config->map->view != 0) { /* hidden ranges look like spares */
        (void)json_object_update_new(report, json_pack("{s:b, s:i}", "redacted", 1, "spares", 0));
    }
    range_figures_deinit(&figures);
    return report;
}

static void print_figures(const json_t *item)
{
    char size[32];
    printf("%s, %" PRIu64 " operations/s", ctl_size_text(json_uint(item, "bytes"), size),
           json_uint(item, "operations_per_s"));
}

static void print_hot(const json_t *busiest)
{
    for (size_t i = 0; i < LINES_MAX && json_flag(json_array_get(busiest, i), "hot"); i++) {
        const json_t *range = json_array_get(busiest, i);
        const char *order = json_text(range, "write_order");
        printf("  hot: shard %" PRIu64 " of '%s' in group %" PRIu64 ", ", json_uint(range, "shard"),
               json_text(range, "prefix"), json_uint(range, "group"));
        print_figures(range);
        printf("%s%s\n", order[0] != '\0' ? ", writes are " : "", order);
    }
}

static void print_jobs(const json_t *jobs, const struct config *config)
{
    for (uint32_t i = 0, shown = 0; i < config->job_count && shown < LINES_MAX; i++) {
        const struct config_job *job = &config->jobs[i];
        if (shard_map_is_range(config->map, job->shard)) {
            shown++;
            printf("  %s: shard %u from group %" PRIu64 " to group %" PRIu64 " (%s)\n",
                   job->paused ? "paused" : "moving", job->shard, config->owners[job->shard],
                   job->to, config_job_why_name(job->why));
        }
    }
    for (size_t i = 0; i < json_array_size(jobs) && i < LINES_MAX; i++) {
        const json_t *job = json_array_get(jobs, i);
        printf("  config %" PRIu64 ": %s from shard %" PRIu64 " to shard %" PRIu64 ", because %s\n",
               json_uint(job, "config"), json_text(job, "kind"), json_uint(job, "from"),
               json_uint(job, "to"), json_text(job, "reason_text"));
    }
}

void status_ranges_print(const json_t *ranges, const struct config *config)
{
    char size[32];
    if (ranges == NULL) {
        return;
    }
    if (json_flag(ranges, "paused")) {
        printf("ordered prefixes: automatic splits, moves and merges are paused\n");
    } else {
        printf("ordered prefixes: a range splits above %s or %" PRIu64 " operations/s\n",
               ctl_size_text(json_uint(ranges, "split_bytes"), size),
               json_uint(ranges, "split_operations_per_s"));
    }
    const json_t *prefixes = json_object_get(ranges, "prefixes");
    for (size_t i = 0; i < json_array_size(prefixes); i++) {
        const json_t *prefix = json_array_get(prefixes, i);
        printf("  '%s': %" PRIu64 " range%s, ", json_text(prefix, "prefix"),
               json_uint(prefix, "ranges"), json_uint(prefix, "ranges") == 1 ? "" : "s");
        print_figures(prefix);
        printf("\n");
    }
    if (json_flag(ranges, "redacted")) {
        printf("  ranges outside your permissions are not counted\n");
    }
    if (json_uint(ranges, "unmeasured") > 0) {
        printf("  ranges without a size yet: %" PRIu64 "\n", json_uint(ranges, "unmeasured"));
    }
    print_hot(json_object_get(ranges, "busiest"));
    print_jobs(json_object_get(ranges, "jobs"), config);
}
