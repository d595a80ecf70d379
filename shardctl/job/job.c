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
                                         "too late to cancel: job %s is already committing its "
                                         "output", id)
           : code == SKV_NOT_FOUND
               ? ctl_fail(ctl, CTL_NOT_FOUND,
                          "there is no running job %s; see 'shardctl job status'", id)
               : job_fail_code(ctl, code, "canceling");
}

static int forget(struct ctl *ctl, struct skv_client *client, const char *id)
{
    int code = job_forget(client, id);
    return code == SKV_OK ? say_done(ctl, id, "forgotten")
           : code == SKV_BUSY
               ? ctl_fail(
                     ctl, CTL_NOT_DONE,
                     "job %s is still running, or shardkv-worker is still deleting its files; "
                     "try again later",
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

static const char examples[] =
    "shardctl job run wc --input 'books/*.txt' --output out\n"
    "shardctl job run ./count.py --input key:orders/ --output key:by-customer/\n"
    "shardctl job status\n"
    "shardctl job logs \"$JOB_ID\"\n"
    "shardctl job cancel \"$JOB_ID\"\n"
    "shardctl job forget \"$JOB_ID\"";

static const char details[] =
    "Subcommands:\n"
    "  run PROGRAM  Submit a job and wait for it. Interrupting run does not stop the job.\n"
    "  status [ID]  List all jobs, or show one with its counters and slowest tasks.\n"
    "  logs ID      Show errors, the rows that caused them, and what user code printed.\n"
    "  cancel ID    Stop a job and discard its output.\n"
    "  forget ID    Remove a finished job from the list.\n\n"
    "PROGRAM is wc, indexer, a shared object (.so, see mapreduce.h), or an executable.\n"
    "Workers run an executable as `PROGRAM map`, which reads input lines and writes rows,\n"
    "and as `PROGRAM reduce`, which reads rows in key order. A row is a line\n"
    "`key TAB value`, or a JSON object with --format=json.\n\n"
    "shardkv-worker processes run the tasks. For files, all workers need access to the\n"
    "input and the output directory under the same paths. For rows, they need only the\n"
    "cluster. Output files (part-00000, ...) appear atomically. Output rows appear\n"
    "gradually, after all of them have been computed.";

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
         "run: input files, as a quoted glob pattern, or the rows whose keys begin with PREFIX."},
        {"output", FLAG_STRING, &flags.output, 0, 0, false, NULL, "DIR|key:PREFIX",
         "run: a new output directory, or the key prefix of the output rows."},
        {"format", FLAG_STRING, &flags.format, 0, 0, false, NULL, "tsv|json",
         "run: row format for executables and output files."},
        {"whole-files", FLAG_BOOL, &flags.whole_files, 0, 0, false, NULL, NULL,
         "run: pass entire files to map instead of lines."},
        {"parts", FLAG_UINT, &flags.parts, 1, PARTS_MAX, false, NULL, "N",
         "run: number of output partitions, each with one reduce task."},
        {"split-size", FLAG_BYTES, &flags.split_bytes, 1, 1ull << 40, false, NULL, "SIZE",
         "run: split files and shards above this size among several map tasks."},
        {"memory", FLAG_BYTES, &flags.memory_bytes, GROUPS_BYTES_MIN, 16ull << 30, false, NULL,
         "SIZE", "run: output buffer size of each map task."},
        {"attempts", FLAG_UINT, &flags.attempts, 1, 1000, false, NULL, "N",
         "run: fail the job when one task has failed this many times."},
        {"skip-bad", FLAG_BOOL, &flags.skip_bad, 0, 0, false, NULL, NULL,
         "run: skip and count the rows on which user code failed three times."},
        {"combine", FLAG_BOOL, &flags.combine, 0, 0, false, NULL, NULL,
         "run: pre-aggregate the output of each map task with `PROGRAM combine`, which reads "
         "rows as reduce does."},
        {"hang-timeout", FLAG_DURATION, &flags.timeout_ns, 0, 0, false, NULL, "TIME",
         "run: fail a task whose user code makes no progress for this long; 0s disables the "
         "limit."},
        {"speculative", FLAG_BOOL, &flags.second_runners, 0, 0, false, NULL, NULL,
         "run: let idle workers run a second copy of slow tasks."},
        {"work", FLAG_STRING, &flags.work, 0, 0, false, NULL, "DIR",
         "run: with --output=key:..., a shared directory for temporary files. By default, the "
         "cluster stores them."},
        {"wait", FLAG_BOOL, &flags.wait, 0, 0, false, NULL, NULL,
         "run: wait until the job finishes. --no-wait prints the job ID and returns."},
    };
    const struct ctl_spec spec = {.name = "job",
                                  .subcommands =
                                      CTL_NAMES("run", "status", "logs", "cancel", "forget"),
                                  .summary = "run and manage MapReduce jobs over files or rows",
                                  .usage =
                                      "run PROGRAM | status [ID] | logs ID | cancel ID | forget ID",
                                  .details = details,
                                  .examples = examples,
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
        "job", "run and manage MapReduce jobs over files or rows", run_command};
    ctl_add_command(&command);
}
