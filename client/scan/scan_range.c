/* Bounds of keys. A key has at most KEY_BYTES_MAX bytes, so each has one right before it, and every
 * bound can be said as the servers take it: 'after this key'. */
#include "client/scan/scan_range.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/crc32c.h"
#include "base/mutant.h"
#include "client/sized_options.h"
#include "proto/limits.h"
#include "proto/ranges/scan/scan_bounds.h"
#include "proto/shard_hash.h"

#include <stdio.h>
#include <string.h>

enum { CURSOR_FORMAT = 1, CURSOR_HEAD_BYTES = 5 /* format, checksum */ };
static_assert((int)CURSOR_HEAD_BYTES + (int)KEY_BYTES_MAX <= (int)SKV_CURSOR_BYTES_MAX,
              "programs keep room for it");

/* ---- bounds ---- */

/* The first key behind all that begin with `prefix`; empty when there is none. */
static void key_behind(struct bytes prefix, struct buf *out)
{
    buf_clear(out);
    buf_append_bytes(out, prefix);
    while (out->size > 0 && out->data[out->size - 1] == 0xff) {
        out->size--;
    }
    if (out->size > 0) {
        out->data[out->size - 1]++;
    }
}

static int check_bytes(const char *what, const void *data, size_t size, char *why, size_t why_size)
{
    if (data == NULL && size > 0) {
        (void)snprintf(why, why_size, "%s is NULL, but its size is %zu", what, size);
        return ERR_INVALID;
    }
    if (size > KEY_BYTES_MAX) {
        (void)snprintf(why, why_size, "%s has %zu bytes, but a key has at most %d", what, size,
                       KEY_BYTES_MAX);
        return ERR_TOO_LARGE;
    }
    return 0;
}

static int check_options(const struct skv_scan_options *options, char *why, size_t why_size)
{
    int error = check_bytes("prefix", options->prefix, options->prefix_size, why, why_size);
    if (error == 0) {
        error = check_bytes("from", options->from, options->from_size, why, why_size);
    }
    if (error == 0) {
        error = check_bytes("to", options->to, options->to_size, why, why_size);
    }
    if (error == 0) {
        error = check_bytes("tag", options->tag, options->tag_size, why, why_size);
    }
    if (error == 0 && options->tag_size > 0 &&
        memchr(options->tag, '}', options->tag_size) != NULL) {
        (void)snprintf(why, why_size, "a tag cannot contain '}'; give it without its braces");
        error = ERR_INVALID;
    }
    return error;
}

int scan_options_take(const struct skv_scan_options *given, struct skv_scan_options *out, char *why,
                      size_t why_size)
{
    *out = (struct skv_scan_options){.size = sizeof(*out)};
    if (given != NULL &&
        !sized_options_take(given, offsetof(struct skv_scan_options, consistent), out, sizeof(*out),
                            "skv_scan_options", why, why_size)) {
        return ERR_INVALID;
    }
    if ((out->start_size > 0 && out->from_size > 0) || (out->end_size > 0 && out->to_size > 0)) {
        (void)snprintf(why, why_size,
                       "`from` is an alias of `start`, and `to` of `end`; set only one of each");
        return ERR_INVALID;
    }
    out->from = out->start_size > 0 ? out->start : out->from;
    out->from_size += out->start_size;
    out->to = out->end_size > 0 ? out->end : out->to;
    out->to_size += out->end_size;
    out->backward |= out->reverse != 0;
    out->start_size = 0;
    out->end_size = 0;
    out->reverse = 0;
    return 0;
}

/* Empty: it has none, and all of the key is hashed. */
static struct bytes tag_of(struct bytes key)
{
    struct bytes hashed = shard_hash_tag(key);
    return hashed.data == key.data ? BYTES_EMPTY : hashed;
}

