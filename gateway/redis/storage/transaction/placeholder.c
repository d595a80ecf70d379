#include "gateway/redis/storage/placeholder.h"

#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/transaction/internal.h"
#include "proto/redis/head_row.h"

enum { WINDOW = 256 };

bool tx__note_placeholder(struct tx_entry *entry)
{
    struct head head;
    bool is_placeholder = redis_head_is_placeholder(entry->stored) &&
                          head_decode(entry->stored, &head) && head.data.size == sizeof(uint64_t);
    entry->placeholder_until_ms = is_placeholder ? load_u64(head.data.data) : 0;
    return is_placeholder;
}

bool tx_has_overdue_head(struct tx *tx, uint32_t db, struct bytes key)
{
    const struct tx_entry *entry = tx__entry_of(tx, db, key);
    return entry->version != 0 && !entry->is_intent && entry->placeholder_until_ms == 0;
}

static bool needs_placeholder(const struct tx_entry *entry)
{
    uint64_t until_ms = entry->placeholder_until_ms;
    return entry->version == 0 || (until_ms != 0 && until_ms < (uint64_t)tx_now_ms(entry->tx));
}

static void put_placeholders(struct tx *tx, struct tx_entry **entries, size_t count)
{
    uint64_t until_ms = (uint64_t)tx_now_ms(tx) + PLACEHOLDER_TTL_MS / 2;
    uint8_t data[sizeof(until_ms)];
    store_u64(data, until_ms);
    struct buf *encoded = tx__buffer();
    head_encode(encoded, &(struct head){.type = OBJECT_STRING,
                                        .is_held = true,
                                        .expire_at_ms = REDIS_PLACEHOLDER_DEADLINE_MS,
                                        .data = bytes_of(data, sizeof(data))});
    struct bytes value = tx_copy(tx, buf_view(encoded));
    struct skv_command *commands = tx_alloc(tx, count * sizeof(*commands));
    struct skv_result *results = tx_alloc(tx, count * sizeof(*results));
    for (size_t i = 0; i < count; i++) {
        const struct txn_step steps[] = {tx__version_step(entries[i]),
                                         tx__head_step(entries[i], value, PLACEHOLDER_TTL_MS)};
        commands[i] = tx__pack(tx, steps, 2);
    }
    (void)tx__run_commands(tx, commands, count, results);
    for (size_t i = 0; i < count; i++) {
        int code = results[i].code;
        if (results[i].outcome == SKV_DONE) {
            entries[i]->version = results[i].version;
            entries[i]->placeholder_until_ms = until_ms;
        } else if (code == SKV_VERSION_MISMATCH) {
            tx_retry(tx);
        } else if (code != SKV_DENIED && !store_is_full(code)) {
            tx_fail(tx, SKV_NOT_DONE, code); /* a placeholder that arrives late changes no key */
        }
    }
}

void tx_add_placeholders(struct tx *tx)
{
    for (size_t at = 0; at < tx->reads.count;) {
        struct tx_entry *entries[WINDOW];
        size_t count = 0;
        for (; at < tx->reads.count && count < WINDOW; at++) {
            fiber_work(FIBER_ITEM_WORK);
            if (needs_placeholder(tx->reads.items[at])) {
                entries[count++] = tx->reads.items[at];
            }
        }
        if (count > 0) {
            put_placeholders(tx, entries, count);
        }
    }
}
