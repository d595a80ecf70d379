#include "shardkv/service/migration/strain.h"

uint64_t write_rate_update(struct write_rate *rate, uint64_t total_bytes, uint64_t now_ns)
{
    if (rate->since_ns == 0 || now_ns >= rate->since_ns + STRAIN_REST_NS) {
        *rate = (struct write_rate){.since_ns = now_ns, .since_bytes = total_bytes};
    } else if (now_ns >= rate->since_ns + WRITE_RATE_SPAN_NS) {
        uint64_t span_ms = (now_ns - rate->since_ns) / NS_PER_MS;
        uint64_t bytes_per_s = (total_bytes - rate->since_bytes) * 1000 / span_ms;
        *rate = (struct write_rate){now_ns, total_bytes, bytes_per_s};
    }
    return rate->bytes_per_s;
}
