#include "gateway/redis/storage/hold.h"

#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/transaction/internal.h"

void tx_replay(struct tx *tx)
{
    tx->is_replaying = true;
}

bool tx_is_replaying(const struct tx *tx)
{
    return tx->is_replaying;
}

bool tx_deadline_has_passed(struct tx *tx, int64_t unix_ms)
{
    return unix_ms <= (tx->is_replaying ? 0 : tx_now_ms(tx));
}

static bool is_held(const struct head *head)
{
    int64_t first_ms = head->expire_at_ms;
    if (first_ms == 0 || (head->fields.first_ms != 0 && head->fields.first_ms < first_ms)) {
        first_ms = head->fields.first_ms;
    }
    return head->is_held && first_ms > cluster_time_ms() - HOLD_MS;
}

bool object_is_held(const struct object *object)
{
    return is_held(&((const struct tx_entry *)object)->head);
}

bool tx__is_held(const struct tx_entry *entry)
{
    struct head head;
    return head_decode(entry->stored, &head) && is_held(&head);
}

void tx_release_hold(struct tx *tx, uint32_t db, struct bytes key)
{
    if (tx_is_stored(tx, db, key) && tx__is_held(tx__entry_of(tx, db, key))) {
        tx__mark_changed(tx_get(tx, db, key));
    }
}

void tx__encode_hold(struct tx_entry *entry)
{
    struct head *head = &entry->head;
    bool was_held = head->is_held;
    head->is_held =
        entry->tx->is_replaying && (head->expire_at_ms != 0 || head->fields.first_ms != 0);
    if ((!was_held && !head->is_held) || head_deadline_ms(head) == 0) {
        return;
    }
    int64_t left_ms = head_deadline_ms(head) - tx_now_ms(entry->tx);
    if (left_ms <= LAYOUT_TTL_MS_MAX - HOLD_MS) {
        entry->ttl_set = true;
        entry->ttl_ms = (left_ms > 0 ? left_ms : 1) + (head->is_held ? HOLD_MS : 0);
    }
}

const char *tx_abort_error(const struct tx *tx)
{
    return !tx->retry && tx->result->code == SKV_INVALID ? tx->result->error : NULL;
}
