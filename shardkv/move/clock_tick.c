/* See clock_tick.h. */
#include "shardkv/move/clock_tick.h"

#include "base/mutant.h"

/* The clock of a frozen shard keeps running, as does that of a shard that waits to be installed. */
static bool has_expiring_keys(const struct kv_table *table)
{
    for (uint32_t i = 0; i < table->shard_count; i++) {
        const struct shard_record *record = &table->shards[i];
        bool runs = record->state == SHARD_SERVING || record->state == SHARD_FROZEN ||
                    (record->state == SHARD_PULLING && record->complete);
        if (runs && record->first_end_ms != 0) {
            return true;
        }
    }
    return false;
}

static uint64_t interval_ms(const struct clock_tick *tick, uint64_t now_ms)
{
    uint64_t led_ms = now_ms > tick->leader_since_ms ? now_ms - tick->leader_since_ms : 0;
    uint64_t share_ms = led_ms / CLOCK_TICK_SHARE;
    return share_ms < CLOCK_TICK_MIN_MS   ? CLOCK_TICK_MIN_MS
           : share_ms > CLOCK_TICK_MAX_MS ? CLOCK_TICK_MAX_MS
                                          : share_ms;
}

/* A shard's first_end_ms stays set when its last expiring key is deleted or overwritten. Some ticks
 * compute it again, for one shard after the other, so that the ticks stop. */
static struct kv_command choose_command(struct clock_tick *tick, const struct kv_table *table,
                                        uint64_t now_ms)
{
    bool checks = now_ms >= tick->checked_ms + CLOCK_TICK_MAX_MS;
    for (uint32_t i = 0; checks && i < table->shard_count; i++) {
        tick->shard = (tick->shard + 1) % table->shard_count;
        const struct shard_record *record = &table->shards[tick->shard];
        if (shard_record_expires_rows(record)) {
            tick->checked_ms = now_ms;
            return (struct kv_command){.kind = KV_COMMAND_PRUNE_ENDS, .shard = tick->shard};
        }
    }
    return (struct kv_command){.kind = KV_COMMAND_TIME};
}

uint64_t clock_tick_next(struct clock_tick *tick, const struct kv_table *table, uint64_t now_ms,
                         uint64_t applied_ms, struct kv_command *command)
{
    if (!tick->leads) {
        tick->leads = true;
        tick->leader_since_ms = now_ms;
        tick->checked_ms = now_ms;
    }
    if (!has_expiring_keys(table) || MUTANT(idle_time_not_logged)) {
        return UINT64_MAX;
    }
    uint64_t last_ms = applied_ms > tick->proposed_ms ? applied_ms : tick->proposed_ms;
    uint64_t due_ms = last_ms + interval_ms(tick, now_ms);
    if (now_ms < due_ms) {
        return due_ms - now_ms;
    }
    tick->proposed_ms = now_ms;
    *command = choose_command(tick, table, now_ms);
    return 0;
}
