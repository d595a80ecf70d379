/* shardctl compact: has every replica compact its store, and reports the sizes. Thread: main. */
#include "base/containers/array.h"
#include "base/threads/thread.h"
#include "client/client_rpc.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "shardctl/view.h"

#include <inttypes.h>

#define POLL_NS         (100 * NS_PER_MS)
#define WAIT_DEFAULT_NS (NS_PER_S * 24 * 3600)

struct target {
    const struct view_replica *replica;
    struct rpc_channel *channel;
    struct msg_compact_response response;
    bool leads;
    bool finished;
    int code; /* enum ctl_exit, once it is finished */
    char text[TEXT_BYTES_MAX];
};

struct targets {
    ARRAY(struct target) list;
};

static void finish(struct target *target, int code, const char *text)
{
    target->finished = true;
    target->code = code;
    snprintf(target->text, sizeof(target->text), "%s", text);
}

/* Starts the compaction, or polls it. */
static void call(struct ctl *ctl, struct target *target)
{
    const struct msg_compact_request message = {ctl->cluster_id, target->response.ticket};
    const struct msg_response_header *header = &target->response.header;
    struct buf request = {0};
    struct buf reply = {0};
    char text[TEXT_BYTES_MAX] = "";
    msg_compact_request_encode(&message, &request);
    int error = target->channel != NULL
                    ? 0
                    : rpc_channel_create(ctl->rpc, target->replica->address, &target->channel);
    error = error != 0 ? error
                       : rpc_call_wait(target->channel, METHOD_ADMIN_COMPACT, &request,
                                       ctl_deadline_ns(ctl), &reply, text, sizeof(text));
    error = error != 0 ? error : msg_compact_response_decode(buf_view(&reply), &target->response);
    if (error != 0) {
        bool unknown = message.ticket != 0 || err_outcome(error) == OUTCOME_UNKNOWN;
        finish(target, unknown ? CTL_UNKNOWN : CTL_NOT_DONE,
               text[0] != '\0' ? client__plain_text(text) : err_text(error));
    } else if (header->error != 0) {
        finish(target, header->error == ERR_NOT_FOUND ? CTL_UNKNOWN : CTL_NOT_DONE,
               header->message[0] != '\0' ? header->message : err_text(header->error));
    } else if (target->response.done) {
        finish(target, CTL_DONE, "");
    }
    buf_deinit(&request);
    buf_deinit(&reply);
}

/* Runs the leaders, or the other replicas, in parallel. Each is at least started. */
static void compact_all(struct ctl *ctl, struct targets *targets, bool leaders,
                        uint64_t deadline_ns)
{
    for (bool running = true; running;) {
        running = false;
        for (size_t i = 0; i < targets->list.count; i++) {
            struct target *target = &targets->list.items[i];
            if (target->finished || target->leads != leaders) {
                continue;
            }
            call(ctl, target);
            if (!target->finished && clock_now_ns(ctl->clock) >= deadline_ns) {
                finish(target, CTL_NOT_SETTLED, "still compacting after --wait-timeout");
            }
            running |= !target->finished;
        }
        if (running) {
            thread_rest(POLL_NS, POLL_NS);
        }
    }
}

static void choose(const struct view *view, const uint64_t *groups, int count, struct targets *out)
{
    for (size_t i = 0; i < view->count; i++) {
        const struct view_replica *replica = &view->replicas[i];
        const struct config_group *group = config_find_group(view->config, replica->group_id);
        bool chosen = count == 0 && group != NULL &&
                      (replica->error == 0 || !view_may_be_gone(view->config, group));
        for (int j = 0; j < count; j++) {
            chosen |= groups[j] == replica->group_id;
        }
        if (!chosen) {
            continue;
        }
        struct target target = {.replica = replica,
                                .leads = view_leader(view, replica->group_id) == replica};
        if (replica->error != 0) {
            finish(&target, CTL_NOT_DONE,
                   replica->text[0] != '\0' ? replica->text : err_text(replica->error));
        }
        ARRAY_PUSH(&out->list, target);
    }
}

/* ---- the report ---- */

static const char *outcome_name(int code)
{
    return code == CTL_DONE          ? "done"
           : code == CTL_NOT_DONE    ? "not_done"
           : code == CTL_NOT_SETTLED ? "not_settled"
                                     : "unknown";
}

static uint64_t freed_bytes(const struct target *target)
{
    const struct msg_compact_response *sizes = &target->response;
    return sizes->bytes_before > sizes->bytes_after ? sizes->bytes_before - sizes->bytes_after : 0;
}

