/* scrub: has the replicas of groups compare their rows, and tells what came of it. Thread: main. */
#include "shardctl/status/scrub.h"

#include "base/terminal/terminal.h"
#include "proto/methods.h"
#include "shardctl/view.h"
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define SCRUB_PAUSE_NS (500 * NS_PER_MS)
#define SCRUB_LINE_NS  (5 * NS_PER_S) /* between two lines when there is no terminal */
#define SCRUB_WAIT_NS  (24 * 3600 * NS_PER_S)

/* ---- telling ---- */

const char *scrub_text(const struct msg_scrub_status *scrub, char out[SCRUB_TEXT_BYTES_MAX])
{
    struct buf text = {0};
    if (scrub->shards_total > 0) {
        buf_printf(&text, "%u of %u shard%s compared", scrub->shards_done, scrub->shards_total,
                   scrub->shards_total == 1 ? "" : "s");
    } else if (scrub->finished_unix_ms == 0) {
        buf_printf(&text, "no scrub has run yet (start one with shardctl scrub)");
    } else {
        char moment[32];
        time_t seconds = (time_t)(scrub->finished_unix_ms / 1000);
        struct tm utc;
        (void)strftime(moment, sizeof(moment), "%Y-%m-%d %H:%M UTC", gmtime_r(&seconds, &utc));
        buf_printf(&text, "rows compared %s", moment);
        if (scrub->difference_count == 0 && scrub->mismatch_count == 0) {
            buf_printf(&text, ": all replicas match");
        }
    }
    if (scrub->mismatch_count > 0) {
        buf_printf(&text, "; rows lost or altered in %u shard%s (first: %u)", scrub->mismatch_count,
                   scrub->mismatch_count == 1 ? "" : "s", scrub->first_mismatch_shard);
    }
    for (uint32_t i = 0; i < scrub->difference_count; i++) {
        buf_printf(&text, "%s replica %llu differs in shard %u", i == 0 ? ":" : ",",
                   (unsigned long long)scrub->differences[i].replica_id,
                   scrub->differences[i].shard);
    }
    if (scrub->unsampled_count > 0) {
        buf_printf(&text, "; no key sample yet for %u shard%s", scrub->unsampled_count,
                   scrub->unsampled_count == 1 ? "" : "s");
    }
    buf_append(&text, "", 1);
    (void)snprintf(out, SCRUB_TEXT_BYTES_MAX, "%.*s%s", SCRUB_TEXT_BYTES_MAX - 8,
                   (const char *)text.data, text.size > SCRUB_TEXT_BYTES_MAX - 8 ? " ..." : "");
    buf_deinit(&text);
    return out;
}

json_t *scrub_json(const struct msg_scrub_status *scrub)
{
    json_t *differences = json_array();
    for (uint32_t i = 0; i < scrub->difference_count; i++) {
        (void)json_array_append_new(
            differences, json_pack("{s:I, s:I}", "shard", (json_int_t)scrub->differences[i].shard,
                                   "replica", (json_int_t)scrub->differences[i].replica_id));
    }
    return json_pack(
        "{s:I, s:I, s:I, s:o, s:I, s:I}", "finished_unix_ms", (json_int_t)scrub->finished_unix_ms,
        "shards_done", (json_int_t)scrub->shards_done, "shards_total",
        (json_int_t)scrub->shards_total, "differences", differences, "mismatched_shards",
        (json_int_t)scrub->mismatch_count, "unsampled_shards", (json_int_t)scrub->unsampled_count);
}

/* ---- the command ---- */

struct round {
    uint64_t group_id;
    uint64_t finished_before_ms; /* of the round before: then another one has ended */
    bool over;
    bool is_empty;                /* it has no shards */
    struct msg_scrub_status last; /* as the leader told it */
};

struct rounds {
    struct round *items;
    size_t count;
};

