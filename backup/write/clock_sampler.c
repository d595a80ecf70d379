/* See clock_sampler.h.
 *
 * Within a term, log time is the leader's monotonic clock plus a constant. Terms and log times
 * are durable, so a replay after a crash repeats them. A sample combines four calls, or up to 16
 * within a second while it is much wider than the group's previous one. */
#include "backup/write/clock_sampler.h"

#include "client/controller/controller_client.h"
#include "client/embedded.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <stdlib.h>

enum {
    CALLS = 4, /* for one sample; the fastest request and the fastest reply set its precision */
    CALLS_MAX = 16,    /* while the sample is much less precise than the previous one */
    PRECISE_US = 2000, /* a restore does not mention a shorter interval */
    BOOT_READS_MAX = 10,
    BOOT_PRECISION_NS = 50 * 1000,
};

static uint64_t boot_us(const struct clock *clock)
{
    uint64_t boot_ns = 0;
    for (uint32_t i = 0; i < BOOT_READS_MAX; i++) { /* again if this thread was preempted */
        uint64_t now_ns = clock_now_ns(clock);
        boot_ns = clock_wall_ns(clock) - now_ns;
        if (clock_now_ns(clock) - now_ns < BOOT_PRECISION_NS) {
            break;
        }
    }
    return boot_ns / NS_PER_US;
}

/* The times in *out are those of the monotonic clock. */
static int call(struct skv_client *client, const struct clock *clock,
                const struct asked_group *group, struct clock_sample *out)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct msg_clock_response response;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    msg_clock_request_encode(&(struct msg_clock_request){{.cluster_id = client_cluster_id(client)}},
                             &request);
    uint64_t sent_ns = clock_now_ns(clock);
    int error = controller_client_call_wait(client_group_calls(group), METHOD_KV_CLOCK, &request,
                                            sent_ns + NS_PER_S, &reply, text, sizeof(text));
    uint64_t received_ns = clock_now_ns(clock);
    error = error != 0 ? error : msg_clock_response_decode(buf_view(&reply), &response);
    if (error == 0) {
        *out = (struct clock_sample){.group = client_group_id(group),
                                     .stamp = response.stamp,
                                     .earliest_us = sent_ns / NS_PER_US,
                                     .latest_us = received_ns / NS_PER_US + 1,
                                     .leader_us = response.unix_time_us};
    }
    buf_deinit(&request);
    buf_deinit(&reply);
    return error;
}

/* Narrows the bounds of `sample` by those of an earlier one. */
static void narrow(struct clock_sample *sample, const struct clock_sample *earlier)
{
    uint64_t passed_us = sample->stamp.time_us - earlier->stamp.time_us;
    uint64_t earliest_us = earlier->earliest_us + passed_us;
    uint64_t latest_us = earlier->latest_us + passed_us;
    if (sample->stamp.term == earlier->stamp.term && earliest_us <= sample->latest_us &&
        latest_us >= sample->earliest_us) {
        sample->earliest_us = earliest_us > sample->earliest_us ? earliest_us : sample->earliest_us;
        sample->latest_us = latest_us < sample->latest_us ? latest_us : sample->latest_us;
    }
}

static uint64_t width_us(const struct clock_sample *sample)
{
    return sample->latest_us - sample->earliest_us;
}

/* The widest sample that needs no further calls. A distant group is always slow, so its previous
 * sample sets the standard. */
static uint64_t wanted_width_us(const struct clock_samples *previous, uint64_t group)
{
    for (size_t i = 0; i < previous->list.count; i++) {
        if (previous->list.items[i].group == group) {
            return 2 * width_us(&previous->list.items[i]) + PRECISE_US;
        }
    }
    return UINT64_MAX;
}

static void sample_group(struct skv_client *client, const struct clock *clock,
                         const struct asked_group *group, uint64_t wanted_us,
                         struct clock_samples *out)
{
    uint64_t end_ns = clock_now_ns(clock) + NS_PER_S;
    struct clock_sample best = {0};
    int error = 0;
    for (uint32_t i = 0; i < CALLS_MAX && error == 0; i++) {
        if (i >= CALLS && (width_us(&best) <= wanted_us || clock_now_ns(clock) >= end_ns)) {
            break;
        }
        struct clock_sample sample;
        error = call(client, clock, group, &sample);
        if (error == 0) {
            narrow(&sample, &best);
            best = sample;
        }
    }
    out->unsupported = out->unsupported || error == ERR_UNSUPPORTED;
    if (best.stamp.term != 0) {
        best.boot_us = boot_us(clock);
        best.earliest_us += best.boot_us;
        best.latest_us += best.boot_us;
        ARRAY_PUSH(&out->list, best);
    }
}

void clock_samples_take(struct skv_client *client, const struct clock *clock, uint32_t shard_count,
                        struct clock_samples *out)
{
    uint64_t *asked = mem_calloc(shard_count, sizeof(*asked));
    uint32_t asked_count = 0;
    struct clock_samples previous = *out;
    *out = (struct clock_samples){0};
    for (uint32_t shard = 0; shard < shard_count; shard++) {
        struct asked_group *group;
        if (client_group_use(client, shard, shard_count, &group) != 0) {
            continue;
        }
        uint32_t i = 0;
        while (i < asked_count && asked[i] != client_group_id(group)) {
            i++;
        }
        if (i == asked_count) {
            asked[asked_count++] = client_group_id(group);
            sample_group(client, clock, group, wanted_width_us(&previous, client_group_id(group)),
                         out);
        }
        client_group_release(client, group, shard, 0, NULL);
    }
    ARRAY_DEINIT(&previous.list);
    free(asked);
}
