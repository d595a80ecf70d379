/* load: puts the rows of a file, many at a time; backup/formats/import reads them. Large files
 * are sorted and ingested instead (load_sorter.h).
 *
 * Threads: main reads, parses and starts commands; the library's thread counts what became of them,
 * under `mutex`. Main stops reading at the first failure (or signal), waits for what is under way,
 * and says from which line to resume: every line before it is done. Doing a line twice is harmless,
 * since a put says the whole value. Commands under way have no order, so a key that comes again
 * waits for the line before. */
#include "base/assert.h"
#include "shardctl/ctl.h"
#include "shardctl/import_export/load_sorter.h"
#include "shardctl/progress.h"
#include "backup/formats/import/rows.h"
#include "shardctl/import_export/load_check.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <search.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { FAILURES_SHOWN_MAX = 10 };

struct loader {
    struct ctl *ctl;
    bool dry_run; /* rows are printed instead, and there is no client */
    struct skv_client *client;
    struct rows rows_in;
    struct load_sorter sorter;
    struct progress progress;
    bool keep_going;
    uint32_t timeout_ms;

    pthread_mutex_t mutex; /* guards the rest */
    pthread_cond_t ended;
    void *rows; /* under way, by key: a tree of tsearch */
    uint64_t started, done, not_done, unknown;
    uint64_t ingested;          /* of done */
    bool cluster_failed;        /* a put failed for a reason that would affect other rows too */
    uint64_t unreachable;       /* of not_done: because no server took it */
    uint64_t first_failed_line; /* UINT64_MAX: none */
    char first_why[256];
    bool first_is_said;
};

struct load_row {
    struct loader *loader;
    uint64_t line;
    bool maybe_written; /* by an unanswered Fill */
    struct bytes key;   /* behind this */
};

static int compare_rows(const void *a, const void *b)
{
    return bytes_compare(((const struct load_row *)a)->key, ((const struct load_row *)b)->key);
}

static volatile sig_atomic_t interrupted; /* a signal handler has nowhere else to write */

static void interrupt(int signal_number)
{
    (void)signal_number;
    interrupted = 1;
}

/* `exit_code`: what the row alone would have ended the program with. */
static void note_failure(struct loader *loader, uint64_t line, int exit_code, const char *why)
{
    if (exit_code == CTL_UNKNOWN) {
        loader->unknown++;
    } else {
        loader->not_done++;
        loader->unreachable += exit_code == CTL_UNREACHABLE ? 1 : 0;
    }
    if (line < loader->first_failed_line) {
        loader->first_failed_line = line;
        loader->first_is_said = false;
        (void)snprintf(loader->first_why, sizeof(loader->first_why), "%s", why);
    }
}

static void row_done(void *context, const struct skv_result *result)
{
    struct load_row *row = context;
    struct loader *loader = row->loader;
    char denial[SKV_ERROR_TEXT_BYTES] = "";
    if (result->code == SKV_DENIED) { /* a missing permission, or a full quota */
        skv_denied(loader->client, denial, sizeof(denial));
    }
    pthread_mutex_lock(&loader->mutex);
    (void)tdelete(row, &loader->rows, compare_rows);
    if (result->outcome == SKV_DONE) {
        loader->done++;
    } else {
        int exit_code = ctl_exit_of_result(result->outcome, result->code);
        loader->cluster_failed |= result->code != SKV_DENIED;
        note_failure(loader, row->line, row->maybe_written ? CTL_UNKNOWN : exit_code,
                     denial[0] != '\0' ? denial : skv_code_text(result->code));
    }
    pthread_cond_signal(&loader->ended);
    pthread_mutex_unlock(&loader->mutex);
    free(row);
}

/* Mutex held. */
static uint64_t under_way(const struct loader *loader)
{
    return loader->started - loader->done - loader->not_done - loader->unknown;
}

