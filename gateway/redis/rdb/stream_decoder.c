/* Decodes a stream. Counts and the parts of an ID are lengths; a raw ID is two big-endian u64.
 *
 *   stream    nodes (format.h), length, last ID, [first ID, largest deleted ID, entries added], groups
 *   group     name, last ID, [entries read], pending entries, consumers
 *   pending   raw ID, delivery time, delivery count
 *   consumer  name, seen time, active time (since 7.2), the raw IDs of its pending entries
 *
 * Each plural starts with its count. The fields in brackets exist since Redis 7.0.
 *
 * Since Redis 8.8, a group ends with the raw IDs of the entries that XNACK has released. Since 8.6, a
 * stream ends with the state of XADD IDMP: two settings, producers, and two counters.
 *
 *   producer  name, messages
 *   message   name, ID */
#include "gateway/redis/rdb/packed.h"

#include "base/codec.h"
#include "gateway/common/runtime/fiber.h"

#include <stdlib.h>

struct stream_decoder {
    struct rdb_input *input;
    uint8_t encoding;
    uint64_t length;
    struct stream_id first_id; /* these two: of the entries so far */
    struct stream_id newest_id;
    struct rdb_stream_info info;
};

struct word_array {
    struct bytes *items;
    struct packed_digits *digits;
    size_t count;
};

struct listed_delivery {
    struct stream_id id;
    int64_t time_ms;
    uint64_t count;
    bool has_consumer;
};

static const char invalid_node[] = "a stream node is invalid";
static const char invalid_pending[] = "a group and its consumers list different pending entries";

static struct stream_id read_id(struct rdb_input *input)
{
    uint64_t ms = rdb__length(input);
    return (struct stream_id){ms, rdb__length(input)};
}

static int compare_ids(const void *left, const void *right)
{
    const struct stream_id *a = left;
    const struct stream_id *b = right;
    return stream_id_less(*b, *a) - stream_id_less(*a, *b);
}

/* ---- entries ---- */

static size_t read_field_count(struct packed *node)
{
    int64_t count = packed_integer(node);
    rdb__require(node->input, count > 0 && count <= (node->end - node->at) / 2, invalid_node);
    return (size_t)count;
}

static struct word_array alloc_words(struct rdb_input *input, enum rdb_buffer name, size_t count)
{
    rdb__require(input, count <= TREE_ENTRY_BYTES_MAX, "a stream entry has too many fields");
    struct bytes *items = rdb__extend(input, rdb__empty_buffer(input, name),
                                      count * (sizeof(*items) + sizeof(struct packed_digits)));
    return (struct word_array){items, (void *)(items + count), count};
}

/* False: the entry is marked as deleted. */
static bool read_entry(struct packed *node, struct stream_id base, struct word_array shared,
                       struct rdb_stream_entry *entry)
{
    uint64_t start = node->read_count;
    uint64_t flags = (uint64_t)packed_integer(node);
    entry->id.ms = base.ms + (uint64_t)packed_integer(node);
    entry->id.sequence = base.sequence + (uint64_t)packed_integer(node);
    bool shares = (flags & RDB_ENTRY_SHARES_FIELDS) != 0;
    size_t field_count = shares ? shared.count : read_field_count(node);
    struct word_array words = alloc_words(node->input, RDB_BUFFER_WORDS, 2 * field_count);
    for (size_t i = 0; i < words.count; i++) {
        words.items[i] =
            shares && i % 2 == 0 ? shared.items[i / 2] : packed_text(node, &words.digits[i]);
    }
    uint64_t item_count = node->read_count - start;
    rdb__require(node->input, (uint64_t)packed_integer(node) == item_count, invalid_node);
    entry->words = words.items;
    entry->word_count = words.count;
    return (flags & RDB_ENTRY_DELETED) == 0;
}

