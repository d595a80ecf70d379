/* See shard_deletion.h.
 *
 * The client deletes a shard's first 256 keys with transactions. For the rest it registers an
 * intent, counts the keys if asked, and sends the intent's token. Concurrent deletions thus
 * count each key once. An expiry cancels nothing, so the client abandons the intent if a counted
 * key can expire before the last command times out.
 *
 * The shard declines if the intent was canceled, a transaction has locked or reserved one of the
 * keys, the shard is migrating, or it has eight tombstones. A split, a merge or a bulk load
 * cancels all intents, and a shard keeps only the newest four. The client then deletes 16 times
 * as many keys with transactions before it tries again. It does the same if the user may not
 * read and write the whole interval, or if --audit-writes needs a record for each key. */
#include "client/range/shard_deletion.h"

#include "base/min_max.h"
#include "client/client_internal.h"
#include "proto/request/reservation.h"
#include "proto/transaction.h"

enum {
    FIRST_ATTEMPT_KEYS = 256, /* one transaction deletes so many */
    BACKOFF_FACTOR = 16,      /* each attempt may count all remaining keys */
};

bool shard_deletion_offer(struct shard_deletion *self, const struct shard_map *map,
                          struct key_interval rest, struct key_interval kept)
{
    if (map->prefix_count == 0) {
        return false;
    }
    uint32_t shard = shard_map_find(map, rest.start);
    if (shard != self->shard) {
        self->shard = shard;
        self->seen_keys = 0;
        self->next_attempt = FIRST_ATTEMPT_KEYS;
    }
    if (!shard_map_is_range(map, shard) || self->seen_keys++ < self->next_attempt) {
        return false;
    }
    struct key_interval keys = key_interval_intersect(rest, shard_map_keys(map, shard));
    if (!key_interval_has(keys, rest.start) || key_interval_overlaps(keys, kept)) {
        return false;
    }
    buf_clear(&self->start);
    buf_append_bytes(&self->start, keys.start);
    buf_clear(&self->end);
    buf_append_bytes(&self->end, keys.end);
    self->next_attempt *= BACKOFF_FACTOR;
    self->token = 0;
    self->count = 0;
    self->shortest_ttl_ms = 0;
    self->is_uncertain = false;
    self->phase = SHARD_DELETION_INTENT;
    return true;
}

struct key_interval shard_deletion_keys(const struct shard_deletion *self)
{
    return (struct key_interval){buf_view(&self->start), buf_view(&self->end)};
}

struct skv_command shard_deletion_command(struct shard_deletion *self, uint32_t timeout_ms)
{
    struct key_interval keys = shard_deletion_keys(self);
    struct buf span = {0};
    span_put(&span,
             &(struct lock_span){.mode = SPAN_EXCLUSIVE, .start = keys.start, .end = keys.end});
    buf_clear(&self->part);
    txn_part_put(&self->part, &(struct txn_part){.verb = TXN_DELETE_RANGE,
                                                 .epoch = self->token,
                                                 .spans = buf_view(&span)});
    buf_deinit(&span);
    return client__part_command(keys.start, buf_view(&self->part), timeout_ms);
}

/* Even without a count, callers must see that the outcome is unknown. */
uint64_t shard_deletion_unknown(const struct shard_deletion *self, bool is_in_flight)
{
    bool is_open = self->phase == SHARD_DELETION_TOMBSTONE && (is_in_flight || self->is_uncertain);
    return is_open ? max_of(self->count, 1) : 0;
}

static void decline(struct shard_deletion *self, struct skv_deletion_progress *progress)
{
    progress->unknown += shard_deletion_unknown(self, false);
    self->phase = SHARD_DELETION_DECLINED;
}

void shard_deletion_count(struct shard_deletion *self, uint64_t ttl_ms)
{
    self->count++;
    if (ttl_ms != 0 && (self->shortest_ttl_ms == 0 || ttl_ms < self->shortest_ttl_ms)) {
        self->shortest_ttl_ms = ttl_ms;
    }
}

void shard_deletion_check_expiry(struct shard_deletion *self, uint64_t deadline_ns,
                                 struct skv_deletion_progress *progress)
{
    bool has_count = self->phase == SHARD_DELETION_COUNT || self->phase == SHARD_DELETION_TOMBSTONE;
    if (has_count && self->shortest_ttl_ms != 0 &&
        self->counted_from_ns + (self->shortest_ttl_ms - 1) * NS_PER_MS <= deadline_ns) {
        decline(self, progress);
    }
}

int shard_deletion_reply(struct shard_deletion *self, const struct skv_result *result,
                         struct skv_deletion_progress *progress)
{
    int code = result->code;
    if (code == SKV_OK && self->phase == SHARD_DELETION_INTENT) {
        self->token = result->version;
        self->phase = self->skips_count ? SHARD_DELETION_TOMBSTONE : SHARD_DELETION_COUNT;
        return SKV_OK;
    }
    if (code == SKV_OK) {
        progress->deleted += self->count;
        self->phase = SHARD_DELETION_DONE;
        return SKV_OK;
    }
    self->is_uncertain |= result->outcome == SKV_UNKNOWN && self->phase == SHARD_DELETION_TOMBSTONE;
    /* DENIED: the user may not write the whole interval, or the group audits each key. */
    if (code != SKV_VERSION_MISMATCH && code != CLIENT_SHARD_RANGE && code != SKV_DENIED) {
        return code;
    }
    decline(self, progress);
    return SKV_OK;
}

void shard_deletion_deinit(struct shard_deletion *self)
{
    buf_deinit(&self->start);
    buf_deinit(&self->end);
    buf_deinit(&self->part);
}
