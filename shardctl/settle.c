/* wait, and the --wait of join, leave and move: until every shard is where the newest config wants
 * it. Thread: main. */
#include "shardctl/settle.h"

#include "base/terminal/terminal.h"
#include "shardctl/view.h"
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#define SETTLE_PAUSE_NS  (250 * NS_PER_MS)
#define SETTLE_STATUS_NS (2 * NS_PER_S) /* for one server's answer */
#define SETTLE_LINE_NS   (5 * NS_PER_S) /* between two lines when there is no terminal */

static void show(const struct settling *settling, bool terminal)
{
    char size[32];
    terminal_erase_line();
    fprintf(stderr, "%u shard%s moving, %s fetched%s", settling->shards_moving,
            settling->shards_moving == 1 ? "" : "s", ctl_size_text(settling->moved_bytes, size),
            settling->groups_behind > 0 ? ", waiting for groups to apply the config" : "");
    /* For a large shard that takes minutes, in which nothing is fetched. */
    if (settling->deleting > 0) {
        fprintf(stderr, ", old copies being deleted: %u", settling->deleting);
    }
    if (settling->groups_silent > 0) {
        fprintf(stderr, ", groups without a leader: %u", settling->groups_silent);
    }
    fprintf(stderr, "%s", terminal ? "" : "\n");
    (void)fflush(stderr);
}

/* How it stands; CTL_UNREACHABLE when the controllers could not say, which is said only if `loud`. */
static int look(struct ctl *ctl, bool loud, struct settling_goal *goal, struct settling *out)
{
    struct view view;
    ctl->quiet = !loud;
    int code = view_take(ctl, SETTLE_STATUS_NS, VIEW_PLAIN, &view);
    ctl->quiet = false;
    if (code == CTL_DONE) {
        *out = view_settling_towards(&view, goal);
    }
    view_deinit(&view);
    return code;
}

static int give_up(struct ctl *ctl, bool known, const struct settling *settling)
{
    if (!known) {
        return ctl_fail(ctl, CTL_NOT_SETTLED,
                        "the controllers at %s stopped responding, so shards may still be "
                        "moving; retry with 'shardctl wait'",
                        ctl->controllers);
    }
    if (settling->groups_silent > 0) {
        return ctl_fail(
            ctl, CTL_NOT_SETTLED,
            "%u shards are still moving, and %u groups have no leader that responds; run "
            "'shardctl health' to find the affected servers",
            settling->shards_moving, settling->groups_silent);
    }
    return ctl_fail(ctl, CTL_NOT_SETTLED,
                    "%u shards are still moving; migration continues in the background (follow "
                    "it with 'shardctl wait')",
                    settling->shards_moving);
}

int settle_wait(struct ctl *ctl, uint64_t timeout_ns, bool reached)
{
    bool terminal = isatty(STDERR_FILENO) != 0;
    uint64_t deadline_ns = clock_now_ns(ctl->clock) + timeout_ns;
    uint64_t shown_ns = 0;
    struct settling_goal goal = {0};
    for (;;) {
        struct settling settling = {0};
        int code = look(ctl, !reached, &goal, &settling);
        bool known = code == CTL_DONE;
        if (!known && (!reached || code != CTL_UNREACHABLE)) {
            return code;
        }
        reached = true; /* from now on, controllers that do not answer are electing a leader */
        uint64_t now_ns = clock_now_ns(ctl->clock);
        bool over = known && settling_is_over(&settling);
        if (known && (terminal || (!over && now_ns - shown_ns >= SETTLE_LINE_NS))) {
            show(&settling, terminal);
            shown_ns = now_ns;
        }
        if (terminal && (over || now_ns >= deadline_ns)) {
            terminal_erase_line();
        }
        if (over) {
            return CTL_DONE;
        }
        if (now_ns >= deadline_ns) {
            return give_up(ctl, known, &settling);
        }
        struct timespec pause = {.tv_nsec = SETTLE_PAUSE_NS};
        (void)nanosleep(&pause, NULL);
    }
}

int ctl_wait(struct ctl *ctl, int argc, char **argv)
{
    uint64_t wait_timeout_ns = SETTLE_TIMEOUT_NS;
    const struct flag rows[] = {SETTLE_TIMEOUT_FLAG(&wait_timeout_ns)};
    const struct ctl_spec spec = {
        .name = "wait",
        .examples = "shardctl wait --wait-timeout=30m",
        .summary = "wait for shard migrations to finish",
        .usage = "",
        .details = "Returns when every group has applied the latest config, serves the shards "
                   "that it owns and\n"
                   "has deleted the others. The exit code is 7 if --wait-timeout expires first.\n"
                   "It does not wait for splits and moves of ranges that start later.",
        .flags = rows,
        .flag_count = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = ctl_connect(ctl);
        if (code == CTL_DONE) {
            code = settle_wait(ctl, wait_timeout_ns, false);
        }
        if (code == CTL_DONE) {
            if (ctl->json) {
                ctl_print_json(json_pack("{s:s}", "outcome", "done"));
            } else {
                printf("no shard is moving\n");
            }
        }
    }
    free(words);
    return code;
}
