/* How jobs are: status, logs, and waiting for the end. */
#include "base/containers/array.h"
#include "base/terminal/terminal.h"
#include "shardctl/job/job.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    LOOK_MS = 20, /* at first, as a job may be short; up to LOOK_MS_MAX */
    LOOK_MS_MAX = 200,
    SHOW_MS = 1000,      /* between two lines of progress on a terminal */
    LONELY_MS = 5000,    /* without a runner, after which a worker is missed */
    AWAY_MS = 60 * 1000, /* that the cluster may say nothing while somebody waits */
    SHARE_OF_MAPS = 60,  /* of a hundred, of the time that a job takes; the rest is reduce */
};

int job_fail_code(const struct ctl *ctl, int code, const char *what)
{
    int exit_code = code == SKV_UNAVAILABLE || code == SKV_TIMEOUT ? CTL_UNREACHABLE : CTL_NOT_DONE;
    return ctl_fail(ctl, exit_code, "%s: %s", what, skv_code_text(code));
}

static json_int_t number_of(const json_t *object, const char *name)
{
    return json_integer_value(json_object_get(object, name));
}

/* ---- progress ---- */

struct job_state {
    json_t *job;
    json_t *totals; /* after the end as the end has left them */
    char phase[16]; /* or the outcome */
    bool ended;
};

static void state_deinit(struct job_state *state)
{
    json_decref(state->job);
    json_decref(state->totals);
}

static int get_state(struct skv_client *client, const char *id, struct job_state *state)
{
    char key[JOB_KEY_BYTES];
    struct skv_result result;
    *state = (struct job_state){0};
    int code = job_get(client, job_key(key, "job", id), &state->job, NULL);
    if (code != SKV_OK) {
        return code;
    }
    (void)job_key(key, "live", id);
    code = skv_get(client, key, strlen(key), JOB_ANSWER_MS, &result);
    if (code == SKV_OK) {
        (void)snprintf(state->phase, sizeof(state->phase), "%.*s", (int)result.value_size,
                       (const char *)result.value);
        code = job_totals(client, id, &state->totals);
    } else if (code == SKV_NOT_FOUND) {
        code = job_get(client, job_key(key, "ended", id), &state->totals, NULL);
        const char *outcome = json_string_value(json_object_get(state->totals, "outcome"));
        (void)snprintf(state->phase, sizeof(state->phase), "%s", outcome != NULL ? outcome : "?");
        state->ended = code == SKV_OK;
    }
    skv_result_free(&result);
    if (code != SKV_OK) {
        state_deinit(state);
    }
    return code;
}

static double share_of(const json_t *totals, const char *phase)
{
    const json_t *own = json_object_get(totals, phase);
    json_int_t tasks = number_of(own, "tasks");
    double done = (double)number_of(own, "done") + json_number_value(json_object_get(own, "share"));
    return tasks > 0 ? done / (double)tasks : 1;
}

/* "map 3/8, reduce 0/8, 41 %, 12 s to go" */
static void describe_progress(const struct ctl *ctl, const struct job_state *state, char *out,
                              size_t size)
{
    const json_t *map = json_object_get(state->totals, "map");
    const json_t *reduce = json_object_get(state->totals, "reduce");
    double share = (share_of(state->totals, "map") * SHARE_OF_MAPS +
                    share_of(state->totals, "reduce") * (100 - SHARE_OF_MAPS)) /
                   100;
    json_int_t now_ms = (json_int_t)(clock_wall_ns(ctl->clock) / NS_PER_MS);
    double seconds = (double)(now_ms - number_of(state->job, "submitted_ms")) / 1000;
    int used = snprintf(out, size, "map %lld/%lld, reduce %lld/%lld, %.0f %%",
                        (long long)number_of(map, "done"), (long long)number_of(map, "tasks"),
                        (long long)number_of(reduce, "done"), (long long)number_of(reduce, "tasks"),
                        100 * share);
    if (share > 0.01 && seconds > 0 && used > 0 && (size_t)used < size) {
        (void)snprintf(out + used, size - (size_t)used, ", %.0f s to go",
                       seconds * (1 - share) / share);
    }
}

/* ---- status ---- */

