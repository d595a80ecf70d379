#include "gateway/redis/storage/transaction/head.h"

#include "base/codec.h"
#include "proto/redis/head_row.h"

enum {
    TAG_EXPIRES = REDIS_TAG_EXPIRES,
    TAG_HELD = 0x08,
    TAG_ROOTS = 0x20,
    TAG_PAGES = 0x40,
    TAG_FIELDS = REDIS_TAG_FIELD_TTLS
};

void head_encode(struct buf *out, const struct head *head)
{
    if (head->type == OBJECT_NONE) {
        return;
    }
    bool has_roots = head->roots[0].size > 0 || head->roots[1].size > 0;
    int64_t deadline_ms = head_deadline_ms(head);
    put_u8(out, (uint8_t)((int)head->type | (deadline_ms != 0 ? TAG_EXPIRES : 0) |
                          (has_roots ? TAG_ROOTS : 0) | (head->has_pages ? TAG_PAGES : 0) |
                          (head->is_held ? TAG_HELD : 0) |
                          (head->fields.first_ms != 0 ? TAG_FIELDS : 0)));
    if (deadline_ms != 0) {
        put_u64(out, (uint64_t)deadline_ms);
    }
    if (head->fields.first_ms != 0) {
        put_u64(out, (uint64_t)head->expire_at_ms);
        put_u64(out, (uint64_t)head->fields.first_ms);
        put_u64(out, (uint64_t)head->fields.last_ms);
        put_u64(out, (uint64_t)head->fields.cutoff_ms);
    }
    put_sized(out, head->data);
    for (size_t i = 0; has_roots && i < HEAD_TREES; i++) {
        put_sized(out, head->roots[i]);
    }
}

static bool decode_fields(struct reader *reader, struct head *out)
{
    struct field_ttls *fields = &out->fields;
    out->expire_at_ms = (int64_t)get_u64(reader);
    fields->first_ms = (int64_t)get_u64(reader);
    fields->last_ms = (int64_t)get_u64(reader);
    fields->cutoff_ms = (int64_t)get_u64(reader);
    return out->type == OBJECT_HASH && fields->first_ms > 0 && fields->last_ms >= 0 &&
           fields->cutoff_ms >= 0;
}

bool head_decode(struct bytes value, struct head *out)
{
    *out = (struct head){0};
    if (value.size == 0) {
        return true;
    }
    struct reader reader = reader_of(value);
    uint8_t tag = get_u8(&reader);
    out->type =
        (enum object_type)(tag & ~(TAG_HELD | TAG_EXPIRES | TAG_ROOTS | TAG_PAGES | TAG_FIELDS));
    out->is_held = (tag & TAG_HELD) != 0;
    out->has_pages = (tag & TAG_PAGES) != 0;
    out->expire_at_ms = (tag & TAG_EXPIRES) != 0 ? (int64_t)get_u64(&reader) : 0;
    if ((tag & TAG_FIELDS) != 0 && !decode_fields(&reader, out)) {
        return false;
    }
    out->data = get_sized(&reader, OBJECT_DATA_BYTES_MAX);
    for (size_t i = 0; (tag & TAG_ROOTS) != 0 && i < HEAD_TREES; i++) {
        out->roots[i] = get_sized(&reader, TREE_ROOT_BYTES_MAX);
    }
    out->claims = get_bytes(&reader, reader_left(&reader));
    return !reader.failed && out->type != OBJECT_NONE && out->type <= OBJECT_STREAM &&
           (!out->is_held || (tag & (TAG_EXPIRES | TAG_FIELDS)) != 0) && out->expire_at_ms >= 0 &&
           out->claims.size % HEAD_CLAIM_BYTES == 0;
}

int64_t head_deadline_ms(const struct head *head)
{
    int64_t last_ms = head->fields.last_ms;
    bool is_earlier = last_ms != 0 && last_ms < head->expire_at_ms;
    return is_earlier || head->expire_at_ms == 0 ? last_ms : head->expire_at_ms;
}

uint64_t head_element_count(struct bytes value)
{
    struct head head;
    bool has_elements =
        head_decode(value, &head) && (head.type == OBJECT_LIST || head.type == OBJECT_ZSET);
    return has_elements ? tree_root_count(head.roots[0]) : 0;
}
