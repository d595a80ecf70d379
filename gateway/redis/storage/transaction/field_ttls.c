/* Decides which fields of a hash have expired (docs/internals/redis-gateway.md).
 *
 * The head holds three times. At the earliest deadline, the sweeper purges expired fields and
 * reports hexpired. At the latest, if all fields have one, the key expires. A field whose
 * deadline is not after the *cutoff* has expired, even for a gateway whose time is behind. A
 * read that skips a field after the cutoff commits a new cutoff, so the field cannot reappear.
 * If the cluster refuses that write, as for a read-only user, the read succeeds without it.
 *
 * HLEN counts expired fields in the index. If every field has a TTL and nearly all have expired,
 * HGETALL and HRANDFIELD find the others in the index. Otherwise they also read expired fields,
 * until those are purged. */
#include "gateway/redis/storage/transaction/internal.h"

#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/cluster_time.h"

enum { RECENT_MS = 100 };

/* Readers of a hash whose fields keep expiring all try to save their cutoffs. The losers adopt the
 * winner's if it dates from their own transaction, and then have nothing to save. */
static bool is_recent(const struct tx *tx, int64_t age_ms)
{
    return tx->frozen == NULL && tx->retries->runs > 0 && age_ms < RECENT_MS &&
           age_ms < (int64_t)(loop_monotonic_ms() - tx->retries->started_ms) - 1;
}

void tx__open_fields(struct tx_entry *entry)
{
    struct field_ttls fields = entry->head.fields;
    int64_t now_ms = entry->tx->frozen != NULL ? entry->tx->now_ms : cluster_time_ms();
    /* A cutoff that hides no field may move back, so a wrong clock has no lasting effect. */
    bool stays = fields.cutoff_ms >= now_ms ? fields.first_ms <= fields.cutoff_ms
                                            : is_recent(entry->tx, now_ms - fields.cutoff_ms);
    if (!stays && !entry->tx->reads_as_stored && !entry->tx->is_replaying) {
        /* The key existed when it was read, so its last field did. */
        bool is_late = fields.last_ms != 0 && fields.last_ms <= now_ms;
        fields.cutoff_ms = is_late ? fields.last_ms - 1 : now_ms;
    }
    entry->object.fields = fields;
}

bool object_field_has_expired(struct object *object, int64_t deadline_ms)
{
    struct tx_entry *entry = (struct tx_entry *)object;
    if (deadline_ms == 0 || deadline_ms > object->fields.cutoff_ms) {
        return false;
    }
    if (deadline_ms > entry->head.fields.cutoff_ms) {
        entry->saves_cutoff = true;
        object_save_if_possible(object);
    }
    return true;
}

void tx__encode_fields(struct tx_entry *entry)
{
    struct head *head = &entry->head;
    bool had_ttls = head->fields.first_ms != 0;
    bool has_ttls = head->type == OBJECT_HASH && entry->object.fields.first_ms != 0;
    head->fields = has_ttls ? entry->object.fields : (struct field_ttls){0};
    if (has_ttls) { /* the gateway's own clock must stay out of the cutoff */
        tx_require_cluster_time(entry->tx);
    } else if (!had_ttls) {
        return;
    }
    int64_t deadline_ms = head_deadline_ms(head);
    int64_t left_ms = deadline_ms - tx_now_ms(entry->tx);
    entry->ttl_set = true;
    if (deadline_ms != 0 && left_ms <= LAYOUT_TTL_MS_MAX) {
        entry->ttl_ms = left_ms > 0 ? left_ms : 1;
    } else {
        entry->ttl_ms = has_ttls ? LAYOUT_TTL_MS_MAX : 0;
    }
}
