/* The key convention of the Redis gateway, whose layout is in gateway/redis/storage/layout.h. */
#include "base/codec.h"
#include "proto/keys/key_conventions.h"
#include "proto/redis/head_row.h"
#include "proto/redis/row_keys.h"

#define PREFIX GATEWAY_KEYS_REDIS_PREFIX
/* clang-format off */
#define KEYS(start, end, shown)                                                                    \
    {{KEY_LITERAL(PREFIX start), KEY_LITERAL(PREFIX end)},                                         \
     "keys that start with '" PREFIX shown "' belong to the Redis gateway: use a Redis client or " \
     "'shardctl restore'"}
#define ROWS(word) KEYS(word ":", word ";", word ":")

static const struct gateway_keys reserved[] = {
    ROWS("0"), ROWS("1"), ROWS("2"), ROWS("3"), ROWS("4"), ROWS("5"), ROWS("6"), ROWS("7"),
    ROWS("8"), ROWS("9"), ROWS("10"), ROWS("11"), ROWS("12"), ROWS("13"), ROWS("14"), ROWS("15"),
    ROWS("cursor"), ROWS("script"), ROWS("{function}"),
    KEYS("{channels}", "{channels~", "{channels}"),
    KEYS("\0\2", "\0\3", "\\x00\\x02"), /* the guards of an import */
    KEYS("@", "A", "@"),                /* for --key-prefix */
};
/* clang-format on */

/* ---- counts ---- */

enum { AUXILIARY = 0x01, ESCAPED_ZERO = 0xff }; /* after a 00 byte */
static_assert((int)REDIS_DATABASES == KEY_DATABASES, "a count covers every database");

static void append_database(struct buf *prefix, uint32_t db)
{
    buf_printf(prefix, "%u:", db);
}

/* The offset of the first 00 byte that is not part of a Redis key, or the size. */
static size_t head_size(struct bytes row_key)
{
    const uint8_t *zero = row_key.size > 0 ? memchr(row_key.data, 0, row_key.size) : NULL;
    while (zero != NULL) {
        size_t left = row_key.size - (size_t)(zero + 1 - row_key.data);
        if (left == 0 || zero[1] != ESCAPED_ZERO) {
            return (size_t)(zero - row_key.data);
        }
        zero = memchr(zero + 1, 0, left);
    }
    return row_key.size;
}

static bool database_of(struct bytes after_prefix, uint32_t *db)
{
    struct reader reader = reader_of(after_prefix);
    uint8_t first = get_u8(&reader);
    uint8_t next = get_u8(&reader);
    *db = (uint32_t)(first - '0');
    if (first == '1' && next >= '0' && next <= '9') {
        *db = 10 + (uint32_t)(next - '0');
        next = get_u8(&reader);
    }
    return first <= '9' && *db < REDIS_DATABASES && next == ':' &&
           reader_left(&reader) <= REDIS_KEY_BYTES_MAX &&
           head_size(after_prefix) == after_prefix.size;
}

static void skip_auxiliary_rows(struct buf *key)
{
    size_t at = head_size(buf_view(key)) + 1;
    if (at < key->size && key->data[at] == AUXILIARY) {
        key->data[at]++;
        key->size = at + 1;
    }
}

static uint64_t deadline_of(struct bytes head)
{
    return redis_head_is_placeholder(head) ? KEY_ABSENT : redis_head_deadline(head);
}

/* ---- watches ---- */

/* False for pages, event rows and settings. */
static bool may_be_head(struct bytes key)
{
    return head_size(key) == key.size;
}

static bool passes_head(const struct filtered_change *change)
{
    return may_be_head(change->key) && !redis_head_is_placeholder(change->value);
}

static bool passes_event(const struct filtered_change *change)
{
    if (!change->is_put) {
        return change->has_expired && passes_head(change);
    }
    return is_redis_event_key(change->key) ||
           (change->expiry_ms != 0 && redis_head_is_late(change->value, change->expiry_ms) &&
            may_be_head(change->key));
}

/* Caches rely on every change of a head, so their watch ends with its permission. */
static const struct change_filter filters[] = {
    {WATCH_FILTER_REDIS_HEADS, passes_head, .sends_values = false, .authorizes_each_key = false},
    {WATCH_FILTER_REDIS_EVENTS, passes_event, .sends_values = true, .authorizes_each_key = true},
};

/* ---- splits and quotas ---- */

/* A Redis key shares a shard with its pages and events. */
static struct bytes split_key(struct bytes key)
{
    bool is_auxiliary = key.data != NULL && (is_redis_page_key(key) || is_redis_event_key(key));
    const uint8_t *head_end = is_auxiliary ? memmem(key.data, key.size, "\0\1", 2) : NULL;
    return redis_channels_bound(head_end != NULL ? bytes_of(key.data, (size_t)(head_end - key.data))
                                                 : key);
}

/* Only its end identifies the key of a page or an event, but a 00 byte follows the head's key. */
static struct bytes split_bound(struct bytes start, bool *needs_key)
{
    struct bytes bound = redis_channels_bound(start);
    *needs_key |= bound.size > 0 && memchr(bound.data, 0, bound.size) != NULL;
    return bound;
}

static bool is_polled(struct bytes key)
{
    return redis_setting_database(key).size > 0;
}

const struct key_convention redis_key_convention = {
    .prefix = KEY_LITERAL(PREFIX),
    .reserved = reserved,
    .reserved_count = sizeof(reserved) / sizeof(reserved[0]),
    .filters = filters,
    .filter_count = sizeof(filters) / sizeof(filters[0]),
    .counting = &(const struct key_counting){.append_database = append_database,
                                             .database_of = database_of,
                                             .skip_auxiliary_rows = skip_auxiliary_rows,
                                             .deadline_of = deadline_of,
                                             .deadline_bytes = 1 + sizeof(uint64_t)},
    .split_key = split_key,
    .split_bound = split_bound,
    .is_polled = is_polled,
};
