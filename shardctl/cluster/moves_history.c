/* See moves_history.h. Thread: main. */
#include "shardctl/cluster/moves_history.h"

#include "proto/methods.h"
#include <stdlib.h>
#include <string.h>

enum { SHOWN_DEFAULT = 20 };

struct past_job {
    struct config_job job;
    uint64_t from;
    uint64_t ended;     /* the first config without it */
    bool done;          /* that gave the shard to its new group */
    bool told;          /* that one has said how it was: */
    bool taken_back;    /* it did not take the shard, which went back */
    uint64_t waited_ms; /* commands on it had to wait so long */
};

struct past_jobs {
    uint32_t count; /* newest end first */
    struct past_job jobs[MOVES_HISTORY_MAX];
};

static void take_ended(const struct config *config, const struct config *next, uint32_t count_max,
                       struct past_jobs *out)
{
    for (uint32_t i = config->job_count; i-- > 0 && out->count < count_max;) {
        const struct config_job *job = &config->jobs[i];
        const struct config_job *later = config_find_job(next, job->shard);
        if (later == NULL || later->number != job->number) {
            out->jobs[out->count++] =
                (struct past_job){.job = *job,
                                  .from = config->owners[job->shard],
                                  .ended = next->number,
                                  .done = next->owners[job->shard] == job->to};
        }
    }
}

static bool has(const struct past_jobs *past, uint64_t number)
{
    for (uint32_t i = 0; i < past->count; i++) {
        if (past->jobs[i].job.number == number) {
            return true;
        }
    }
    return false;
}

/* gives *out, which stays NULL if the config was truncated. */
static int query_kept(struct ctl *ctl, uint64_t number, struct config **out)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_query_response response = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    msg_query_request_encode(
        &(struct msg_query_request){.header = {.cluster_id = ctl->cluster_id}, .number = number},
        &request);
    int error = ctl_call(ctl, METHOD_CONTROLLER_QUERY, &request, &reply, text, sizeof(text));
    error = error != 0 ? error : msg_query_response_decode(buf_view(&reply), &response);
    *out = response.config != NULL ? config_clone(response.config) : NULL;
    msg_query_response_deinit(&response);
    buf_deinit(&reply);
    buf_deinit(&request);
    if (error == ERR_NOT_FOUND) {
        fprintf(stderr, "note: migrations before config %llu are no longer recorded\n",
                (unsigned long long)number + 2);
        return CTL_DONE;
    }
    return error == 0 ? CTL_DONE : ctl_fail_error(ctl, error, true, text);
}

/* From the newest config back, until there are so many, or the one with the number `wanted` (0: none). gives
 * *newest. */
static int read_back(struct ctl *ctl, uint32_t count_max, uint64_t wanted, struct past_jobs *out,
                     struct config **newest)
{
    int code = ctl_query(ctl, UINT64_MAX, newest);
    struct config *next = code == CTL_DONE ? config_clone(*newest) : NULL;
    while (next != NULL && next->number > 0 && next->jobs_made > 0 && out->count < count_max &&
           (wanted == 0 || !has(out, wanted))) {
        struct config *config = NULL;
        code = query_kept(ctl, next->number - 1, &config);
        if (config != NULL) {
            take_ended(config, next, count_max, out);
        }
        config_free(next);
        next = config;
    }
    config_free(next);
    return code;
}

/* How long commands waited, as far as the controllers know. */
static int add_waits(struct ctl *ctl, struct past_jobs *past)
{
    struct msg_query_response response;
    int code = ctl_query_more(ctl, (struct msg_query_request){.latest = true, .with_moved = true},
                              &response);
    for (uint32_t i = 0; code == CTL_DONE && i < past->count; i++) {
        struct past_job *one = &past->jobs[i];
        for (uint32_t j = 0; j < response.moved_count && one->done; j++) {
            const struct msg_moved *moved = &response.moved[j];
            if (moved->shard == one->job.shard && moved->config_number == one->ended) {
                one->told = true;
                one->taken_back = moved->taken_back;
                one->waited_ms = moved->waited_ms;
            }
        }
    }
    msg_query_response_deinit(&response);
    return code;
}

static void print_text(const struct past_jobs *past)
{
    if (past->count == 0) {
        printf("no migration has finished yet\n");
        return;
    }
    printf("%6s %5s %6s %6s %-11s  %9s  %s\n", "id", "shard", "from", "to", "why", "waited",
           "outcome");
    for (uint32_t i = 0; i < past->count; i++) {
        const struct past_job *one = &past->jobs[i];
        char waited[32] = "-";
        if (one->told) {
            (void)snprintf(waited, sizeof(waited), "%llu ms", (unsigned long long)one->waited_ms);
        }
        printf("%6llu %5u %6llu %6llu %-11s  %9s  %s in config %llu%s\n",
               (unsigned long long)one->job.number, one->job.shard, (unsigned long long)one->from,
               (unsigned long long)one->job.to, config_job_why_name(one->job.why), waited,
               one->done ? "completed" : "cancelled", (unsigned long long)one->ended,
               one->taken_back ? ", then rolled back: the destination did not take over" : "");
    }
}

