#include "proto/etcd/rows.h"

#include "base/codec.h"
#include "base/min_max.h"
#include "proto/version_floor.h"

#include <string.h>

#define KEY_START  "etcd:{"
#define HEAD_START "etcd\x01" /* the magic and the format version of all rows */

enum { NUMBER_DIGITS = 16, FLAG_RESTORING = 1, FLAG_REWOUND = 2, FLAG_RETENTION = 4 };

static const char digits[] = "0123456789abcdef";

bool etcd_name_is_valid(struct bytes name)
{
    for (size_t i = 0; i < name.size; i++) {
        uint8_t c = name.data[i];
        bool is_letter = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
        if (!is_letter && (c < '0' || c > '9') && c != '-' && c != '_' && c != '.') {
            return false;
        }
    }
    return name.size > 0 && name.size <= ETCD_NAME_BYTES_MAX;
}

void etcd_row_prefix(struct bytes name, struct buf *out)
{
    buf_append(out, KEY_START, strlen(KEY_START));
    buf_append_bytes(out, name);
    put_u8(out, '}');
}

void etcd_row_key(struct bytes name, enum etcd_row_kind kind, uint64_t number, struct buf *out)
{
    char suffix[1 + NUMBER_DIGITS] = {(char)kind};
    for (size_t i = NUMBER_DIGITS; i > 0; i--, number >>= 4) {
        suffix[i] = digits[number & 15];
    }
    etcd_row_prefix(name, out);
    buf_append(out, suffix, kind == ETCD_ROW_HEAD ? 1 : sizeof(suffix));
}

static bool parse_number(struct bytes text, uint64_t *number)
{
    for (size_t i = 0; i < text.size; i++) {
        unsigned digit = text.data[i] - (text.data[i] >= 'a' ? 'a' - 10U : '0');
        if (digit > 15 || (uint8_t)digits[digit] != text.data[i]) {
            return false;
        }
        *number = *number << 4 | digit;
    }
    return text.size == NUMBER_DIGITS;
}

bool etcd_row_parse(struct bytes key, struct bytes *name, enum etcd_row_kind *kind,
                    uint64_t *number)
{
    if (!bytes_has_prefix(key, bytes_of_string(KEY_START))) {
        return false;
    }
    const uint8_t *brace = memchr(key.data, '}', key.size - 1);
    if (brace == NULL) {
        return false;
    }
    size_t brace_at = (size_t)(brace - key.data);
    struct bytes rest = bytes_of(brace + 2, key.size - brace_at - 2);
    *name = bytes_of(key.data + strlen(KEY_START), brace_at - strlen(KEY_START));
    *kind = (enum etcd_row_kind)brace[1];
    *number = 0;
    switch (*kind) {
    case ETCD_ROW_HEAD:
        return etcd_name_is_valid(*name) && rest.size == 0;
    case ETCD_ROW_LEASE:
    case ETCD_ROW_RECORD:
    case ETCD_ROW_TURN:
    case ETCD_ROW_VALUE:
        return etcd_name_is_valid(*name) && parse_number(rest, number);
    }
    return false;
}

struct etcd_head etcd_head_first(uint64_t id)
{
    return (struct etcd_head){.id = id, .epoch = id, .position = 1, .revision = 1};
}

/* Lost revisions are bounded by the time, as versions are (version_floor.h). Lua's JSON library keeps
 * only 14 digits, so this clock counts 100,000 revisions a second from 2025 on. It starts above the
 * revisions of imported keyspaces. A time after 2050 counts as wrong, which leaves 10^13 for writes. */
#define REVISION_CLOCK_MIN UINT64_C(10000000000000)
#define REVISION_CLOCK_MAX UINT64_C(90000000000000)
enum { US_PER_REVISION = 10 };

int64_t etcd_revision_floor(int64_t revision, uint64_t clock_us)
{
    if (!version_clock_is_plausible(clock_us)) {
        return revision;
    }
    /* Release 0.4.0 raised revisions to the time in microseconds, so only that bounds their successors. */
    if ((uint64_t)revision > VERSION_CLOCK_MIN_US) {
        return (int64_t)max_of((uint64_t)revision, clock_us);
    }
    uint64_t floor = REVISION_CLOCK_MIN + (clock_us - VERSION_CLOCK_MIN_US) / US_PER_REVISION;
    return floor <= REVISION_CLOCK_MAX ? (int64_t)max_of((uint64_t)revision, floor) : revision;
}

void etcd_head_renew(struct etcd_head *head, uint64_t epoch, int64_t known_revision,
                     uint64_t clock_us)
{
    uint64_t known = max_of((uint64_t)head->revision, (uint64_t)known_revision);
    head->epoch = epoch;
    head->is_rewound = false;
    head->is_full = false;
    head->revision = etcd_revision_floor((int64_t)known, clock_us);
    if ((uint64_t)head->revision == known) { /* the clock is wrong, or behind the keyspace */
        uint64_t margin = VERSION_MARGIN / (known > VERSION_CLOCK_MIN_US ? 1 : US_PER_REVISION);
        head->revision = (int64_t)(max_of(known, REVISION_CLOCK_MIN) + margin);
    }
    head->compacted = head->revision;
    head->swept_revision = 0;
    head->swept = 0;
    memset(head->turns, 0, sizeof(head->turns));
}