/* The groups that were named, or all that own something. */
static int choose_groups(struct ctl *ctl, char **words, int count, struct rounds *rounds)
{
    struct config *config = NULL;
    int code = ctl_query(ctl, UINT64_MAX, &config);
    if (code != CTL_DONE) {
        return code;
    }
    rounds->items = mem_calloc((size_t)count + config->group_count + 1, sizeof(struct round));
    for (int i = 0; i < count && code == CTL_DONE; i++) {
        uint64_t id;
        if (!ctl_number(ctl, words[i], "group", &id)) {
            code = CTL_USAGE;
        } else if (config_find_group(config, id) == NULL) {
            code = ctl_fail(ctl, CTL_NOT_FOUND, "there is no group %s in the config", words[i]);
        } else {
            rounds->items[rounds->count++].group_id = id;
        }
    }
    for (uint32_t i = 0; i < config->group_count && count == 0; i++) {
        if (!config->groups[i].departed) {
            rounds->items[rounds->count++].group_id = config->groups[i].id;
        }
    }
    if (code == CTL_DONE && rounds->count == 0) {
        code =
            ctl_fail(ctl, CTL_NOT_FOUND, "the cluster has no groups; add one with 'shardctl join'");
    }
    config_free(config);
    return code;
}

/* Takes what the leaders tell now; `is_first`: before anything was begun. */
static int look(struct ctl *ctl, struct rounds *rounds, bool is_first)
{
    struct view view;
    uint64_t each_ns = ctl->timeout_ns < 2 * NS_PER_S ? ctl->timeout_ns : 2 * NS_PER_S;
    int code = view_take(ctl, each_ns, VIEW_PLAIN, &view);
    for (size_t i = 0; i < rounds->count && code == CTL_DONE; i++) {
        struct round *round = &rounds->items[i];
        const struct view_replica *leader = view_leader(&view, round->group_id);
        if (leader == NULL || round->is_empty) {
            continue; /* one is being elected; what it knows is in the log */
        }
        round->last = leader->status->scrub;
        if (is_first) {
            round->finished_before_ms = round->last.finished_unix_ms;
        }
        round->over = !is_first && round->last.shards_total == 0 &&
                      round->last.finished_unix_ms != round->finished_before_ms;
    }
    view_deinit(&view);
    return code;
}

/* With `accept_loss` the group resets its mismatched key samples instead of starting a round. */
static int begin(struct ctl *ctl, struct round *round, bool accept_loss)
{
    const struct msg_scrub_request scrub = {.cluster_id = ctl->cluster_id,
                                            .accept_loss = accept_loss};
    struct buf request = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
    int error = 0;
    msg_scrub_request_encode(&scrub, &request);
    int code = ctl_call_group(ctl, round->group_id, NULL, METHOD_ADMIN_SCRUB, &request, &error,
                              text, sizeof(text));
    if (code == CTL_DONE && error == ERR_NOT_FOUND) {
        round->is_empty = true;
        round->over = true;
    } else if (code == CTL_DONE && error != 0) {
        code = ctl_fail_error(ctl, error, false, text);
    }
    return code;
}

static void show(const struct rounds *rounds, bool terminal)
{
    uint32_t done = 0;
    uint32_t total = 0;
    uint32_t left = 0;
    for (size_t i = 0; i < rounds->count; i++) {
        done += rounds->items[i].last.shards_done;
        total += rounds->items[i].last.shards_total;
        left += rounds->items[i].over ? 0 : 1;
    }
    terminal_erase_line();
    fprintf(stderr, "scrubbing %u group%s: %u of %u shard%s done%s", left, left == 1 ? "" : "s",
            done, total, total == 1 ? "" : "s", terminal ? "" : "\n");
    (void)fflush(stderr);
}

/* Until each round has ended. Controllers that do not answer are electing a leader. */
static int wait_for_rounds(struct ctl *ctl, struct rounds *rounds, uint64_t timeout_ns)
{
    const struct timespec pause = {.tv_nsec = (long)SCRUB_PAUSE_NS};
    bool terminal = isatty(STDERR_FILENO) != 0;
    uint64_t now_ns = clock_now_ns(ctl->clock);
    uint64_t deadline_ns = now_ns + timeout_ns;
    uint64_t shown_ns = now_ns;
    bool over = false;
    while (!over && now_ns < deadline_ns) {
        (void)nanosleep(&pause, NULL);
        ctl->quiet = true;
        (void)look(ctl, rounds, false);
        ctl->quiet = false;
        over = true;
        for (size_t i = 0; i < rounds->count; i++) {
            over = over && rounds->items[i].over;
        }
        now_ns = clock_now_ns(ctl->clock);
        if (!over && (terminal || now_ns - shown_ns >= SCRUB_LINE_NS)) {
            show(rounds, terminal);
            shown_ns = now_ns;
        }
    }
    if (terminal) {
        terminal_erase_line();
    }
    return over ? CTL_DONE
                : ctl_fail(ctl, CTL_NOT_SETTLED,
                           "the scrub is still running and continues in the background; follow it "
                           "with 'shardctl status'");
}

