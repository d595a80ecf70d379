/* The command `shardctl job`. */
#include "shardctl/job/job.h"

#include "mapreduce/groups.h"

#include <stdlib.h>
#include <string.h>

#define MIB (1024ull * 1024)
enum { PARTS_MAX = 10000 };

static int say_done(const struct ctl *ctl, const char *id, const char *outcome)
{
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:s}", "id", id, "outcome", outcome));
    } else {
        printf("OK\n");
    }
    return CTL_DONE;
}

static int cancel(struct ctl *ctl, struct skv_client *client, const char *id)
{
    int code = job_end(client, id, "canceled", "");
    return code == SKV_OK     ? say_done(ctl, id, "canceled")
           : code == SKV_BUSY ? ctl_fail(ctl, CTL_NOT_DONE,
                                         "too late: the output of %s is being put in its place", id)
           : code == SKV_NOT_FOUND
               ? ctl_fail(ctl, CTL_NOT_FOUND, "there is no job %s that has not ended", id)
               : job_fail_code(ctl, code, "canceling");
}

static int forget(struct ctl *ctl, struct skv_client *client, const char *id)
{
    int code = job_forget(client, id);
    return code == SKV_OK ? say_done(ctl, id, "forgotten")
           : code == SKV_BUSY
               ? ctl_fail(
                     ctl, CTL_NOT_DONE,
                     "%s has not ended, or its files are still being deleted (by shardkv-worker)",
                     id)
           : code == SKV_NOT_FOUND ? ctl_fail(ctl, CTL_NOT_FOUND, "there is no job %s", id)
                                   : job_fail_code(ctl, code, "forgetting");
}

static int dispatch(struct ctl *ctl, const struct ctl_spec *spec, const struct job_flags *flags,
                    char **words, int count)
{
    const char *verb = words[0], *what = count > 1 ? words[1] : NULL;
    bool is_status = strcmp(verb, "status") == 0, is_run = strcmp(verb, "run") == 0;
    bool is_logs = strcmp(verb, "logs") == 0, is_cancel = strcmp(verb, "cancel") == 0;
    if (!(is_status || is_run || is_logs || is_cancel || strcmp(verb, "forget") == 0) ||
        (what == NULL && !is_status)) {
        return ctl_want(ctl, spec);
    }
    struct skv_client *client;
    int code = ctl_open(ctl, 0, &client);
    if (code != CTL_DONE) {
        return code;
    }
    if (is_run) {
        code = job_run(ctl, client, flags, what);
    } else if (is_status) {
        code = job_status(ctl, client, what);
    } else if (is_logs) {
        code = job_logs(ctl, client, what);
    } else {
        code = is_cancel ? cancel(ctl, client, what) : forget(ctl, client, what);
    }
    skv_close(client);
    return code;
}

static const char details[] =
    "job run wc --input 'books/*.txt' --output out       counts words; out has files part-00000, "
    "...\n"
    "job run ./count.py --input key:orders/ --output key:by-customer/     rows in, rows out\n"
    "job status                  all jobs; with ID one of them, with counters and the slowest "
    "tasks\n"
    "job logs ID                 errors with the rows they happened at, and what user code "
    "printed\n"
    "job cancel ID               ends it, without any output\n"
    "job forget ID               one that has ended is listed no more\n"
    "\n"
    "PROGRAM is wc, indexer, a shared object (.so, see mapreduce.h), or any program. That is run "
    "as\n"
    "`PROGRAM map`, which reads lines of input and writes rows, and as `PROGRAM reduce`, which "
    "reads rows\n"
    "in the order of their keys. A row is a line `key TAB value`, or with --format=json an "
    "object.\n"
    "\n"
    "Tasks are run by shardkv-worker, on as many machines as there are. For files they must see "
    "the input,\n"
    "and the folder of the output, under the same paths; for rows they need nothing but the "
    "cluster.\n"
    "Output is there as a whole or not at all; rows come one after the other once all have been\n"
    "computed. `run` may be stopped: the job goes on.";

static int run_command(struct ctl *ctl, int argc, char **argv)
{
    struct job_flags flags = {.format = "tsv",
                              .parts = 8,
                              .split_bytes = 64 * MIB,
                              .memory_bytes = 256 * MIB,
                              .attempts = 4,
                              .timeout_ns = 600 * NS_PER_S,
                              .second_runners = true,
                              .wait = true};
    const struct flag rows[] = {
        {"input", FLAG_STRING, &flags.input, 0, 0, false, NULL, "FILES|key:PREFIX",
         "run: files by a pattern in quotes, or rows whose keys begin with PREFIX."},
        {"output", FLAG_STRING, &flags.output, 0, 0, false, NULL, "DIR|key:PREFIX",
         "run: a new folder, or what the keys of new rows begin with."},
        {"format", FLAG_STRING, &flags.format, 0, 0, false, NULL, "tsv|json",
         "run: lines of programs and of output files."},
        {"whole-files", FLAG_BOOL, &flags.whole_files, 0, 0, false, NULL, NULL,
         "run: map gets whole files instead of lines."},
        {"parts", FLAG_UINT, &flags.parts, 1, PARTS_MAX, false, NULL, "N",
         "run: parts of the output, each a reduce task."},
        {"split-size", FLAG_BYTES, &flags.split_bytes, 1, 1ull << 40, false, NULL, "SIZE",
         "run: larger files and shards are given to several map tasks."},
        {"memory", FLAG_BYTES, &flags.memory_bytes, GROUPS_BYTES_MIN, 16ull << 30, false, NULL,
         "SIZE", "run: of each map task, for what it emits."},
        {"attempts", FLAG_UINT, &flags.attempts, 1, 1000, false, NULL, "N",
         "run: the job has failed when one task failed so often."},
        {"skip-bad", FLAG_BOOL, &flags.skip_bad, 0, 0, false, NULL, NULL,
         "run: leave out rows at which user code failed three times, and count them."},
        {"combine", FLAG_BOOL, &flags.combine, 0, 0, false, NULL, NULL,
         "run: `PROGRAM combine` gets what a map task emits, as reduce would, and writes fewer "
         "rows."},
        {"hang-timeout", FLAG_DURATION, &flags.timeout_ns, 0, 0, false, NULL, "TIME",
         "run: user code that does nothing for so long has failed; 0s: it may take its time."},
        {"second-runners", FLAG_BOOL, &flags.second_runners, 0, 0, false, NULL, NULL,
         "run: slow tasks get a second runner when nothing else is to be done."},
        {"work", FLAG_STRING, &flags.work, 0, 0, false, NULL, "DIR",
         "run: with --output=key:..., a folder that all workers see, for files meanwhile. Without "
         "it they are in the cluster."},
        {"wait", FLAG_BOOL, &flags.wait, 0, 0, false, NULL, NULL,
         "run: wait for the end. With --no-wait it prints the job's id."},
    };
    const struct ctl_spec spec = {.name = "job",
                                  .summary = "run programs over files or rows on many machines",
                                  .usage =
                                      "run PROGRAM | status [ID] | logs ID | cancel ID | forget ID",
                                  .details = details,
                                  .flags = rows,
                                  .flag_count = sizeof(rows) / sizeof(rows[0]),
                                  .positional_min = 1,
                                  .positional_max = 2};
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = dispatch(ctl, &spec, &flags, words, count);
    }
    free(words);
    return code;
}

__attribute__((constructor)) static void add_command(void)
{
    static const struct ctl_command command = {
        "job", "run programs over files or rows on many machines", run_command};
    ctl_add_command(&command);
}
