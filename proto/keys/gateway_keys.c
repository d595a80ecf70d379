/* See gateway_keys.h. The layouts are in proto/etcd/rows.h and gateway/redis/storage/layout.h. */
#include "proto/keys/gateway_keys.h"

#define ETCD_REFUSAL                                                                               \
    "keys that start with 'etcd:{' belong to the etcd gateway: use an etcd client, 'shardctl "     \
    "etcd' or 'shardctl restore'"
#define REDIS_REFUSAL(shown)                                                                       \
    "keys that start with '" GATEWAY_KEYS_REDIS_PREFIX shown "' belong to the Redis gateway: use " \
    "a Redis client or 'shardctl restore'"

/* clang-format off */
#define TEXT(text) {(const uint8_t *)(text), sizeof(text) - 1}
#define REDIS_KEYS(start, end) {TEXT(GATEWAY_KEYS_REDIS_PREFIX start), TEXT(GATEWAY_KEYS_REDIS_PREFIX end)}
#define REDIS_ROWS(word) {REDIS_KEYS(word ":", word ";"), REDIS_REFUSAL(word ":")}

static const struct gateway_keys table[] = {
    {{TEXT("etcd:{"), TEXT("etcd:|")}, ETCD_REFUSAL},
    REDIS_ROWS("0"), REDIS_ROWS("1"), REDIS_ROWS("2"), REDIS_ROWS("3"),
    REDIS_ROWS("4"), REDIS_ROWS("5"), REDIS_ROWS("6"), REDIS_ROWS("7"),
    REDIS_ROWS("8"), REDIS_ROWS("9"), REDIS_ROWS("10"), REDIS_ROWS("11"),
    REDIS_ROWS("12"), REDIS_ROWS("13"), REDIS_ROWS("14"), REDIS_ROWS("15"),
    REDIS_ROWS("cursor"), REDIS_ROWS("script"), REDIS_ROWS("{function}"),
    {REDIS_KEYS("{channels}", "{channels~"), REDIS_REFUSAL("{channels}")},
    {REDIS_KEYS("\0\2", "\0\3"), REDIS_REFUSAL("\\x00\\x02")}, /* redis_guard_keys.h */
    {REDIS_KEYS("@", "A"), REDIS_REFUSAL("@")}, /* for --key-prefix */
};
/* clang-format on */

enum { TABLE_COUNT = sizeof(table) / sizeof(table[0]) };

const struct gateway_keys *gateway_keys_find(struct bytes key)
{
    /* This runs for every write, and rules out nearly all keys. */
    if (!bytes_has_prefix(key, table[0].keys.start) &&
        !bytes_has_prefix(key, bytes_of_string(GATEWAY_KEYS_REDIS_PREFIX))) {
        return NULL;
    }
    for (size_t i = 0; i < TABLE_COUNT; i++) {
        if (bytes_has_prefix(key, table[i].keys.start)) {
            return &table[i];
        }
    }
    return NULL;
}

const struct gateway_keys *gateway_keys_next(struct key_interval keys,
                                             const struct gateway_keys *previous)
{
    for (size_t i = previous != NULL ? (size_t)(previous - table) + 1 : 0; i < TABLE_COUNT; i++) {
        if (key_interval_overlaps(keys, table[i].keys)) {
            return &table[i];
        }
    }
    return NULL;
}