static void read_node(struct stream_decoder *decoder)
{
    struct rdb_input *input = decoder->input;
    struct bytes base = rdb__string(input, RDB_BUFFER_NAME);
    rdb__require(input, base.size == STREAM_ID_BYTES, invalid_node);
    struct packed node = packed_open(input, PACKING_LISTPACK);
    if (input->has_skipped) {
        return;
    }
    uint64_t expected_length = decoder->length + (uint64_t)packed_integer(&node);
    uint64_t deleted_count = (uint64_t)packed_integer(&node);
    struct word_array shared =
        alloc_words(input, RDB_BUFFER_SHARED_FIELDS, read_field_count(&node));
    for (size_t i = 0; i < shared.count; i++) {
        shared.items[i] = packed_text(&node, &shared.digits[i]);
    }
    rdb__require(input, packed_integer(&node) == 0, invalid_node);
    struct stream_id base_id = stream_id_decode(base.data);
    struct rdb_element element = {.kind = RDB_STREAM_ENTRY};
    while (packed_has_more(&node)) {
        if (!read_entry(&node, base_id, shared, &element.entry)) {
            deleted_count--; /* after XSETID, its ID may be above those of later entries */
            continue;
        }
        rdb__require(input, stream_id_less(decoder->newest_id, element.entry.id),
                     "a stream's IDs do not ascend");
        decoder->newest_id = element.entry.id;
        if (decoder->length++ == 0) {
            decoder->first_id = element.entry.id;
        }
        rdb__emit(input, &element);
    }
    rdb__require(input, decoder->length == expected_length && deleted_count == 0, invalid_node);
}

static void read_info(struct stream_decoder *decoder)
{
    struct rdb_input *input = decoder->input;
    struct rdb_stream_info *info = &decoder->info;
    rdb__require(input, rdb__length(input) == decoder->length || input->has_skipped,
                 "a stream's length differs from the number of its entries");
    *info = (struct rdb_stream_info){.last_id = read_id(input), .added_count = decoder->length};
    rdb__require(input, !stream_id_less(info->last_id, decoder->newest_id),
                 "a stream has an entry after its last ID");
    if (decoder->encoding != RDB_STREAM_5_0) {
        (void)read_id(input);
        info->max_deleted_id = read_id(input);
        info->added_count = rdb__length(input);
        rdb__require(input, info->added_count >= decoder->length,
                     "a stream has more entries than were added");
    }
    rdb__emit(input, &(struct rdb_element){RDB_STREAM_INFO, .info = *info});
}

/* ---- groups ---- */

/* Without a stored counter, Redis knows only the positions at both ends of the stream. */
static int64_t implied_read_count(const struct stream_decoder *decoder, struct stream_id id)
{
    if (decoder->length == 0 || compare_ids(&id, &decoder->info.last_id) == 0) {
        return (int64_t)decoder->length;
    }
    int order = compare_ids(&id, &decoder->first_id);
    return order > 0 ? -1 : order + 1;
}

static int64_t read_past_time(struct rdb_input *input)
{
    int64_t time_ms = rdb__time(input);
    return time_ms > 0 ? time_ms : 0;
}

/* Only the consumers, which follow, say who owns each entry. Returns the number of entries. */
static uint64_t read_deliveries(struct rdb_input *input)
{
    struct buf *deliveries = rdb__empty_buffer(input, RDB_BUFFER_PENDING);
    uint64_t count = rdb__length(input);
    for (uint64_t i = 0; i < count; i++) {
        rdb__work(input, FIBER_ITEM_WORK);
        struct listed_delivery *delivery = rdb__extend(input, deliveries, sizeof(*delivery));
        *delivery =
            (struct listed_delivery){.id = stream_id_decode(rdb__take(input, STREAM_ID_BYTES))};
        delivery->time_ms = read_past_time(input);
        delivery->count = rdb__length(input);
        rdb__require(input, i == 0 || stream_id_less(delivery[-1].id, delivery->id),
                     "the IDs of a group's pending entries do not ascend");
    }
    return count;
}

static const struct listed_delivery *claim_delivery(struct rdb_input *input)
{
    const struct buf *all = &input->buffers[RDB_BUFFER_PENDING];
    struct stream_id id = stream_id_decode(rdb__take(input, STREAM_ID_BYTES));
    rdb__require(input, all->size > 0, invalid_pending);
    struct listed_delivery *found =
        bsearch(&id, all->data, all->size / sizeof(*found), sizeof(*found), compare_ids);
    if (found == NULL || found->has_consumer) {
        rdb__fail(input, invalid_pending);
    }
    found->has_consumer = true;
    return found;
}

