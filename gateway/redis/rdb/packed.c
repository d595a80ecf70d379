#include "gateway/redis/rdb/packed.h"

#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"

#include <string.h>

enum { END_MARKER = 0xff, TRAILER_BYTES_MAX = 5, ITEMS_PER_WORK = 16 };

/* The lowest first byte of each kind of item. */
enum {
    LISTPACK_TEXT_6 = 0x80,
    LISTPACK_INT_13 = 0xc0,
    LISTPACK_TEXT_12 = 0xe0,
    LISTPACK_TEXT_32 = 0xf0,
    LISTPACK_INT_16 = 0xf1, /* then 24, 32 and 64 bits */
    ZIPLIST_TEXT_14 = 0x40,
    ZIPLIST_TEXT_32 = 0x80,
    ZIPLIST_INT_16 = 0xc0, /* then 32, 64 and 24 bits, in steps of 16 */
    ZIPLIST_ZERO = 0xf1,   /* then 1 to 12 */
    ZIPLIST_INT_8 = 0xfe,
    ZIPLIST_LONG_PREVIOUS = 0xfe,
};

static const uint8_t listpack_widths[] = {2, 3, 4, 8};
static const uint8_t ziplist_widths[] = {2, 4, 8, 3};

static inline void check(const struct packed *packed, bool valid)
{
    static const char *const faults[] = {[PACKING_LISTPACK] = "a listpack is invalid",
                                         [PACKING_ZIPLIST] = "a ziplist is invalid",
                                         [PACKING_INTSET] = "an intset is invalid"};
    rdb__require(packed->input, valid, faults[packed->packing]);
}

static inline const uint8_t *take(struct packed *packed, size_t size)
{
    check(packed, size <= (size_t)(packed->end - packed->at));
    packed->at += size;
    return packed->at - size;
}

static struct packed_item take_text(struct packed *packed, size_t size)
{
    return (struct packed_item){.text = bytes_of(take(packed, size), size)};
}

static struct packed_item take_integer(struct packed *packed, size_t size)
{
    return (struct packed_item){.integer = rdb__signed(take(packed, size), size)};
}

struct packed packed_open(struct rdb_input *input, enum packing packing)
{
    struct bytes all = rdb__string(input, RDB_BUFFER_VALUE);
    struct packed packed = {input, packing, all.data, .end = all.data + all.size};
    if (input->has_skipped) {
        return packed; /* the caller must not read it */
    }
    uint32_t size = load_u32(take(&packed, 4));
    rdb__work(input, FIBER_ITEM_WORK);
    if (packing == PACKING_INTSET) {
        check(&packed, size == 2 || size == 4 || size == 8);
        packed.item_size = size;
        packed.declared_count = load_u32(take(&packed, 4));
        return packed;
    }
    if (packing == PACKING_ZIPLIST) {
        packed.last_size = all.size - 1 - load_u32(take(&packed, 4));
    }
    uint16_t count = (uint16_t)take_integer(&packed, 2).integer;
    packed.declared_count = count == UINT16_MAX ? UINT64_MAX : count;
    check(&packed, size == all.size && packed.at < packed.end && packed.end[-1] == END_MARKER);
    packed.end--;
    return packed;
}

bool packed_has_more(const struct packed *packed)
{
    if (packed->at < packed->end) {
        return true;
    }
    check(packed,
          packed->declared_count == packed->read_count || packed->declared_count == UINT64_MAX);
    check(packed, packed->packing != PACKING_ZIPLIST || packed->item_size == packed->last_size);
    return false;
}

/* An item's size in big-endian groups of 7 bits. Redis 7 pads 2^14 - 1, 2^21 - 1 and 2^28 - 1 with a zero.
 * Valkey 9.1 does not, and each refuses the other's form. */
static size_t encode_trailer(size_t size, bool pads, uint8_t out[TRAILER_BYTES_MAX])
{
    size_t count = 1;
    for (size_t rest = (size + (pads && size > INT8_MAX)) >> 7; rest > 0; rest >>= 7) {
        count++;
    }
    for (size_t i = count; i-- > 0; size >>= 7) {
        out[i] = (uint8_t)((size & 0x7f) | (i > 0 ? 0x80 : 0));
    }
    return count;
}

/* For the kinds that next_item does not decode. */
static struct packed_item listpack_contents(struct packed *packed)
{
    size_t tag = *take(packed, 1);
    if (tag < LISTPACK_TEXT_12) {
        int64_t bits = (int64_t)((tag - LISTPACK_INT_13) << 8 | *take(packed, 1));
        return (struct packed_item){.integer = bits < 1 << 12 ? bits : bits - (1 << 13)};
    }
    if (tag < LISTPACK_TEXT_32) {
        return take_text(packed, (tag - LISTPACK_TEXT_12) << 8 | *take(packed, 1));
    }
    if (tag == LISTPACK_TEXT_32) {
        return take_text(packed, load_u32(take(packed, 4)));
    }
    check(packed, tag - LISTPACK_INT_16 < sizeof(listpack_widths));
    /* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): check() does not return */
    return take_integer(packed, listpack_widths[tag - LISTPACK_INT_16]);
}

static struct packed_item listpack_item(struct packed *packed)
{
    const uint8_t *start = packed->at;
    struct packed_item item = listpack_contents(packed);
    size_t size = (size_t)(packed->at - start);
    if (size <= INT8_MAX) {
        check(packed, *take(packed, 1) == size);
        return item;
    }
    uint8_t trailer[TRAILER_BYTES_MAX];
    size_t count = encode_trailer(size, *packed->at == 0, trailer);
    check(packed, memcmp(take(packed, count), trailer, count) == 0);
    return item;
}