static json_t *target_json(const struct target *target)
{
    json_t *json = json_pack("{s:I, s:I, s:s, s:s}", "group", (json_int_t)target->replica->group_id,
                             "replica", (json_int_t)target->replica->id, "address",
                             target->replica->address, "outcome", outcome_name(target->code));
    if (target->response.done) {
        (void)json_object_update_new(
            json, json_pack("{s:I, s:I, s:I, s:b}", "bytes_before",
                            (json_int_t)target->response.bytes_before, "bytes_after",
                            (json_int_t)target->response.bytes_after, "freed_bytes",
                            (json_int_t)freed_bytes(target), "pinned", target->response.pinned));
    }
    if (target->code != CTL_DONE) {
        (void)json_object_set_new(json, "error", ctl_json_text(bytes_of_string(target->text)));
    }
    return json;
}

static void print_target(const struct ctl *ctl, const struct target *target)
{
    const struct view_replica *replica = target->replica;
    char before[32];
    char after[32];
    if (target->code != CTL_DONE) {
        (void)fflush(stdout);
        fprintf(stderr, "error: compact: group %" PRIu64 " replica %" PRIu64 " (%s): %s\n",
                replica->group_id, replica->id, replica->address, target->text);
    } else if (!ctl->json) {
        printf("group %" PRIu64 " replica %" PRIu64 ": %s -> %s%s\n", replica->group_id,
               replica->id, ctl_size_text(target->response.bytes_before, before),
               ctl_size_text(target->response.bytes_after, after),
               target->response.pinned ? " (an open snapshot may pin more until it ends)" : "");
    }
}

static int report(const struct ctl *ctl, const struct targets *targets)
{
    json_t *replicas = json_array();
    uint64_t freed = 0;
    size_t done = 0;
    int code = CTL_DONE;
    for (size_t i = 0; i < targets->list.count; i++) {
        const struct target *target = &targets->list.items[i];
        print_target(ctl, target);
        (void)json_array_append_new(replicas, target_json(target));
        freed += freed_bytes(target);
        done += target->code == CTL_DONE;
        code = code == CTL_DONE || target->code == CTL_NOT_DONE ? target->code : code;
    }
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:I, s:O}", "outcome", outcome_name(code), "freed_bytes",
                                 (json_int_t)freed, "replicas", replicas));
    } else {
        char size[32];
        printf("compacted %zu of %zu replica%s, freed %s\n", done, targets->list.count,
               targets->list.count == 1 ? "" : "s", ctl_size_text(freed, size));
    }
    json_decref(replicas);
    return code;
}

/* ---- the command ---- */

static int run(struct ctl *ctl, const uint64_t *groups, int count, uint64_t wait_ns)
{
    struct view view = {0};
    int code = ctl_connect(ctl);
    code = code != CTL_DONE ? code : view_take(ctl, ctl->timeout_ns, VIEW_PLAIN, &view);
    if (code != CTL_DONE) {
        return code;
    }
    for (int i = 0; i < count && code == CTL_DONE; i++) {
        if (config_find_group(view.config, groups[i]) == NULL) {
            code = ctl_fail(ctl, CTL_NOT_FOUND, "there is no group %" PRIu64 " in the config",
                            groups[i]);
        }
    }
    struct targets targets = {0};
    if (code == CTL_DONE) {
        uint64_t deadline_ns = clock_now_ns(ctl->clock) + wait_ns;
        choose(&view, groups, count, &targets);
        /* Leaders go first, because they delete stale expiry index entries for the whole group. */
        compact_all(ctl, &targets, true, deadline_ns);
        compact_all(ctl, &targets, false, deadline_ns);
        code = report(ctl, &targets);
    }
    for (size_t i = 0; i < targets.list.count; i++) {
        if (targets.list.items[i].channel != NULL) {
            rpc_channel_destroy(targets.list.items[i].channel);
        }
    }
    ARRAY_DEINIT(&targets.list);
    view_deinit(&view);
    return code;
}

int ctl_compact(struct ctl *ctl, int argc, char **argv)
{
    uint64_t wait_ns = WAIT_DEFAULT_NS;
    const struct flag flags[] = {
        {"wait-timeout", FLAG_DURATION, &wait_ns, NS_PER_MS, 30 * WAIT_DEFAULT_NS, false, NULL,
         "TIME", "How long to wait for the replicas. Compaction continues after the timeout."},
    };
    const struct ctl_spec spec = {
        .name = "compact",
        .summary = "free the disk space of deleted and overwritten rows now",
        .usage = "[GROUP ...]",
        .examples = "shardctl compact\n"
                    "shardctl compact 1 2",
        .details = "Compacts every replica of the given groups (default: all groups) and prints "
                   "its size before\n"
                   "and after. Reads and writes continue. Replicas also compact automatically "
                   "within minutes.",
        .flags = flags,
        .flag_count = sizeof(flags) / sizeof(flags[0]),
        .positional_max = GROUPS_MAX,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    uint64_t *groups = mem_calloc((size_t)argc + 1, sizeof(*groups));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        for (int i = 0; i < count && code == CTL_DONE; i++) {
            code = ctl_number(ctl, words[i], "group", &groups[i]) ? CTL_DONE : CTL_USAGE;
        }
        code = code != CTL_DONE ? code : run(ctl, groups, count, wait_ns);
    }
    free(groups);
    free(words);
    return code;
}
