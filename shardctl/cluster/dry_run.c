/* See dry_run.h. The controllers make the config that the change would make, and this compares its
 * owners with those of the config before it. Sizes are what the groups' leaders say. Thread: main. */
#include "shardctl/cluster/dry_run.h"

#include "proto/methods.h"
#include "shardctl/cluster/moves_time.h"
#include "shardctl/view.h"
#include <stdlib.h>
#include <string.h>

#define STATUS_NS (2 * NS_PER_S) /* for one server's answer */

struct size {
    bool known;
    bool served; /* said by who serves it */
    uint64_t keys;
    uint64_t bytes;
};

/* ---- what would be ---- */

static int ask_plan(struct ctl *ctl, enum msg_change change, struct bytes change_request,
                    struct config **out)
{
    struct msg_plan_request plan = {
        .header.cluster_id = ctl->cluster_id, .change = change, .request = change_request};
    struct msg_query_response response = {0};
    struct buf request = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    msg_plan_request_encode(&plan, &request);
    int error = ctl_call(ctl, METHOD_CONTROLLER_PLAN, &request, &reply, text, sizeof(text));
    if (error == 0) {
        error = msg_query_response_decode(buf_view(&reply), &response);
        error = error == 0 && response.config == NULL ? ERR_PROTOCOL : error;
    }
    int code = CTL_DONE;
    if (error != 0) {
        code = ctl_fail_error(ctl, error, true, text);
    } else {
        *out = config_clone(response.config);
    }
    msg_query_response_deinit(&response);
    buf_deinit(&request);
    buf_deinit(&reply);
    return code;
}

/* *next and the config that it would follow. */
static int ask_both(struct ctl *ctl, enum msg_change change, struct bytes request,
                    struct config **present, struct config **next)
{
    int code = ctl_query(ctl, UINT64_MAX, present);
    if (code == CTL_DONE) {
        code = ask_plan(ctl, change, request, next);
    }
    if (code == CTL_DONE && (*next)->number != (*present)->number + 1) { /* another was made */
        config_free(*present);
        *present = NULL;
        code = ctl_query(ctl, (*next)->number - 1, present);
    }
    if (code == CTL_DONE && (*next)->shard_count != (*present)->shard_count) {
        code = ctl_fail(ctl, CTL_NOT_DONE,
                        "the configs were replaced by a restore while this command ran; try again");
    }
    return code;
}

/* ---- how much that is ---- */

static void take_sizes(const struct msg_status_response *status, uint32_t shard_count,
                       struct size *sizes)
{
    for (uint32_t i = 0; i < status->shard_count; i++) {
        const struct msg_shard_status *shard = &status->shards[i];
        bool serves = shard->state == SHARD_SERVING;
        /* Frozen: kept for whoever comes, or the old copy of one that has just moved. */
        if (shard->shard < shard_count && !sizes[shard->shard].served &&
            (serves || shard->state == SHARD_FROZEN)) {
            sizes[shard->shard] = (struct size){
                .known = true, .served = serves, .keys = shard->keys, .bytes = shard->bytes};
        }
    }
}

/* gives: by shard. What nobody can say stays unknown. */
static struct size *ask_sizes(struct ctl *ctl, const struct config *next)
{
    struct size *sizes = mem_calloc(next->shard_count, sizeof(*sizes));
    struct view view;
    bool quiet = ctl->quiet;
    ctl->quiet = true;
    int code = view_take(ctl, STATUS_NS, VIEW_SIZES, &view);
    ctl->quiet = quiet;
    for (uint32_t i = 0; code == CTL_DONE && i < view.config->group_count; i++) {
        const struct view_replica *leader = view_leader(&view, view.config->groups[i].id);
        if (leader != NULL) {
            take_sizes(leader->status, next->shard_count, sizes);
        }
    }
    for (uint32_t shard = 0; shard < next->shard_count; shard++) {
        sizes[shard].known |= next->sources[shard] == 0; /* nobody ever had it: it is empty */
    }
    view_deinit(&view);
    return sizes;
}

/* False: the size of a shard that would be copied is not known. */
static bool estimate_time(const struct config *present, const struct config *next,
                          const struct size *sizes, struct moves_estimate *out)
{
    bool known = true;
    uint64_t *bytes = mem_calloc(next->shard_count, sizeof(*bytes));
    for (uint32_t shard = 0; shard < next->shard_count; shard++) {
        bool copied = next->owners[shard] != 0 && next->owners[shard] != present->owners[shard];
        known = known && (sizes[shard].known || !copied);
        bytes[shard] = sizes[shard].bytes;
    }
    *out = moves_estimate(present, next, bytes);
    free(bytes);
    return known;
}