/* Waits, at most for a moment, until something ended. */
static void wait_a_moment(struct loader *loader)
{
    struct timespec until;
    (void)clock_gettime(CLOCK_REALTIME, &until);
    until.tv_nsec += 100 * 1000 * 1000;
    if (until.tv_nsec >= 1000 * 1000 * 1000) {
        until.tv_nsec -= 1000 * 1000 * 1000;
        until.tv_sec++;
    }
    pthread_mutex_lock(&loader->mutex);
    if (under_way(loader) > 0) {
        (void)pthread_cond_timedwait(&loader->ended, &loader->mutex, &until);
    }
    pthread_mutex_unlock(&loader->mutex);
}

static void show(struct loader *loader)
{
    pthread_mutex_lock(&loader->mutex);
    uint64_t done = loader->done;
    pthread_mutex_unlock(&loader->mutex);
    load_sorter_show(&loader->sorter, done, loader->rows_in.source.read_bytes,
                     clock_now_ns(loader->ctl->clock));
}

/* Starts one put, waiting for room as long as it takes: what is under way ends by its deadline. */
static void start_row(void *owner, const struct input_row *row, bool maybe_written)
{
    struct loader *loader = owner;
    struct skv_command command = {
        .op = row->ttl_ms == 0 ? SKV_PUT : SKV_PUT_TTL,
        .key = row->key.data,
        .key_size = row->key.size,
        .value = row->value.data,
        .value_size = row->value.size,
        .expected = row->ttl_ms,
        .timeout_ms = loader->timeout_ms,
    };
    struct load_row *context = mem_alloc(sizeof(*context) + row->key.size);
    *context =
        (struct load_row){.loader = loader, .line = row->line, .maybe_written = maybe_written};
    memcpy(context + 1, row->key.data, row->key.size);
    context->key = bytes_of(context + 1, row->key.size);
    pthread_mutex_lock(&loader->mutex);
    while (tfind(context, &loader->rows, compare_rows) != NULL) {
        pthread_mutex_unlock(&loader->mutex);
        wait_a_moment(loader);
        pthread_mutex_lock(&loader->mutex);
    }
    ASSERT(tsearch(context, &loader->rows, compare_rows) != NULL);
    loader->started++;
    pthread_mutex_unlock(&loader->mutex);
    int error;
    while ((error = skv_start(loader->client, &command, row_done, context)) == SKV_BUSY) {
        wait_a_moment(loader);
        show(loader);
    }
    if (error != SKV_OK) {
        pthread_mutex_lock(&loader->mutex);
        (void)tdelete(context, &loader->rows, compare_rows);
        note_failure(loader, row->line, maybe_written ? CTL_UNKNOWN : CTL_NOT_DONE,
                     skv_code_text(error));
        pthread_mutex_unlock(&loader->mutex);
        free(context);
    }
}

static void wait_for_all(void *context)
{
    struct loader *loader = context;
    bool left = true;
    while (left) { /* ends: every command has its deadline */
        wait_a_moment(loader);
        show(loader);
        pthread_mutex_lock(&loader->mutex);
        left = under_way(loader) > 0;
        pthread_mutex_unlock(&loader->mutex);
    }
}

/* ingest_options.ingested */
static void count_ingested(void *context, uint64_t row_count)
{
    struct loader *loader = context;
    pthread_mutex_lock(&loader->mutex);
    loader->started += row_count;
    loader->done += row_count;
    loader->ingested += row_count;
    pthread_mutex_unlock(&loader->mutex);
    show(loader);
}

/* ingest_options.last_line. The rows before an invalid or forbidden row are still written. */
static uint64_t last_wanted_line(void *context)
{
    struct loader *loader = context;
    pthread_mutex_lock(&loader->mutex);
    uint64_t line = loader->cluster_failed ? 0 : loader->first_failed_line;
    pthread_mutex_unlock(&loader->mutex);
    return interrupted ? 0 : loader->keep_going ? UINT64_MAX : line;
}

/* What goes on is told of each of the first bad rows; what stops tells of its one at the end. */
static void bad_row(struct loader *loader, struct progress *progress, uint64_t line,
                    const char *why)
{
    pthread_mutex_lock(&loader->mutex);
    loader->started++;
    note_failure(loader, line, CTL_NOT_DONE, why);
    uint64_t failures = loader->not_done + loader->unknown;
    bool says = loader->keep_going && failures <= FAILURES_SHOWN_MAX;
    loader->first_is_said = loader->first_is_said || (says && loader->first_failed_line == line);
    pthread_mutex_unlock(&loader->mutex);
    if (says) {
        progress_end(progress);
        fprintf(stderr, "line %llu: %s\n", (unsigned long long)line, why);
    }
}

