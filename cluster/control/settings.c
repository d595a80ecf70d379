/* See settings.h. */
#include "cluster/control/settings.h"

#include "cluster/control/issuer.h"
#include "cluster/control/json_call.h"
#include "cluster/placement/plan.h"

/* False: the field is present, and not a number within the bounds. */
static bool read_number(const json_t *object, const char *name, uint64_t min, uint64_t max,
                        uint64_t *out)
{
    if (json_object_get(object, name) != NULL) {
        *out = json_uint(object, name);
    }
    return *out >= min && *out <= max;
}

const char *settings_apply(struct topology_settings *settings, const json_t *object)
{
    struct topology_settings next = *settings;
    uint64_t replicas = next.replicas;
    if (!read_number(object, "replicas", 1, 5, &replicas) || replicas % 2 == 0) {
        return "the replication factor must be 1, 3 or 5";
    }
    if (!read_number(object, "repair_after_ms", PLAN_SILENT_MS, ISSUER_TTL_MS_MAX,
                     &next.repair_after_ms)) {
        return "the time before a repair must be from 3s to 3650d";
    }
    if (!read_number(object, "repair_bytes_per_s", 1 << 20, UINT64_C(64) << 30,
                     &next.repair_bytes_per_s)) {
        return "the repair rate must be from 1MiB/s to 64GiB/s";
    }
    if (!read_number(object, "certificate_ttl_ms", 15000, ISSUER_TTL_MS_MAX,
                     &next.certificate_ttl_ms)) {
        return "the lifetime of certificates must be from 15s to 3650d";
    }
    next.replicas = (uint32_t)replicas;
    *settings = next;
    return NULL;
}

json_t *settings_json(const struct topology_settings *settings)
{
    return json_pack("{s:i, s:I, s:I, s:I, s:b, s:b}", "replicas", (int)settings->replicas,
                     "repair_after_ms", (json_int_t)settings->repair_after_ms, "repair_bytes_per_s",
                     (json_int_t)settings->repair_bytes_per_s, "certificate_ttl_ms",
                     (json_int_t)settings->certificate_ttl_ms, "paused", settings->paused, "adopts",
                     settings->adopts);
}

uint32_t settings_shard_count(uint64_t weight)
{
    enum { SHARDS_PER_GROUP = 16, SHARDS_MAX = 1024 };
    uint32_t count = SETTINGS_SHARDS_DEFAULT;
    while (count < weight * SHARDS_PER_GROUP && count < SHARDS_MAX) {
        count *= 2;
    }
    return count;
}