void etcd_head_encode(const struct etcd_head *head, struct buf *out)
{
    bool has_retention = head->retention.kind != ETCD_RETENTION_AUTO;
    buf_append(out, HEAD_START, strlen(HEAD_START));
    put_u8(out,
           (uint8_t)((head->is_restoring ? FLAG_RESTORING : 0) |
                     (head->is_rewound ? FLAG_REWOUND : 0) | (has_retention ? FLAG_RETENTION : 0)));
    put_u64(out, head->id);
    put_u64(out, head->epoch);
    put_u64(out, head->position);
    put_u64(out, (uint64_t)head->revision);
    put_u64(out, (uint64_t)head->compacted);
    put_u64(out, (uint64_t)head->swept_revision);
    put_u64(out, head->swept);
    put_u64(out, head->importing_from);
    /* An even number is the alarm. Every release can read that, and it takes no space. */
    put_u64(out, head->is_full ? head->commit & ~UINT64_C(1) : head->commit);
    for (size_t i = 0; i < ETCD_TURNS_MAX; i++) {
        put_u32(out, head->turns[i]);
    }
    if (has_retention) {
        put_u8(out, (uint8_t)head->retention.kind);
        put_u64(out, head->retention.amount);
    }
}

static bool decode_retention(struct reader *reader, struct etcd_retention *out)
{
    uint8_t kind = get_u8(reader);
    *out = (struct etcd_retention){(enum etcd_retention_kind)kind, get_u64(reader)};
    return kind > ETCD_RETENTION_AUTO && kind <= ETCD_RETENTION_TIME &&
           (kind == ETCD_RETENTION_MANUAL) == (out->amount == 0) &&
           out->amount <= ETCD_RETENTION_AMOUNT_MAX;
}

bool etcd_head_decode(struct bytes bytes, struct etcd_head *out)
{
    struct reader reader = reader_of(bytes);
    struct bytes start = get_bytes(&reader, strlen(HEAD_START));
    uint8_t flags = get_u8(&reader);
    *out = (struct etcd_head){.is_restoring = (flags & FLAG_RESTORING) != 0,
                              .is_rewound = (flags & FLAG_REWOUND) != 0};
    out->id = get_u64(&reader);
    out->epoch = get_u64(&reader);
    out->position = get_u64(&reader);
    out->revision = (int64_t)get_u64(&reader);
    out->compacted = (int64_t)get_u64(&reader);
    out->swept_revision = (int64_t)get_u64(&reader);
    out->swept = get_u64(&reader);
    out->importing_from = get_u64(&reader);
    out->commit = get_u64(&reader);
    out->is_full = out->commit != 0 && out->commit % 2 == 0;
    out->commit += out->is_full;
    for (size_t i = 0; i < ETCD_TURNS_MAX; i++) {
        out->turns[i] = get_u32(&reader);
    }
    if ((flags & FLAG_RETENTION) != 0 && !decode_retention(&reader, &out->retention)) {
        return false;
    }
    return reader_done(&reader) && bytes_equal(start, bytes_of_string(HEAD_START)) &&
           flags <= (FLAG_RESTORING | FLAG_REWOUND | FLAG_RETENTION) && out->revision > 0 &&
           out->revision < INT64_MAX / 2 && out->compacted <= out->revision &&
           out->position < INT64_MAX && out->swept <= out->position &&
           out->swept_revision <= out->compacted;
}

void etcd_record_encode(const struct etcd_record *record, struct buf *out)
{
    put_u8(out, (uint8_t)record->kind);
    put_varint(out, (uint64_t)record->revision);
    put_varint(out, (uint64_t)record->create_revision);
    put_varint(out, (uint64_t)record->version);
    put_varint(out, (uint64_t)record->lease);
    put_varint(out, (uint64_t)record->ttl_s);
    put_varint(out, record->value_size);
    put_sized(out, record->key);
}

bool etcd_record_decode(struct bytes bytes, struct etcd_record *out)
{
    struct reader reader = reader_of(bytes);
    *out = (struct etcd_record){.kind = (enum etcd_record_kind)get_u8(&reader)};
    out->revision = (int64_t)get_varint(&reader);
    out->create_revision = (int64_t)get_varint(&reader);
    out->version = (int64_t)get_varint(&reader);
    out->lease = (int64_t)get_varint(&reader);
    out->ttl_s = (int64_t)get_varint(&reader);
    uint64_t value_size = get_varint(&reader);
    out->value_size = (uint32_t)value_size;
    out->key = get_sized(&reader, bytes.size);
    if (!reader_done(&reader) || out->revision <= 0 || value_size > UINT32_MAX || out->ttl_s < 0 ||
        out->ttl_s > INT64_MAX / 4000) {
        return false;
    }
    switch (out->kind) {
    case ETCD_RECORD_PUT:
        return out->key.size > 0 && out->version > 0 && out->version < INT64_MAX;
    case ETCD_RECORD_DELETE:
        return out->key.size > 0 && value_size == 0;
    case ETCD_RECORD_GRANT:
    case ETCD_RECORD_REVOKE:
    case ETCD_RECORD_DELETE_ATTACHED:
        return out->key.size == 0 && value_size == 0 && out->lease != 0 && out->version >= 0;
    }
    return false;
}