/* Returns their number. */
static uint64_t read_owned(struct rdb_input *input, struct bytes group, struct bytes consumer)
{
    uint64_t count = rdb__length(input);
    for (uint64_t i = 0; i < count; i++) {
        const struct listed_delivery *delivery = claim_delivery(input);
        struct rdb_stream_pending pending = {group, consumer, delivery->id, delivery->time_ms,
                                             delivery->count};
        rdb__emit(input, &(struct rdb_element){RDB_STREAM_PENDING, .pending = pending});
    }
    return count;
}

/* Returns the number of its pending entries. */
static uint64_t read_consumer(const struct stream_decoder *decoder, struct bytes group,
                              uint64_t scope)
{
    struct rdb_input *input = decoder->input;
    struct bytes name = rdb__string(input, RDB_BUFFER_VALUE);
    rdb__require(input, rdb__is_new_name(input, name, scope), "a consumer occurs twice");
    struct rdb_stream_consumer consumer = {group, name, read_past_time(input)};
    if (decoder->encoding >= RDB_STREAM_7_2) {
        (void)rdb__time(input);
    }
    rdb__emit(input, &(struct rdb_element){RDB_STREAM_CONSUMER, .consumer = consumer});
    return read_owned(input, group, name);
}

/* `scope` is positive, and differs between groups. */
static void read_group(const struct stream_decoder *decoder, uint64_t scope)
{
    struct rdb_input *input = decoder->input;
    struct rdb_stream_group group = {.name = rdb__string(input, RDB_BUFFER_NAME)};
    rdb__require(input, rdb__is_new_name(input, group.name, 0), "a consumer group occurs twice");
    group.last_id = read_id(input);
    group.read_count = decoder->encoding == RDB_STREAM_5_0
                           ? implied_read_count(decoder, group.last_id)
                           : (int64_t)rdb__length(input);
    group.read_count = group.read_count < 0 ? -1 : group.read_count;
    rdb__emit(input, &(struct rdb_element){RDB_STREAM_GROUP, .group = group});
    uint64_t unowned_count = read_deliveries(input);
    for (uint64_t left = rdb__length(input); left > 0; left--) {
        unowned_count -= read_consumer(decoder, group.name, scope);
    }
    if (decoder->encoding >= RDB_STREAM_8_8) {
        /* XPENDING shows released entries with an empty consumer name, so they get that owner. */
        struct rdb_stream_consumer nameless = {group.name, bytes_of_string(""), 0};
        if (unowned_count > 0 && rdb__is_new_name(input, nameless.name, scope)) {
            rdb__emit(input, &(struct rdb_element){RDB_STREAM_CONSUMER, .consumer = nameless});
        }
        unowned_count -= read_owned(input, group.name, nameless.name);
    }
    rdb__require(input, unowned_count == 0, invalid_pending);
}

static void skip_producers(struct rdb_input *input)
{
    rdb__skip_lengths(input, 2);
    for (uint64_t producers = rdb__length(input); producers > 0; producers--) {
        rdb__work(input, FIBER_ITEM_WORK);
        (void)rdb__string(input, RDB_BUFFER_NAME);
        for (uint64_t messages = rdb__length(input); messages > 0; messages--) {
            rdb__work(input, FIBER_ITEM_WORK);
            (void)rdb__string(input, RDB_BUFFER_NAME);
            (void)read_id(input);
            input->omission = RDB_OMISSION_IDMP;
        }
    }
    rdb__skip_lengths(input, 2);
}

void rdb__decode_stream(struct rdb_input *input, uint8_t encoding)
{
    struct stream_decoder decoder = {.input = input, .encoding = encoding};
    for (uint64_t left = rdb__length(input); left > 0; left--) {
        read_node(&decoder);
    }
    read_info(&decoder);
    for (uint64_t left = rdb__length(input); left > 0; left--) {
        read_group(&decoder, left);
    }
    if (encoding >= RDB_STREAM_8_6) {
        skip_producers(input);
    }
}
