/* See saved_policy.h. */
#include "backup/files/saved_policy.h"

#include "backup/files/journal_file.h"
#include "base/codec.h"
#include "proto/access.h"
#include <limits.h>
#include <openssl/evp.h>
#include <string.h>

enum { CHUNK_BYTES_MAX = 7, CHUNK_SIZE_MASK = 7, CHUNK_FIRST = 8, CHUNK_LAST = 16 };

void saved_policy_deinit(struct saved_policy *policy)
{
    buf_deinit(&policy->data);
    *policy = (struct saved_policy){0};
}

void saved_policy_update(struct saved_policy *policy, const struct saved_policy *other)
{
    bool adds_data = other->version == policy->version && policy->data.size == 0;
    if (other->recorded && (other->version > policy->version || adds_data)) {
        saved_policy_deinit(policy);
        *policy = *other;
        policy->data = (struct buf){0};
        buf_append_bytes(&policy->data, buf_view(&other->data));
    }
}

static void encode(const struct saved_policy *policy, struct buf *out)
{
    put_varint(out, policy->version);
    put_varint(out, policy->time_ms);
    put_sized(out, buf_view(&policy->data));
    put_varint(out, policy->unseen.from_ms);
    put_varint(out, policy->unseen.to_ms);
}

/* Ignores trailing bytes, which base64 padding leaves. */
static bool decode(struct bytes record, struct saved_policy *out)
{
    struct reader reader = reader_of(record);
    saved_policy_deinit(out);
    out->version = get_varint(&reader);
    out->time_ms = get_varint(&reader);
    buf_append_bytes(&out->data, get_sized(&reader, ROLES_BYTES_MAX));
    out->recorded = !reader.failed;
    out->unseen.from_ms = get_varint(&reader); /* 0 after the end of an older record */
    out->unseen.to_ms = get_varint(&reader);
    return out->recorded;
}

char *saved_policy_to_text(const struct saved_policy *policy)
{
    struct buf record = {0};
    encode(policy, &record);
    unsigned char *text = mem_alloc((record.size + 2) / 3 * 4 + 1);
    (void)EVP_EncodeBlock(text, record.data, (int)record.size);
    buf_deinit(&record);
    return (char *)text;
}

bool saved_policy_from_text(const char *text, struct saved_policy *out)
{
    size_t length = text != NULL ? strlen(text) : 0;
    if (length == 0 || length > INT_MAX) {
        return false;
    }
    struct buf record = {0};
    int size =
        EVP_DecodeBlock(buf_reserve(&record, length), (const unsigned char *)text, (int)length);
    bool valid = size > 0 && decode(bytes_of(record.data, (size_t)size), out);
    buf_deinit(&record);
    return valid;
}

void saved_policy_write(const struct saved_policy *policy, struct journal_writer *writer,
                        uint64_t group)
{
    struct buf record = {0};
    encode(policy, &record);
    for (size_t at = 0; at < record.size; at += CHUNK_BYTES_MAX) {
        size_t left = record.size - at;
        size_t size = left < CHUNK_BYTES_MAX ? left : CHUNK_BYTES_MAX;
        size_t flags = (at == 0 ? CHUNK_FIRST : 0U) | (size == left ? CHUNK_LAST : 0U);
        uint8_t chunk[1 + CHUNK_BYTES_MAX] = {(uint8_t)(size | flags)};
        memcpy(chunk + 1, record.data + at, size);
        const struct journal_item item = {
            .kind = JOURNAL_GROUP, .number = group, .time_ms = load_u64(chunk)};
        journal_writer_put(writer, &item);
    }
    buf_deinit(&record);
}

bool saved_policy_read(const struct journal_item *item, struct buf *partial,
                       struct saved_policy *out)
{
    if (item->kind != JOURNAL_GROUP) {
        return false;
    }
    uint8_t chunk[1 + CHUNK_BYTES_MAX];
    store_u64(chunk, item->time_ms);
    if ((chunk[0] & CHUNK_FIRST) != 0) {
        buf_clear(partial); /* a crash may have cut the previous record */
    }
    buf_append(partial, chunk + 1, chunk[0] & CHUNK_SIZE_MASK);
    return (chunk[0] & CHUNK_LAST) != 0 && decode(buf_view(partial), out);
}
