/* top: the cluster as it works, refreshed in place. Thread: main. */
#include "shardctl/status/top_screen.h"

#include "base/assert.h"
#include "base/terminal/terminal.h"
#include "base/threads/thread.h"
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

/* Sizes cost the servers some reading, and change slowly. */
#define TOP_SIZES_EVERY_NS (10 * NS_PER_S)
#define TOP_ANSWER_NS      NS_PER_S /* for one server, and for the controllers */

struct top {
    struct ctl *ctl;
    struct config *config; /* the newest known; NULL: none yet */
    struct view looks[2];  /* by turns; one without a config was not taken */
    unsigned newest;       /* of looks */
    bool has_sizes;        /* of every group */
    uint64_t sized_ns;
    bool controllers_answer;
};

/* When no controller answers the last config will do: it says where the groups are. Before there is
 * one, CTL_UNREACHABLE, said already. */
static int learn_config(struct top *top)
{
    struct ctl *ctl = top->ctl;
    uint64_t timeout_ns = ctl->timeout_ns;
    struct config *newest = NULL;
    if (top->config != NULL) {
        ctl->quiet = true;
        ctl->timeout_ns = timeout_ns < TOP_ANSWER_NS ? timeout_ns : TOP_ANSWER_NS;
    }
    int code = ctl_query(ctl, UINT64_MAX, &newest);
    ctl->quiet = false;
    ctl->timeout_ns = timeout_ns;
    top->controllers_answer = code == CTL_DONE;
    if (code != CTL_DONE) {
        return top->config != NULL ? CTL_DONE : code;
    }
    config_free(top->config);
    top->config = newest;
    return CTL_DONE;
}

static int look(struct top *top)
{
    int code = learn_config(top);
    if (code != CTL_DONE) {
        return code;
    }
    uint64_t now_ns = clock_now_ns(top->ctl->clock);
    bool sizes = !top->has_sizes || now_ns - top->sized_ns >= TOP_SIZES_EVERY_NS;
    const struct view *before = &top->looks[top->newest];
    top->newest = 1 - top->newest;
    struct view *now = &top->looks[top->newest];
    view_deinit(now);
    view_take_with(top->ctl, config_clone(top->config), TOP_ANSWER_NS,
                   VIEW_OPERATIONS | (sizes ? VIEW_SIZES : 0), now);
    top->sized_ns = sizes ? now_ns : top->sized_ns;
    top->has_sizes = sizes || top_keep_sizes(before, now);
    return CTL_DONE;
}

static void show(const struct top *top, bool in_place)
{
    struct top_screen screen;
    const struct view *before = &top->looks[1 - top->newest];
    top_screen_make(before->config != NULL ? before : NULL, &top->looks[top->newest],
                    top->controllers_answer, &screen);
    if (top->ctl->json) {
        ctl_print_json(top_screen_json(&screen));
    } else {
        struct top_page page = {.cluster =
                                    top->ctl->cluster != NULL ? top->ctl->cluster : "(unnamed)"};
        struct winsize window = {0};
        struct buf text = {0};
        if (in_place && ioctl(STDOUT_FILENO, TIOCGWINSZ, &window) == 0) {
            page.width = window.ws_col;
            page.height = window.ws_row > 1 ? window.ws_row - 1u : 0; /* the cursor has one */
        }
        top_screen_text(&screen, &page, &text);
        const char *at = (const char *)text.data;
        const char *end = at + text.size;
        if (in_place) {
            terminal_control(STDOUT_FILENO, "\033[H");
        }
        while (at < end) { /* each line over the former one: a cleared screen would flicker */
            const char *next = memchr(at, '\n', (size_t)(end - at));
            ASSERT(next != NULL);
            (void)fwrite(at, 1, (size_t)(next - at), stdout);
            if (in_place) {
                terminal_control(STDOUT_FILENO, "\033[K");
            }
            (void)putchar('\n');
            at = next + 1;
        }
        if (in_place) {
            terminal_control(STDOUT_FILENO, "\033[J");
        }
        buf_deinit(&text);
    }
    top_screen_deinit(&screen);
}

/* Rates need two looks, so whoever wants one picture waits for the second; a person at a terminal
 * sees the first at once, without them. */
static int run(struct top *top, uint64_t interval_ns, bool once)
{
    bool in_place = !once && !top->ctl->json && isatty(STDOUT_FILENO);
    int code = look(top);
    if (code == CTL_DONE && in_place) {
        terminal_control(STDOUT_FILENO, "\033[2J");
        show(top, in_place);
    }
    while (code == CTL_DONE) {
        if (fflush(stdout) != 0) {
            return CTL_NOT_DONE;
        }
        thread_sleep_ns(interval_ns);
        code = look(top);
        if (code == CTL_DONE) {
            show(top, in_place);
        }
        if (once) {
            break;
        }
        if (!in_place && !top->ctl->json) {
            (void)fputc('\n', stdout);
        }
    }
    return code;
}

int ctl_top(struct ctl *ctl, int argc, char **argv)
{
    bool once = false;
    uint64_t interval_ns = NS_PER_S;
    const struct flag rows[] = {
        {"once", FLAG_BOOL, &once, 0, 0, false, NULL, NULL, "Print one interval and exit."},
        {"interval", FLAG_DURATION, &interval_ns, 100 * NS_PER_MS, 3600 * NS_PER_S, false, NULL,
         "TIME", "The time between refreshes. Rates are averaged over this interval."},
    };
    const struct ctl_spec spec = {
        .name = "top",
        .summary = "show live throughput, latency, lag, hot keys and slow requests",
        .usage = "",
        .examples = "shardctl top\n"
                    "shardctl top --once --interval=5s",
        .details = "Columns:\n"
                   "  READ MS, WRITE MS  Mean and 99th percentile latency on the server, from "
                   "request to response.\n"
                   "  LAG                Replication lag, in log entries.\n"
                   "  HOT KEY            The busiest keys in a sample of requests.\n"
                   "  SLOW MS            Latency of a request that exceeded the server's --slow "
                   "threshold.\n"
                   "                     For a write, the following columns show where the time "
                   "was spent.\n\n"
                   "Keys are shown only to users who may read all keys. Press Ctrl-C to exit.",
        .flags = rows,
        .flag_count = 2,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    bool parsed = ctl_parse(ctl, &spec, argc, argv, words, &count, &code);
    free(words);
    code = parsed ? ctl_connect(ctl) : code;
    if (!parsed || code != CTL_DONE) {
        return code;
    }
    struct top top = {.ctl = ctl};
    code = run(&top, interval_ns, once);
    view_deinit(&top.looks[0]);
    view_deinit(&top.looks[1]);
    config_free(top.config);
    return code;
}