static void print_json(const struct past_jobs *past)
{
    json_t *jobs = json_array();
    for (uint32_t i = 0; i < past->count; i++) {
        const struct past_job *one = &past->jobs[i];
        (void)json_array_append_new(
            jobs, json_pack("{s:I, s:I, s:I, s:I, s:s, s:b, s:I, s:I, s:b, s:o}", "job",
                            (json_int_t)one->job.number, "shard", (json_int_t)one->job.shard,
                            "from", (json_int_t)one->from, "to", (json_int_t)one->job.to, "why",
                            config_job_why_name(one->job.why), "given_over", one->done, "began",
                            (json_int_t)one->job.since, "ended", (json_int_t)one->ended,
                            "taken_back", one->taken_back, "waited_ms",
                            one->told ? json_integer((json_int_t)one->waited_ms) : json_null()));
    }
    ctl_print_json(json_pack("{s:o}", "jobs", jobs));
}

int moves_history(struct ctl *ctl, char **words, int count)
{
    uint64_t wanted = SHOWN_DEFAULT;
    if (count > 1 || (count == 1 && !ctl_number(ctl, words[0], "number of migrations", &wanted))) {
        return count > 1
                   ? ctl_usage(
                         ctl,
                         "'moves history' takes one argument: the number of migrations to show")
                   : CTL_USAGE;
    }
    if (wanted == 0 || wanted > MOVES_HISTORY_MAX) {
        return ctl_usage(ctl, "'moves history' shows 1 to %d migrations", MOVES_HISTORY_MAX);
    }
    struct past_jobs *past = mem_calloc(1, sizeof(*past));
    struct config *newest = NULL;
    int code = ctl_connect(ctl);
    code = code == CTL_DONE ? read_back(ctl, (uint32_t)wanted, 0, past, &newest) : code;
    code = code == CTL_DONE ? add_waits(ctl, past) : code;
    if (code == CTL_DONE && ctl->json) {
        print_json(past);
    } else if (code == CTL_DONE) {
        print_text(past);
    }
    config_free(newest);
    free(past);
    return code;
}

/* ---- undo ---- */

static int move_back(struct ctl *ctl, const struct past_job *past)
{
    struct msg_move_request move = {
        .shard = past->job.shard, .group_id = past->from, .ahead = true};
    struct msg_change_response response = {0};
    struct buf request = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    move.header.cluster_id = ctl->cluster_id;
    controller_client_next_ids(ctl->controller, &move.header.client_id, &move.header.sequence);
    move.header.acked_below = move.header.sequence;
    msg_move_request_encode(&move, &request);
    int error = ctl_call(ctl, METHOD_CONTROLLER_MOVE, &request, &reply, text, sizeof(text));
    error = error != 0 ? error : msg_change_response_decode(buf_view(&reply), &response);
    buf_deinit(&reply);
    buf_deinit(&request);
    if (error != 0) {
        return ctl_fail_error(ctl, error, false, text);
    }
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:I}", "outcome", "done", "config",
                                 (json_int_t)response.config_number));
    } else {
        printf("config %llu: shard %u will move back to group %llu\n",
               (unsigned long long)response.config_number, past->job.shard,
               (unsigned long long)past->from);
    }
    return CTL_DONE;
}

/* Whether the shard is still where the job brought it, and to stay there. */
static int check_undo(const struct ctl *ctl, const struct config *newest, uint64_t number,
                      const struct past_job *past)
{
    for (uint32_t i = 0; i < newest->job_count; i++) {
        if (newest->jobs[i].number == number) {
            return ctl_fail(
                ctl, CTL_NOT_DONE,
                "migration %llu is still in progress; cancel it with 'shardctl moves cancel %llu'",
                (unsigned long long)number, (unsigned long long)number);
        }
    }
    if (past == NULL) {
        return ctl_fail(
            ctl, CTL_NOT_FOUND,
            "there is no migration %llu among the last %d; see 'shardctl moves history'",
            (unsigned long long)number, MOVES_HISTORY_MAX);
    }
    if (!past->done) {
        return ctl_fail(ctl, CTL_NOT_DONE,
                        "nothing to undo: migration %llu was cancelled, so shard %u did not move",
                        (unsigned long long)number, past->job.shard);
    }
    if (newest->owners[past->job.shard] != past->job.to ||
        config_find_job(newest, past->job.shard) != NULL) {
        return ctl_fail(
            ctl, CTL_NOT_DONE,
            "shard %u has moved again since migration %llu; choose its group with 'shardctl move'",
            past->job.shard, (unsigned long long)number);
    }
    return CTL_DONE;
}

int moves_undo(struct ctl *ctl, char **words, int count)
{
    uint64_t number = 0;
    if (count != 1) {
        return ctl_usage(ctl, "'moves undo' takes one migration ID");
    }
    if (!ctl_number(ctl, words[0], "migration ID", &number)) {
        return CTL_USAGE;
    }
    struct past_jobs *past = mem_calloc(1, sizeof(*past));
    struct config *newest = NULL;
    int code = ctl_connect(ctl);
    code = code == CTL_DONE ? read_back(ctl, MOVES_HISTORY_MAX, number, past, &newest) : code;
    if (code == CTL_DONE) {
        const struct past_job *found = NULL;
        for (uint32_t i = 0; i < past->count; i++) {
            found = past->jobs[i].job.number == number ? &past->jobs[i] : found;
        }
        code = check_undo(ctl, newest, number, found);
        code = code == CTL_DONE ? move_back(ctl, found) : code;
    }
    config_free(newest);
    free(past);
    return code;
}
