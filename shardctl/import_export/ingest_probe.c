/* Decides whether a load should sort its input. Sorting delays the first write and makes resuming
 * expensive, so it must pay off. A wrong prediction costs only time. */
#include "shardctl/import_export/ingest.h"

#include "client/controller/controller_client.h"
#include "client/embedded.h"
#include "proto/fill_rows.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

enum { ROWS_MIN = 250000, PROBE_COUNT = 7, PROBE_ROWS_MAX = 100 };
#define PROBE_TIMEOUT_NS (5 * NS_PER_S)

struct probe {
    const struct ingest_options *options;
    uint64_t deadline_ns;
    struct bytes first_key, last_key; /* of the sample, in key order */
    uint32_t batch_count;             /* expected per shard */
};

/* Takes `request`. */
static int call(const struct probe *probe, uint32_t shard, const char *method, struct buf *request,
                struct buf *reply)
{
    struct skv_client *client = probe->options->client;
    struct asked_group *group = NULL;
    int error = client_group_use(client, shard, probe->options->map->shard_count, &group);
    buf_clear(reply);
    if (error == 0) {
        error = controller_client_call_wait(client_group_calls(group), method, request,
                                            probe->deadline_ns, reply, NULL, 0);
        client_group_release(client, group, shard, error, NULL);
    }
    buf_deinit(request);
    return error;
}

/* Returns 0, or the error that most Fill calls to this shard would probably get. */
static int probe_shard(const struct probe *probe, uint32_t shard, struct buf *reply)
{
    const struct msg_request_header header = {.cluster_id =
                                                  client_cluster_id(probe->options->client),
                                              .map_version = probe->options->map->version};
    struct bytes prefix = fill_common_prefix(probe->first_key, probe->last_key);
    struct buf request = {0};
    /* A server checks permissions, quotas, auditing and watches before it rejects an empty Fill. */
    msg_fill_request_encode(
        &(struct msg_fill_request){.header = header, .shard = shard, .prefix = prefix}, &request);
    int error = call(probe, shard, METHOD_KV_FILL, &request, reply);
    if (error != ERR_INVALID) {
        return error;
    }
    const struct key_interval keys =
        key_interval_intersect((struct key_interval){probe->first_key, probe->last_key},
                               shard_map_keys(probe->options->map, shard));
    /* Each existing key in the range can make one batch fail. */
    msg_scan_request_encode(&(struct msg_scan_request){.header = header,
                                                       .shard = shard,
                                                       .prefix = prefix,
                                                       .after_key = keys.start,
                                                       .before_key = keys.end,
                                                       .rows_max = probe->batch_count,
                                                       .keys_only = true},
                            &request);
    struct msg_scan_response response = {0};
    error = call(probe, shard, METHOD_KV_SCAN, &request, reply);
    error = error != 0 ? error : msg_scan_response_decode(buf_view(reply), &response);
    if (error == 0 && response.row_count >= probe->batch_count) {
        error = ERR_EXISTS;
    }
    msg_scan_response_deinit(&response);
    return error;
}

static bool most_shards_accept(const struct probe *probe, const uint32_t shards[PROBE_COUNT])
{
    struct buf reply = {0};
    size_t accepted = 0;
    int error = 0;
    for (size_t i = 0; i < PROBE_COUNT && error != ERR_DENIED; i++) {
        error = probe_shard(probe, shards[i], &reply);
        accepted += error == 0;
    }
    buf_deinit(&reply);
    return accepted > PROBE_COUNT / 2;
}

bool ingest_is_worthwhile(const struct ingest_options *options, struct bytes sample, double scale)
{
    struct probe probe = {.options = options};
    uint32_t shards[PROBE_COUNT] = {0}; /* of rows that are spread over the sample */
    size_t row_count = 0;
    size_t ttl_count = 0;
    for (size_t at = 0; at < sample.size; row_count++) {
        struct input_row row;
        size_t size = row_record_decode(sample.data + at, &row);
        shards[at * PROBE_COUNT / sample.size] = shard_map_find(options->map, row.key);
        if (at == 0 || bytes_compare(row.key, probe.first_key) < 0) {
            probe.first_key = row.key;
        }
        if (bytes_compare(row.key, probe.last_key) > 0) {
            probe.last_key = row.key;
        }
        ttl_count += row.ttl_ms != 0;
        at += size;
    }
    const struct shard_map *map = options->map;
    uint32_t first = 0;
    uint32_t shard_count =
        shard_map_overlap(map, (struct key_interval){probe.first_key, probe.last_key}, &first);
    if (shard_count == 0 || !shard_map_is_range(map, shards[PROBE_COUNT / 2])) {
        shard_count += map->hash_count;
    }
    double shard_bytes = (double)sample.size * scale / shard_count;
    if ((double)row_count * scale < ROWS_MIN || shard_bytes < INGEST_BATCH_BYTES_MIN ||
        ttl_count > row_count / 2) {
        return false;
    }
    double batch_count = 1 + shard_bytes / FILL_BYTES_MAX;
    probe.batch_count = batch_count < PROBE_ROWS_MAX ? (uint32_t)batch_count : PROBE_ROWS_MAX;
    probe.deadline_ns =
        clock_now_ns(client_clock(options->client)) +
        (options->timeout_ns < PROBE_TIMEOUT_NS ? options->timeout_ns : PROBE_TIMEOUT_NS);
    return most_shards_accept(&probe, shards);
}