static void print_details(const struct ctl *ctl, const char *id, const struct job_state *state)
{
    const char *name, *error = json_string_value(json_object_get(state->totals, "error"));
    char progress[160];
    json_t *count, *slow;
    size_t i;
    describe_progress(ctl, state, progress, sizeof(progress));
    printf("%s  %s  %s", id, json_string_value(json_object_get(state->job, "name")), state->phase);
    if (error != NULL && error[0] != '\0') {
        printf(": %s", error);
    }
    printf("%s%s\n", state->ended ? "" : "  ", state->ended ? "" : progress);
    json_object_foreach(json_object_get(state->totals, "counters"), name, count)
    {
        printf("  %-20s %lld\n", name, (long long)json_integer_value(count));
    }
    json_array_foreach(json_object_get(state->totals, "slowest"), i, slow)
    {
        printf("%s  %s task %lld  %.1f s  on %s\n", i == 0 ? "slowest tasks\n" : "",
               json_string_value(json_object_get(slow, "phase")),
               (long long)number_of(slow, "task"), (double)number_of(slow, "ms") / 1000,
               json_string_value(json_object_get(slow, "worker")));
    }
}

static json_t *state_json(const char *id, const struct job_state *state)
{
    json_t *out =
        json_pack("{s:s, s:O, s:s, s:b}", "id", id, "name", json_object_get(state->job, "name"),
                  "state", state->phase, "ended", state->ended);
    (void)json_object_set(out, "user", json_object_get(state->job, "user"));
    (void)json_object_update_missing(out, state->totals);
    return out;
}

struct job_ids {
    ARRAY(typeof(char[JOB_ID_BYTES])) list;
};

static bool note_id(void *context, const struct skv_row *row)
{
    struct job_ids *ids = context;
    size_t prefix = strlen(JOB_TAG "job/");
    if (row->key_size <= prefix || row->key_size - prefix >= JOB_ID_BYTES) {
        return true;
    }
    ARRAY_RESIZE(&ids->list, ids->list.count + 1); /* the zeros terminate it */
    memcpy(ids->list.items[ids->list.count - 1], (const char *)row->key + prefix,
           row->key_size - prefix);
    return true;
}

/* Without the values, which only a job's owner may read. */
static int scan_ids(struct skv_client *client, struct job_ids *ids)
{
    char why[SKV_ERROR_TEXT_BYTES];
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = JOB_TAG "job/",
                                             .prefix_size = strlen(JOB_TAG "job/"),
                                             .keys_only = 1};
    struct skv_scan *scan = NULL;
    int code = skv_scan_open(client, &options, &scan, why, sizeof(why));
    while (code == SKV_OK) {
        const struct skv_row *row = skv_scan_next(scan, JOB_ANSWER_MS);
        code = row->code;
        if (code == SKV_OK) {
            (void)note_id(ids, row);
        }
    }
    skv_scan_close(scan);
    return code == SKV_NOT_FOUND ? SKV_OK : code;
}

static int list_jobs(struct ctl *ctl, struct skv_client *client)
{
    struct job_ids ids = {0};
    json_t *list = json_array();
    int code = scan_ids(client, &ids);
    for (size_t i = 0; i < ids.list.count && code == SKV_OK; i++) {
        struct job_state state;
        char progress[160];
        code = get_state(client, ids.list.items[i], &state);
        if (code == SKV_DENIED) { /* another user's job */
            code = SKV_OK;
            continue;
        }
        if (code != SKV_OK) {
            break;
        }
        describe_progress(ctl, &state, progress, sizeof(progress));
        if (ctl->json) {
            (void)json_array_append_new(list, state_json(ids.list.items[i], &state));
        } else {
            printf("%s  %s  %s%s%s\n", ids.list.items[i],
                   json_string_value(json_object_get(state.job, "name")), state.phase,
                   state.ended ? "" : "  ", state.ended ? "" : progress);
        }
        state_deinit(&state);
    }
    ARRAY_DEINIT(&ids.list);
    if (code != SKV_OK) {
        json_decref(list);
        return job_fail_code(ctl, code, "reading the jobs");
    }
    if (ctl->json) {
        ctl_print_json(json_incref(list));
    }
    json_decref(list);
    return CTL_DONE;
}

static int tell_missing(struct ctl *ctl, int code, const char *id)
{
    return code == SKV_NOT_FOUND
               ? ctl_fail(ctl, CTL_NOT_FOUND,
                          "there is no job %s; `shardctl job status` lists them", id)
               : job_fail_code(ctl, code, "reading the job");
}

int job_status(struct ctl *ctl, struct skv_client *client, const char *id)
{
    struct job_state state;
    if (id == NULL) {
        return list_jobs(ctl, client);
    }
    int code = get_state(client, id, &state);
    if (code != SKV_OK) {
        return tell_missing(ctl, code, id);
    }
    if (ctl->json) {
        ctl_print_json(state_json(id, &state));
    } else {
        print_details(ctl, id, &state);
    }
    state_deinit(&state);
    return CTL_DONE;
}

/* ---- logs ---- */