/* For --dry-run: as load would take it again. */
static void print_row(struct loader *loader, const struct jsonl_row *row, uint64_t line)
{
    struct bytes value = buf_view(&row->value);
    loader->started++;
    if (jsonl_print_ttl(stdout, buf_view(&row->key), &value, row->ttl_ms) == 0) {
        loader->done++;
    } else {
        ctl_end_if_unread(stdout, errno);
        note_failure(loader, line, CTL_NOT_DONE, "cannot write the output");
    }
}

static void tell_notes(struct loader *loader, struct progress *progress)
{
    char note[ROWS_NOTE_BYTES_MAX];
    while (rows_take_note(&loader->rows_in, note)) {
        progress_end(progress);
        fprintf(stderr, "note: %s\n", note);
    }
}

/* All rows; the number of the line after the last one looked at. */
static uint64_t load_rows(struct loader *loader, struct progress *progress)
{
    struct jsonl_row row = {0};
    uint64_t line = 1;
    uint64_t count = 0;
    char why[256];
    enum rows_step step;
    bool failed = false;
    while ((step = rows_next(&loader->rows_in, &row, &line, why, sizeof(why))) != ROWS_END) {
        tell_notes(loader, progress);
        if (loader->rows_in.source.error != 0) {
            break; /* no row's fault */
        }
        if (step != ROWS_ROW || !load_check_key(buf_view(&row.key), why, sizeof(why))) {
            bad_row(loader, progress, line, why);
        } else if (loader->dry_run) {
            print_row(loader, &row, line);
        } else {
            const struct input_row input = {buf_view(&row.key), buf_view(&row.value), row.ttl_ms,
                                            line, 0};
            load_sorter_add(&loader->sorter, &input, loader->rows_in.source.read_bytes);
        }
        if (++count % 64 == 0) {
            show(loader);
        }
        pthread_mutex_lock(&loader->mutex);
        failed = loader->first_failed_line != UINT64_MAX;
        pthread_mutex_unlock(&loader->mutex);
        if (step == ROWS_BROKEN || (failed && !loader->keep_going) ||
            loader->sorter.result.read_errno != 0) {
            break;
        }
    }
    tell_notes(loader, progress);
    jsonl_row_deinit(&row);
    return line;
}

/* Leaves `why` unchanged if nothing failed. */
static void explain_failure(const struct loader *loader, char *why, size_t why_size)
{
    const struct ingest_result *sorted = &loader->sorter.result;
    uint64_t line = loader->first_failed_line;
    bool failed = line != UINT64_MAX;
    if (sorted->read_errno != 0) {
        (void)snprintf(why, why_size,
                       "cannot read the temporary file in %s: %s; set TMPDIR to another directory",
                       loader->sorter.directory,
                       sorted->read_errno == EBADMSG ? "it is corrupt"
                                                     : strerror(sorted->read_errno));
    } else if (failed && loader->first_is_said && !loader->ctl->json) {
        (void)snprintf(why, why_size, "%llu %s not loaded; the first is in line %llu",
                       (unsigned long long)(loader->not_done + loader->unknown),
                       loader->not_done + loader->unknown == 1 ? "row was" : "rows were",
                       (unsigned long long)line);
    } else if (failed) {
        (void)snprintf(why, why_size, "line %llu: %s", (unsigned long long)line,
                       loader->first_why);
    } else if (loader->rows_in.source.error != 0) {
        (void)snprintf(why, why_size, "cannot read the input: %s",
                       loader->rows_in.source.error_text);
    }
}