/* ---- output ---- */

static void print_time(const struct moves_estimate *estimate)
{
    char text[32];
    printf("copying takes about %s", moves_time_text(estimate->seconds, text));
    if (estimate->limited) {
        printf(" at the configured rate limits%s", estimate->assumed ? ", and otherwise" : "");
    }
    if (estimate->assumed) {
        printf(" at an assumed %d MB/s per group", MOVES_ASSUMED_BYTES_PER_S / (1000 * 1000));
    }
    printf("\n");
}

static const char *group_text(uint64_t group, char out[24])
{
    (void)snprintf(out, 24, "%llu", (unsigned long long)group);
    return group != 0 ? out : "nobody";
}

static void print_text(const struct config *present, const struct config *next,
                       const struct size *sizes, uint32_t moves)
{
    struct size sum = {.known = true};
    char from[24], to[24], bytes[32];
    if (moves > 0) {
        printf("%5s %6s %6s %12s  %s\n", "shard", "from", "to", "keys", "size");
    }
    for (uint32_t shard = 0; shard < next->shard_count; shard++) {
        const struct size *size = &sizes[shard];
        if (present->owners[shard] == next->owners[shard]) {
            continue;
        }
        printf("%5u %6s %6s ", shard, group_text(present->owners[shard], from),
               group_text(next->owners[shard], to));
        if (size->known) {
            printf("%12llu  %s\n", (unsigned long long)size->keys,
                   ctl_size_text(size->bytes, bytes));
        } else {
            printf("%12s  %s\n", "-", "-");
        }
        sum.known = sum.known && size->known;
        sum.keys += size->keys;
        sum.bytes += size->bytes;
    }
    struct moves_estimate estimate;
    if (estimate_time(present, next, sizes, &estimate) && estimate.seconds > 0) {
        print_time(&estimate);
    }
    printf("%u of %u shard%s would move in config %llu", moves, next->shard_count,
           next->shard_count == 1 ? "" : "s", (unsigned long long)next->number);
    if (moves > 0 && sum.known) {
        printf(": about %llu key%s, %s", (unsigned long long)sum.keys, sum.keys == 1 ? "" : "s",
               ctl_size_text(sum.bytes, bytes));
    }
    printf("; nothing was changed\n");
}

static void print_json(const struct config *present, const struct config *next,
                       const struct size *sizes)
{
    json_t *moves = json_array();
    for (uint32_t shard = 0; shard < next->shard_count; shard++) {
        const struct size *size = &sizes[shard];
        if (present->owners[shard] != next->owners[shard]) {
            (void)json_array_append_new(
                moves,
                json_pack("{s:I, s:I, s:I, s:o, s:o}", "shard", (json_int_t)shard, "from",
                          (json_int_t)present->owners[shard], "to", (json_int_t)next->owners[shard],
                          "keys", size->known ? json_integer((json_int_t)size->keys) : json_null(),
                          "bytes",
                          size->known ? json_integer((json_int_t)size->bytes) : json_null()));
        }
    }
    struct moves_estimate estimate;
    bool known = estimate_time(present, next, sizes, &estimate);
    ctl_print_json(json_pack(
        "{s:b, s:I, s:o, s:o, s:o}", "dry_run", 1, "config", (json_int_t)next->number, "moves",
        moves, "seconds", known ? json_integer((json_int_t)estimate.seconds) : json_null(),
        "assumed_bytes_per_s",
        estimate.assumed ? json_integer(MOVES_ASSUMED_BYTES_PER_S) : json_null()));
}

int dry_run_show(struct ctl *ctl, enum msg_change change, struct bytes request)
{
    struct config *present = NULL;
    struct config *next = NULL;
    int code = ask_both(ctl, change, request, &present, &next);
    if (code == CTL_DONE) {
        uint32_t moves = 0;
        for (uint32_t shard = 0; shard < next->shard_count; shard++) {
            moves += present->owners[shard] != next->owners[shard];
        }
        struct size *sizes = ask_sizes(ctl, next);
        if (ctl->json) {
            print_json(present, next, sizes);
        } else {
            print_text(present, next, sizes, moves);
        }
        free(sizes);
    }
    config_free(present);
    config_free(next);
    return code;
}