static bool print_log(void *context, const struct skv_row *row)
{
    const struct ctl *ctl = context;
    json_t *entry = job_row_json(row);
    const char *error = json_string_value(json_object_get(entry, "error"));
    const char *said = json_string_value(json_object_get(entry, "said"));
    const char *at = json_string_value(json_object_get(entry, "row"));
    if (entry != NULL && ctl->json) {
        ctl_print_json(json_incref(entry));
    } else if (entry != NULL) {
        printf("%s task %lld on %s%s%s\n", json_string_value(json_object_get(entry, "phase")),
               (long long)number_of(entry, "task"),
               json_string_value(json_object_get(entry, "worker")),
               error != NULL && error[0] != '\0' ? ": " : "", error != NULL ? error : "");
        if (at != NULL) {
            printf("  at row  %s\n", at);
        }
        if (said != NULL && said[0] != '\0') {
            printf("%s%s", said, said[strlen(said) - 1] == '\n' ? "" : "\n");
        }
    }
    json_decref(entry);
    return true;
}

int job_logs(struct ctl *ctl, struct skv_client *client, const char *id)
{
    char key[JOB_KEY_BYTES], below[JOB_KEY_BYTES + 1];
    json_t *job;
    int code = job_get(client, job_key(key, "job", id), &job, NULL);
    if (code != SKV_OK) {
        return tell_missing(ctl, code, id);
    }
    json_decref(job);
    (void)snprintf(below, sizeof(below), "%s/", job_key(key, "log", id));
    code = job_scan(client, below, print_log, ctl);
    return code == SKV_OK ? CTL_DONE : job_fail_code(ctl, code, "reading the logs");
}

/* ---- waiting ---- */

static int tell_end(struct ctl *ctl, const char *id, const struct job_state *state)
{
    bool done = strcmp(state->phase, "done") == 0;
    const char *error = json_string_value(json_object_get(state->totals, "error"));
    if (!done) {
        return ctl_fail(ctl, CTL_NOT_DONE, "%s has %s%s%s; see `shardctl job logs %s` for details",
                        id, strcmp(state->phase, "failed") == 0 ? "failed" : "been canceled",
                        error != NULL && error[0] != '\0' ? ": " : "", error != NULL ? error : "",
                        id);
    }
    if (ctl->json) {
        ctl_print_json(state_json(id, state));
    } else {
        print_details(ctl, id, state);
    }
    return CTL_DONE;
}

static void show_progress(const struct ctl *ctl, const struct job_state *state, bool *missed)
{
    char progress[160];
    json_int_t now_ms = (json_int_t)(clock_wall_ns(ctl->clock) / NS_PER_MS);
    const json_t *map = json_object_get(state->totals, "map");
    bool lonely = number_of(map, "running") == 0 && number_of(map, "done") == 0 &&
                  number_of(map, "tasks") > 0 &&
                  now_ms - number_of(state->job, "submitted_ms") > LONELY_MS;
    if (lonely && !*missed) {
        fprintf(stderr,
                "no worker has taken a task yet; start shardkv-worker on a machine with access "
                "to the job's output\n");
        *missed = true;
    }
    if (isatty(STDERR_FILENO)) {
        describe_progress(ctl, state, progress, sizeof(progress));
        terminal_erase_line();
        fprintf(stderr, "%s", progress);
    }
}

int job_wait(struct ctl *ctl, struct skv_client *client, const char *id)
{
    char key[JOB_KEY_BYTES];
    bool missed = false;
    int look_ms = LOOK_MS;
    uint64_t heard_ns = clock_now_ns(ctl->clock), shown_ns = heard_ns;
    (void)job_key(key, "live", id);
    fprintf(stderr, "job %s\n", id);
    for (;;) {
        struct skv_result result;
        struct job_state state;
        int code = skv_get(client, key, strlen(key), JOB_ANSWER_MS, &result);
        uint64_t now_ns = clock_now_ns(ctl->clock);
        bool look = code == SKV_NOT_FOUND || now_ns - shown_ns >= SHOW_MS * NS_PER_MS;
        skv_result_free(&result);
        if (code == SKV_OK || code == SKV_NOT_FOUND) {
            heard_ns = now_ns;
        } else if (code == SKV_DENIED) {
            return job_fail_code(ctl, code, "waiting for the job");
        } else if (now_ns - heard_ns > AWAY_MS * NS_PER_MS) {
            return job_fail_code(ctl, code, "waiting for the job, which keeps running");
        }
        if (look && get_state(client, id, &state) == SKV_OK) {
            shown_ns = now_ns;
            if (state.ended) {
                terminal_erase_line();
                code = tell_end(ctl, id, &state);
                state_deinit(&state);
                return code;
            }
            show_progress(ctl, &state, &missed);
            state_deinit(&state);
        }
        (void)poll(NULL, 0, look_ms);
        look_ms += look_ms < LOOK_MS_MAX ? look_ms / 4 : 0;
    }
}