static int report(struct loader *loader, uint64_t next_line, int read_errno, double seconds)
{
    struct ctl *ctl = loader->ctl;
    bool failed = loader->first_failed_line != UINT64_MAX;
    uint64_t resume = failed ? loader->first_failed_line : next_line;
    const struct ingest_result *sorted = &loader->sorter.result;
    bool complete = !failed && !interrupted && read_errno == 0 && sorted->read_errno == 0;
    ASSERT(!complete || sorted->first_skipped_line == UINT64_MAX);
    double rate = seconds > 0 ? (double)loader->done / seconds : 0;
    char why[320] = "interrupted";
    explain_failure(loader, why, sizeof(why));
    resume = sorted->first_skipped_line < resume ? sorted->first_skipped_line : resume;
    if (loader->dry_run) {
        (void)fflush(stdout);
        fprintf(stderr, "%llu row%s read, none put (--dry-run)\n", (unsigned long long)loader->done,
                loader->done == 1 ? "" : "s");
    } else if (ctl->json) {
        json_t *json =
            json_pack("{s:s, s:I, s:I, s:I, s:f}", "outcome",
                      complete              ? "done"
                      : loader->unknown > 0 ? "unknown"
                                            : "not_done",
                      "done", (json_int_t)loader->done, "not_done", (json_int_t)loader->not_done,
                      "unknown", (json_int_t)loader->unknown, "seconds", seconds);
        if (!complete) {
            (void)json_object_set_new(json, "message", json_string(why));
            (void)json_object_set_new(json, "resume_line", json_integer((json_int_t)resume));
        }
        (void)json_object_set_new(json, "format",
                                  json_string(rows_format_name(loader->rows_in.format)));
        (void)json_object_set_new(json, "ingested", json_integer((json_int_t)loader->ingested));
        ctl_print_json(json);
    } else {
        printf("%llu row%s put in %.1f s (%.0f/s), %llu not done, %llu unknown\n",
               (unsigned long long)loader->done, loader->done == 1 ? "" : "s", seconds, rate,
               (unsigned long long)loader->not_done, (unsigned long long)loader->unknown);
    }
    if (complete) {
        if (loader->started == 0) {
            fprintf(stderr, "note: the input %s\n",
                    loader->rows_in.source.read_bytes == 0 ? "is empty; no rows were loaded"
                                                           : "contains no rows");
        }
        return CTL_DONE;
    }
    (void)fflush(stdout);
    fprintf(stderr, "error: load: %s\n", why);
    if (read_errno == EBADMSG && loader->done > 0 && !loader->dry_run) {
        fprintf(stderr,
                "the rows loaded so far may be corrupt too; load an intact copy from its start\n");
    } else if (resume > 1 && !loader->dry_run && !loader->rows_in.is_partial) {
        fprintf(stderr, "every line before %llu is loaded; resume with --from-line=%llu\n",
                (unsigned long long)resume, (unsigned long long)resume);
    } else if (sorted->first_skipped_line != UINT64_MAX) {
        fprintf(stderr, "to resume, load the input again from its start\n");
    }
    bool reached = !failed || loader->unreachable < loader->not_done;
    return loader->unknown > 0 ? CTL_UNKNOWN : reached ? CTL_NOT_DONE : CTL_UNREACHABLE;
}

static int load_all(struct loader *loader)
{
    struct ctl *ctl = loader->ctl;
    (void)pthread_mutex_init(&loader->mutex, NULL);
    (void)pthread_cond_init(&loader->ended, NULL);
    struct sigaction action = {.sa_handler = interrupt}; /* no restart: a read returns */
    (void)sigaction(SIGINT, &action, NULL);
    (void)sigaction(SIGTERM, &action, NULL);
    uint64_t start_ns = clock_now_ns(ctl->clock);
    loader->progress = progress_start("rows", start_ns);
    loader->sorter.progress = &loader->progress;
    loader->sorter.ingest = (struct ingest_options){
        .client = loader->client,
        .timeout_ns = loader->timeout_ms * NS_PER_MS,
        .put = start_row,
        .wait_for_puts = wait_for_all,
        .ingested = count_ingested,
        .last_line = last_wanted_line,
        .context = loader,
    };
    load_sorter_start(&loader->sorter);
    uint64_t next_line = load_rows(loader, &loader->progress);
    /* The line after the last one is valid: an interrupted load may have printed it. */
    bool is_past_end = loader->started == 0 && next_line < loader->rows_in.from_line &&
                       loader->rows_in.source.error == 0 && !interrupted;
    if (is_past_end) {
        char why[96];
        (void)snprintf(why, sizeof(why), "--from-line is past the end: the input has %llu line%s",
                       (unsigned long long)next_line - 1, next_line == 2 ? "" : "s");
        bad_row(loader, &loader->progress, 1, why);
    }
    if (!loader->dry_run) {
        load_sorter_flush(&loader->sorter);
        wait_for_all(loader);
        skv_close(loader->client);
        loader->unknown += loader->sorter.result.unknown_count;
    }
    progress_end(&loader->progress);
    double seconds = (double)(clock_now_ns(ctl->clock) - start_ns) / (double)NS_PER_S;
    int code = report(loader, next_line, loader->rows_in.source.error, seconds);
    (void)pthread_cond_destroy(&loader->ended);
    (void)pthread_mutex_destroy(&loader->mutex);
    return code;
}