/* The tag that every key of the range has. What two bounds begin with, all keys between them begin with. */
static struct bytes find_tag(const struct skv_scan_options *options)
{
    struct bytes from = bytes_of(options->from, options->from_size);
    struct bytes to = bytes_of(options->to, options->to_size);
    size_t size = 0;
    while (size < from.size && size < to.size && from.data[size] == to.data[size]) {
        size++;
    }
    /* As from "{t}" to "{t~": the end excludes every key with the next byte. */
    size += size < from.size && to.size == size + 1 && to.data[size] == from.data[size] + 1;
    struct bytes tag = bytes_of(options->tag, options->tag_size);
    tag = tag.size > 0 ? tag : tag_of(bytes_of(options->prefix, options->prefix_size));
    return tag.size > 0 ? tag : tag_of(bytes_of(from.data, size));
}

int scan_range_init(struct scan_range *range, const struct skv_scan_options *options, char *why,
                    size_t why_size)
{
    *range = (struct scan_range){.backward = options->backward != 0};
    int error = check_options(options, why, why_size);
    if (error != 0) {
        return error;
    }
    struct bytes prefix = bytes_of(options->prefix, options->prefix_size);
    struct bytes from = bytes_of(options->from, options->from_size);
    struct bytes to = bytes_of(options->to, options->to_size);
    from = bytes_compare(prefix, from) > 0 ? prefix : from;
    key_behind(prefix, &range->before);
    if (to.size > 0 &&
        (range->before.size == 0 || bytes_compare(to, buf_view(&range->before)) < 0)) {
        buf_clear(&range->before);
        buf_append_bytes(&range->before, to);
    }
    if (from.size > 0) {
        scan_bounds_key_before(from, &range->after);
        buf_append_bytes(&range->from, from);
    }
    range->empty = range->before.size > 0 && from.size > 0 &&
                   bytes_compare(from, buf_view(&range->before)) >= 0;
    buf_append_bytes(&range->tag, bytes_of(options->tag, options->tag_size));
    buf_append_bytes(&range->hashed, find_tag(options));
    return 0;
}

void scan_range_deinit(struct scan_range *range)
{
    buf_deinit(&range->after);
    buf_deinit(&range->before);
    buf_deinit(&range->from);
    buf_deinit(&range->tag);
    buf_deinit(&range->hashed);
}

bool scan_range_has_tag(const struct scan_range *range, struct bytes key)
{
    return range->tag.size == 0 || bytes_equal(tag_of(key), buf_view(&range->tag));
}

bool scan_range_one_shard(const struct scan_range *range, uint32_t shard_count, uint32_t *shard)
{
    if (range->hashed.size == 0) {
        return false;
    }
    *shard = shard_of_key(buf_view(&range->hashed), shard_count); /* a tag alone hashes as itself */
    return true;
}

/* ---- cursors: format u8, checksum u32, the key ----
 *
 * The format is fixed: applications store cursors, and clients of the KeyValue API compute them. */

/* Of the key and the range, so that a cursor of another scan is refused. */
static uint32_t cursor_sum(const struct scan_range *range, struct bytes last)
{
    struct buf all = {0};
    put_u8(&all, range->backward);
    put_sized(&all, buf_view(&range->after));
    put_sized(&all, buf_view(&range->before));
    put_sized(&all, buf_view(&range->tag));
    put_sized(&all, last);
    uint32_t sum = crc32c_extend(0, all.data, all.size);
    buf_deinit(&all);
    return sum;
}

void scan_cursor_encode(const struct scan_range *range, struct bytes last, struct buf *out)
{
    buf_clear(out);
    put_u8(out, CURSOR_FORMAT);
    put_u32(out, cursor_sum(range, last));
    buf_append_bytes(out, last);
}

int scan_cursor_decode(const struct scan_range *range, struct bytes cursor, struct bytes *last)
{
    struct reader reader = reader_of(cursor);
    uint8_t format = get_u8(&reader);
    uint32_t sum = get_u32(&reader);
    if (cursor.size < CURSOR_HEAD_BYTES || cursor.size > CURSOR_HEAD_BYTES + KEY_BYTES_MAX ||
        format != CURSOR_FORMAT) {
        return ERR_INVALID;
    }
    *last = get_bytes(&reader, cursor.size - CURSOR_HEAD_BYTES);
    return sum == cursor_sum(range, *last) || MUTANT(foreign_cursor_accepted) ? 0 : ERR_INVALID;
}