static struct packed_item ziplist_contents(struct packed *packed)
{
    size_t tag = *take(packed, 1);
    if (tag < ZIPLIST_TEXT_14) {
        return take_text(packed, tag);
    }
    if (tag < ZIPLIST_TEXT_32) {
        return take_text(packed, (tag - ZIPLIST_TEXT_14) << 8 | *take(packed, 1));
    }
    if (tag < ZIPLIST_INT_16) {
        return take_text(packed, load_u32_be(take(packed, 4)));
    }
    if (tag % 16 == 0) {
        return take_integer(packed, ziplist_widths[(tag - ZIPLIST_INT_16) / 16]);
    }
    check(packed, tag >= ZIPLIST_ZERO && tag <= ZIPLIST_INT_8);
    return tag == ZIPLIST_INT_8 ? take_integer(packed, 1)
                                : (struct packed_item){.integer = (int64_t)(tag - ZIPLIST_ZERO)};
}

static struct packed_item ziplist_item(struct packed *packed)
{
    const uint8_t *start = take(packed, 1);
    size_t previous_size = *start == ZIPLIST_LONG_PREVIOUS ? load_u32(take(packed, 4)) : *start;
    check(packed, *start != END_MARKER && previous_size == packed->item_size);
    struct packed_item item = ziplist_contents(packed);
    packed->item_size = (size_t)(packed->at - start);
    return item;
}

__attribute__((noinline)) static struct packed_item other_item(struct packed *packed)
{
    if (packed->packing != PACKING_INTSET) {
        return packed->packing == PACKING_LISTPACK ? listpack_item(packed) : ziplist_item(packed);
    }
    struct packed_item item = take_integer(packed, packed->item_size);
    check(packed, packed->read_count == 1 || packed->previous < item.integer);
    packed->previous = item.integer;
    return item;
}

/* Most items are a listpack's small integers and short strings. */
__attribute__((always_inline)) static inline struct packed_item next_item(struct packed *packed)
{
    if (++packed->read_count % ITEMS_PER_WORK == 0) {
        rdb__work(packed->input, FIBER_ITEM_WORK);
    }
    const uint8_t *at = packed->at;
    if (packed->packing != PACKING_LISTPACK || *at >= LISTPACK_INT_13) { /* or the end marker */
        return other_item(packed);
    }
    bool is_text = *at >= LISTPACK_TEXT_6;
    size_t size = is_text ? (size_t)*at - LISTPACK_TEXT_6 : 0;
    check(packed, take(packed, size + 2)[size + 1] == size + 1);
    return is_text ? (struct packed_item){.text = bytes_of(at + 1, size)}
                   : (struct packed_item){.integer = *at};
}

struct packed_item packed_next(struct packed *packed)
{
    return next_item(packed);
}

struct bytes packed_text(struct packed *packed, struct packed_digits *digits)
{
    struct packed_item item = next_item(packed);
    return item.text.data != NULL ? item.text : counter_format(item.integer, digits->bytes);
}

int64_t packed_integer(struct packed *packed)
{
    struct packed_item item = next_item(packed);
    check(packed, item.text.data == NULL || text_to_integer(item.text, &item.integer));
    return item.integer;
}

/* ---- writing ---- */

struct listpack_writer listpack_begin(struct buf *out, bool pads)
{
    put_u8(out, RDB_LENGTH_32);
    put_u32(out, 0);
    struct listpack_writer writer = {.out = out, .start = out->size, .pads = pads};
    put_u32(out, 0);
    put_u16(out, 0);
    return writer;
}

static void end_item(struct listpack_writer *writer, size_t start)
{
    uint8_t trailer[TRAILER_BYTES_MAX];
    size_t size = writer->out->size - start;
    size_t other_count = encode_trailer(size, !writer->pads, trailer);
    size_t count = encode_trailer(size, writer->pads, trailer);
    buf_append(writer->out, trailer, count);
    writer->padding_matters |= count != other_count;
    writer->count++;
}

void listpack_put_text(struct listpack_writer *writer, struct bytes text)
{
    struct buf *out = writer->out;
    size_t start = out->size;
    if (text.size < 1 << 6) {
        put_u8(out, (uint8_t)(LISTPACK_TEXT_6 + text.size));
    } else if (text.size < 1 << 12) {
        put_u8(out, (uint8_t)(LISTPACK_TEXT_12 + (text.size >> 8)));
        put_u8(out, (uint8_t)text.size);
    } else {
        put_u8(out, LISTPACK_TEXT_32);
        put_u32(out, (uint32_t)text.size);
    }
    buf_append_bytes(out, text);
    end_item(writer, start);
}

void listpack_put_integer(struct listpack_writer *writer, uint64_t bits)
{
    size_t start = writer->out->size;
    if (bits < LISTPACK_TEXT_6) {
        put_u8(writer->out, (uint8_t)bits);
    } else {
        uint8_t bytes[sizeof(bits)];
        store_u64(bytes, bits);
        size_t kind = 0;
        while (kind + 1 < sizeof(listpack_widths) &&
               rdb__signed(bytes, listpack_widths[kind]) != (int64_t)bits) {
            kind++;
        }
        put_u8(writer->out, (uint8_t)(LISTPACK_INT_16 + kind));
        buf_append(writer->out, bytes, listpack_widths[kind]);
    }
    end_item(writer, start);
}

void listpack_end(const struct listpack_writer *writer)
{
    put_u8(writer->out, END_MARKER);
    uint8_t *header = writer->out->data + writer->start;
    uint32_t size = (uint32_t)(writer->out->size - writer->start);
    uint64_t count = min_of(writer->count, UINT16_MAX);
    store_u32_be(header - 4, size);
    store_u32(header, size);
    header[4] = (uint8_t)count;
    header[5] = (uint8_t)(count >> 8);
}