struct load_flags {
    uint64_t from_line;
    uint64_t outstanding;
    bool keep_going;
    bool dry_run;
    bool literal;
    const char *ignored;
    enum rows_format format;
    enum ingest_mode ingest;
    uint64_t sort_bytes;
};

static bool parse_ingest_mode(const char *name, enum ingest_mode *out)
{
    *out = strcasecmp(name, "always") == 0  ? INGEST_ALWAYS
           : strcasecmp(name, "never") == 0 ? INGEST_NEVER
                                            : INGEST_AUTO;
    return *out != INGEST_AUTO || strcasecmp(name, "auto") == 0;
}

/* `path` NULL: no file was named, so that the rows must come through standard input. */
static int load_file(struct ctl *ctl, const char *path, const struct load_flags *flags)
{
    struct loader loader = {
        .ctl = ctl,
        .dry_run = flags->dry_run,
        .keep_going = flags->keep_going,
        .sorter = {.mode = flags->dry_run ? INGEST_NEVER : flags->ingest,
                   .run_bytes = (size_t)flags->sort_bytes},
        .first_failed_line = UINT64_MAX,
    };
    struct stat status;
    bool standard_input = path == NULL || strcmp(path, "-") == 0;
    int fd = standard_input ? STDIN_FILENO : open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return ctl_usage(ctl, "cannot open %s: %s", path, strerror(errno));
    }
    if (fstat(fd, &status) == 0 && S_ISREG(status.st_mode)) {
        loader.sorter.input_bytes = (uint64_t)status.st_size;
    }
    if (isatty(fd)) {
        fprintf(stderr, "reading rows from the terminal; press Ctrl-D to finish\n");
    }
    uint64_t ms = ctl->timeout_ns / NS_PER_MS;
    loader.timeout_ms = ms > UINT32_MAX ? UINT32_MAX : (uint32_t)ms;
    rows_open(&loader.rows_in, fd, flags->format, flags->from_line, &interrupted);
    rows_set_path(&loader.rows_in, standard_input ? "" : path);
    loader.rows_in.literal = flags->literal;
    loader.rows_in.ignored = flags->ignored;
    char why[LOAD_CHECK_WHY_BYTES];
    int code = CTL_DONE;
    if (!load_check_file(&loader.rows_in, flags->keep_going, why)) {
        code = ctl_fail(ctl, CTL_NOT_DONE, "%s. Nothing was written", why);
    } else if (path == NULL && source_peek(&loader.rows_in.source) < 0 &&
               loader.rows_in.source.error == 0) {
        /* load $FILE, where FILE is not set, must not pass for done. */
        code = ctl_usage(ctl, "no FILE was given, and standard input is empty");
    } else if (!flags->dry_run) {
        code = ctl_open(ctl, (uint32_t)flags->outstanding, &loader.client);
    }
    if (code == CTL_DONE) {
        code = load_all(&loader);
    }
    rows_close(&loader.rows_in);
    if (!standard_input) {
        (void)close(fd); /* only read from */
    }
    return code;
}

