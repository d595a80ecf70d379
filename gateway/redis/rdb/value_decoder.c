/* Decodes every type but streams. */
#include "gateway/redis/rdb/packed.h"

#include "base/codec.h"
#include "base/min_max.h"
#include "gateway/redis/commands/collections/hash.h"

#include <math.h>
#include <string.h>

enum { NODE_IS_ELEMENT = 1, NODE_IS_LISTPACK = 2 };
enum { SCORE_NAN = 253, SCORE_INFINITY = 254, SCORE_MINUS_INFINITY = 255 };

static const struct {
    enum object_type type;
    enum packing packing;
    uint16_t first_version; /* 0: any. Otherwise only Redis or only Valkey has the encoding. */
} encodings[] = {
    [RDB_STRING] = {OBJECT_STRING, PACKING_NONE, 0},
    [RDB_LIST] = {OBJECT_LIST, PACKING_NONE, 0},
    [RDB_LIST_ZIPLIST] = {OBJECT_LIST, PACKING_ZIPLIST, 0},
    [RDB_LIST_OF_ZIPLISTS] = {OBJECT_LIST, PACKING_ZIPLIST, 0},
    [RDB_LIST_OF_LISTPACKS] = {OBJECT_LIST, PACKING_LISTPACK, 0},
    [RDB_SET] = {OBJECT_SET, PACKING_NONE, 0},
    [RDB_SET_INTSET] = {OBJECT_SET, PACKING_INTSET, 0},
    [RDB_SET_LISTPACK] = {OBJECT_SET, PACKING_LISTPACK, 0},
    [RDB_ZSET] = {OBJECT_ZSET, PACKING_NONE, 0},
    [RDB_ZSET_TEXT_SCORES] = {OBJECT_ZSET, PACKING_NONE, 0},
    [RDB_ZSET_ZIPLIST] = {OBJECT_ZSET, PACKING_ZIPLIST, 0},
    [RDB_ZSET_LISTPACK] = {OBJECT_ZSET, PACKING_LISTPACK, 0},
    [RDB_HASH] = {OBJECT_HASH, PACKING_NONE, 0},
    [RDB_HASH_ZIPLIST] = {OBJECT_HASH, PACKING_ZIPLIST, 0},
    [RDB_HASH_LISTPACK] = {OBJECT_HASH, PACKING_LISTPACK, 0},
    [RDB_HASH_TTLS] = {OBJECT_HASH, PACKING_NONE, RDB_VERSION_REDIS_7_4},
    [RDB_HASH_LISTPACK_TTLS] = {OBJECT_HASH, PACKING_LISTPACK, RDB_VERSION_REDIS_7_4},
    [RDB_HASH_VALKEY_TTLS] = {OBJECT_HASH, PACKING_NONE, RDB_VERSION_VALKEY_9},
    [RDB_STREAM_5_0] = {OBJECT_STREAM, PACKING_LISTPACK, 0},
    [RDB_STREAM_7_0] = {OBJECT_STREAM, PACKING_LISTPACK, 0},
    [RDB_STREAM_7_2] = {OBJECT_STREAM, PACKING_LISTPACK, 0},
    [RDB_STREAM_8_6] = {OBJECT_STREAM, PACKING_LISTPACK, RDB_VERSION_REDIS_8_6},
    [RDB_STREAM_8_8] = {OBJECT_STREAM, PACKING_LISTPACK, RDB_VERSION_REDIS_8_8},
};

struct value_decoder {
    struct rdb_input *input;
    uint8_t encoding;
    enum object_type type;
    uint64_t first_deadline_ms;
    bool has_items;
};

bool rdb__knows_version(uint16_t version)
{
    return version <= RDB_VERSION_REDIS_8_8 || version == RDB_VERSION_VALKEY_9;
}

enum object_type rdb__type(uint8_t encoding, uint16_t version)
{
    if (encoding >= sizeof(encodings) / sizeof(*encodings)) {
        return OBJECT_NONE;
    }
    uint16_t first = encodings[encoding].first_version;
    bool is_same_server = (first >= RDB_VERSION_VALKEY_9) == (version >= RDB_VERSION_VALKEY_9);
    return first == 0 || (is_same_server && version >= first) ? encodings[encoding].type
                                                              : OBJECT_NONE;
}

static void emit_item(struct value_decoder *decoder, const struct rdb_element *element)
{
    struct rdb_input *input = decoder->input;
    const struct rdb_item *item = &element->item;
    rdb__require(input, !isnan(item->score), "a score is not a number");
    rdb__require(input, item->expire_at_ms >= 0 && item->expire_at_ms <= HASH_DEADLINE_MS_MAX,
                 "a field's expiry time is out of range");
    if (decoder->type != OBJECT_STRING && decoder->type != OBJECT_LIST) {
        rdb__require(input, rdb__is_new_name(input, item->name, 0),
                     "a member or field occurs twice");
    }
    decoder->has_items = true;
    rdb__emit(input, element);
}

