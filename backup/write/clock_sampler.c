/* See clock_sampler.h. */
#include "backup/write/clock_sampler.h"

#include "proto/messages/messages_clock.h"
#include "proto/methods.h"

#include <stdlib.h>

enum {
    CALLS = 4, /* for one sample; the fastest request and the fastest reply set its precision */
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
    msg_clock_request_encode(&(struct msg_clock_request){{.cluster_id = client->cluster_id}},
                             &request);
    uint64_t sent_ns = clock_now_ns(clock);
    int error = controller_client_call_wait(group->calls, METHOD_KV_CLOCK, &request,
                                            sent_ns + NS_PER_S, &reply, text, sizeof(text));
    uint64_t received_ns = clock_now_ns(clock);
    error = error != 0 ? error : msg_clock_response_decode(buf_view(&reply), &response);
    if (error == 0) {
        *out = (struct clock_sample){.group = group->id,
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

static void sample_group(struct skv_client *client, const struct clock *clock,
                         const struct asked_group *group, struct clock_samples *out)
{
    struct clock_sample best = {0};
    int error = 0;
    for (uint32_t i = 0; i < CALLS && error == 0; i++) {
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
    out->list.count = 0;
    out->unsupported = false;
    for (uint32_t shard = 0; shard < shard_count; shard++) {
        struct asked_group *group;
        if (client__group_use(client, shard, shard_count, &group) != 0) {
            continue;
        }
        uint32_t i = 0;
        while (i < asked_count && asked[i] != group->id) {
            i++;
        }
        if (i == asked_count) {
            asked[asked_count++] = group->id;
            sample_group(client, clock, group, out);
        }
        client__group_release(client, group, shard, 0, NULL);
    }
    free(asked);
}

const struct clock_sample *clock_samples_find(const struct clock_samples *samples, uint64_t group,
                                              uint64_t term)
{
    for (size_t i = 0; i < samples->list.count; i++) {
        const struct clock_sample *sample = &samples->list.items[i];
        if (sample->group == group && sample->stamp.term == term) {
            return sample;
        }
    }
    return NULL;
}

void clock_samples_copy(const struct clock_samples *samples, struct clock_samples *out)
{
    out->list.count = 0;
    out->unsupported = samples->unsupported;
    for (size_t i = 0; i < samples->list.count; i++) {
        ARRAY_PUSH(&out->list, samples->list.items[i]);
    }
}