int ctl_load(struct ctl *ctl, int argc, char **argv)
{
    struct load_flags flags = {.from_line = 1, .outstanding = 4096, .sort_bytes = 128 << 20};
    const char *ingest = "auto";
    const char *format = rows_format_name(ROWS_AUTO);
    const struct flag rows[] = {
        {"format", FLAG_STRING, &format, 0, 0, false, NULL, "NAME",
         "Input format: " ROWS_FORMATS
         ". By default it is detected from the start of the input and the file name."},
        {"dry-run", FLAG_BOOL, &flags.dry_run, 0, 0, false, NULL, NULL,
         "Print the rows as JSON Lines instead of writing them. Needs no cluster."},
        {"from-line", FLAG_UINT, &flags.from_line, 1, UINT64_MAX, false, NULL, "N",
         "Resume a load: skip rows that start before this line."},
        {"keep-going", FLAG_BOOL, &flags.keep_going, 0, 0, false, NULL, NULL,
         "Continue after a row fails."},
        {"ignore", FLAG_STRING, &flags.ignored, 0, 0, false, NULL, "NAME,...",
         "Drop these columns or fields, such as lease or expires_at, instead of refusing rows "
         "that would lose their expiry."},
        {"literal", FLAG_BOOL, &flags.literal, 0, 0, false, NULL, NULL,
         "Store suspicious keys and values as written, such as 1.2E+17, ${NAME} or NULL."},
        {"outstanding", FLAG_UINT, &flags.outstanding, 1, SESSION_OUTSTANDING_MAX, false, NULL, "N",
         "Maximum number of writes in flight."},
        {"ingest", FLAG_STRING, &ingest, 0, 0, false, NULL, "WHEN",
         "When to sort the rows and ingest them in bulk: auto (large files of new keys), always "
         "or never."},
        {"sort-buffer", FLAG_BYTES, &flags.sort_bytes, LOAD_SORT_BYTES_MIN, UINT64_C(2) << 30, false,
         NULL, "SIZE", "Memory for sorting. Larger inputs use a file in TMPDIR or /var/tmp."},
    };
    const struct ctl_spec spec = {
        .name = "load",
        .examples = "shardctl load rows.jsonl\n"
                    "shardctl load --dry-run --format=csv rows.csv\n"
                    "etcdctl get --prefix '' -w json | shardctl load -\n"
                    "consul kv export | shardctl load -",
        .summary = "import rows from a file",
        .usage = "FILE|-",
        .details =
            "The input can have any size and must be UTF-8, UTF-16 or UTF-32. It may be\n"
            "compressed with gzip, bzip2, xz, zstd or lz4. Supported formats:\n"
            "  jsonl       one {\"key\": \"a\", \"value\": \"b\"} per line, as written by export;\n"
            "              \"key_base64\" and \"value_base64\" hold bytes that are not UTF-8\n"
            "  json        the same objects in an array, or spread over several lines\n"
            "  csv         comma- or semicolon-separated; the header names key and value\n"
            "  tsv         like csv, but tab-separated\n"
            "  postgres    the text output of COPY, with backslash escapes\n"
            "  mysql       the output of mysql -B or INTO OUTFILE, with backslash escapes\n"
            "  env         KEY=value, as in .env files\n"
            "  properties  Java properties\n"
            "  etcd        the output of etcdctl get -w json\n"
            "  consul      the output of consul kv export\n"
            "A column or field named ttl_ms or ttl_seconds sets the TTL.\n"
            "The exit code is 0 only if every row was written. Loading a row twice is safe.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = isatty(STDIN_FILENO) ? 1 : 0,
        .positional_max = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    ctl->timeout_ns = 60 * NS_PER_S; /* the default for this command: a row may wait for a leader */
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        if (rows_format_parse(format, &flags.format) != 0) {
            code = ctl_usage(ctl, "--format=%s: must be " ROWS_FORMATS, format);
        } else if (!parse_ingest_mode(ingest, &flags.ingest)) {
            code = ctl_usage(ctl, "--ingest=%s: must be auto, always or never", ingest);
        } else {
            code = load_file(ctl, count > 0 ? words[0] : NULL, &flags);
        }
    }
    free(words);
    return code;
}