static double score_of(struct bytes text)
{
    double score = 0;
    return text_to_double(text, &score) ? score : NAN;
}

static double read_score(struct rdb_input *input, uint8_t encoding)
{
    if (encoding == RDB_ZSET) {
        double score = 0;
        uint64_t bits = load_u64(rdb__take(input, sizeof(bits)));
        memcpy(&score, &bits, sizeof(score));
        return score;
    }
    uint8_t size = rdb__byte(input);
    switch (size) {
    case SCORE_NAN:
        return NAN;
    case SCORE_INFINITY:
        return INFINITY;
    case SCORE_MINUS_INFINITY:
        return -INFINITY;
    default:
        return score_of(bytes_of(rdb__take(input, size), size));
    }
}

static void read_plain_item(struct value_decoder *decoder)
{
    struct rdb_input *input = decoder->input;
    struct rdb_element element = {.kind = RDB_ITEM};
    struct rdb_item *item = &element.item;
    if (decoder->encoding == RDB_HASH_TTLS) {
        uint64_t distance = rdb__length(input); /* from the first deadline, plus 1; 0: no TTL */
        item->expire_at_ms =
            distance > 0 ? (int64_t)(decoder->first_deadline_ms + distance - 1) : 0;
    }
    item->name = rdb__string(input, RDB_BUFFER_NAME);
    if (decoder->type == OBJECT_HASH) {
        item->value = rdb__string(input, RDB_BUFFER_VALUE);
    } else if (decoder->type == OBJECT_ZSET) {
        item->score = read_score(input, decoder->encoding);
    }
    if (decoder->encoding == RDB_HASH_VALKEY_TTLS) {
        /* Valkey also allows deadlines after the year 10889. */
        item->expire_at_ms = (int64_t)min_of((uint64_t)rdb__deadline(input), HASH_DEADLINE_MS_MAX);
    }
    emit_item(decoder, &element);
}

static void read_packed_items(struct value_decoder *decoder)
{
    struct packed packed = packed_open(decoder->input, encodings[decoder->encoding].packing);
    struct packed_digits digits[2];
    struct rdb_element element = {.kind = RDB_ITEM};
    while (!decoder->input->has_skipped && packed_has_more(&packed)) {
        element.item.name = packed_text(&packed, &digits[0]);
        if (decoder->type == OBJECT_HASH) {
            element.item.value = packed_text(&packed, &digits[1]);
        } else if (decoder->type == OBJECT_ZSET) {
            struct packed_item score = packed_next(&packed);
            element.item.score =
                score.text.data != NULL ? score_of(score.text) : (double)score.integer;
        }
        if (decoder->encoding == RDB_HASH_LISTPACK_TTLS) {
            element.item.expire_at_ms = packed_integer(&packed);
        }
        emit_item(decoder, &element);
    }
}

/* A value is a series of parts, each of which is one item or a packed array of items. */
static void read_part(struct value_decoder *decoder)
{
    bool is_packed = encodings[decoder->encoding].packing != PACKING_NONE;
    if (decoder->encoding == RDB_LIST_OF_LISTPACKS) {
        uint64_t kind = rdb__length(decoder->input);
        is_packed = kind == NODE_IS_LISTPACK;
        rdb__require(decoder->input, is_packed || kind == NODE_IS_ELEMENT,
                     "a list node has an unknown encoding");
    }
    if (is_packed) {
        read_packed_items(decoder);
    } else {
        read_plain_item(decoder);
    }
}

static bool has_part_count(uint8_t encoding)
{
    return encoding == RDB_LIST_OF_ZIPLISTS || encoding == RDB_LIST_OF_LISTPACKS ||
           (encoding != RDB_STRING && encodings[encoding].packing == PACKING_NONE);
}

void rdb__decode_value(struct rdb_input *input, uint8_t encoding)
{
    struct value_decoder decoder = {input, encoding, .type = rdb__type(encoding, input->version)};
    rdb__require(input, decoder.type != OBJECT_NONE, "the value has an unknown type");
    input->fingerprint_count = 0;
    if (decoder.type == OBJECT_STREAM) {
        rdb__decode_stream(input, encoding);
        return;
    }
    if (encoding == RDB_HASH_TTLS || encoding == RDB_HASH_LISTPACK_TTLS) {
        decoder.first_deadline_ms = (uint64_t)rdb__time(input);
    }
    for (uint64_t left = has_part_count(encoding) ? rdb__length(input) : 1; left > 0; left--) {
        read_part(&decoder);
    }
    /* Redis skips an empty collection in a file, but refuses it in a payload. */
    rdb__require(input, decoder.has_items || input->refill != NULL, "a collection is empty");
}