static int tell(struct ctl *ctl, const struct rounds *rounds, bool waited)
{
    json_t *groups = json_array();
    bool alike = true;
    for (size_t i = 0; i < rounds->count; i++) {
        const struct round *round = &rounds->items[i];
        char text[SCRUB_TEXT_BYTES_MAX];
        alike = alike && round->last.difference_count == 0 && round->last.mismatch_count == 0;
        (void)json_array_append_new(groups,
                                    json_pack("{s:I, s:o}", "id", (json_int_t)round->group_id,
                                              "scrub", scrub_json(&round->last)));
        if (!ctl->json) {
            printf("group %llu: %s\n", (unsigned long long)round->group_id,
                   round->is_empty ? "no shards to compare"
                   : waited        ? scrub_text(&round->last, text)
                                   : "scrub started; follow it with 'shardctl status'");
        }
    }
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:O}", "outcome", "done", "groups", groups));
    }
    json_decref(groups);
    if (waited && !alike) {
        (void)fflush(stdout);
        fprintf(stderr, "error: scrub: rows differ; run 'shardctl health' for repair steps\n");
        return CTL_NOT_DONE;
    }
    return CTL_DONE;
}

struct scrub_options {
    bool wait;
    uint64_t wait_timeout_ns;
    bool accept_loss;
};

static int run(struct ctl *ctl, char **words, int count, const struct scrub_options *options)
{
    struct rounds rounds = {0};
    int code = ctl_connect(ctl);
    if (code == CTL_DONE) {
        code = choose_groups(ctl, words, count, &rounds);
    }
    if (code == CTL_DONE) {
        code = look(ctl, &rounds, true);
    }
    for (size_t i = 0; i < rounds.count && code == CTL_DONE; i++) {
        code = options->accept_loss ? begin(ctl, &rounds.items[i], true) : CTL_DONE;
        code = code != CTL_DONE ? code : begin(ctl, &rounds.items[i], false);
    }
    if (code == CTL_DONE && options->wait) {
        code = wait_for_rounds(ctl, &rounds, options->wait_timeout_ns);
    }
    if (code == CTL_DONE) {
        code = tell(ctl, &rounds, options->wait);
    }
    free(rounds.items);
    return code;
}

int ctl_scrub(struct ctl *ctl, int argc, char **argv)
{
    struct scrub_options options = {.wait_timeout_ns = SCRUB_WAIT_NS};
    const struct flag rows[] = {
        {"wait", FLAG_BOOL, &options.wait, 0, 0, false, NULL, NULL,
         "Wait until the scrub finishes. Exit with code 1 if rows differ."},
        {"wait-timeout", FLAG_DURATION, &options.wait_timeout_ns, NS_PER_S, 30 * SCRUB_WAIT_NS,
         false, NULL, "TIME", "How long --wait waits."},
        {"accept-loss", FLAG_BOOL, &options.accept_loss, 0, 0, false, NULL, NULL,
         "Accept the row loss that health reports: the remaining rows become the new baseline."},
    };
    const struct ctl_spec spec = {
        .name = "scrub",
        .summary = "detect corruption by comparing the replicas' rows",
        .usage = "[GROUP ...]",
        .examples = "shardctl scrub\n"
                    "shardctl scrub 2 --wait",
        .details = "The replicas of the given groups (default: all groups) read all their rows in "
                   "the background to\n"
                   "detect silent corruption and data loss. 'shardctl status' shows the progress "
                   "and the result.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_max = GROUPS_MAX,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = run(ctl, words, count, &options);
    }
    free(words);
    return code;
}
