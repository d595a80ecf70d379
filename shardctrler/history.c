/* See history.h. There are two encodings:
 *
 *   limited    varint count, and the sized records from config 0 on
 *   unlimited  varint UNLIMITED_MARK, varint count, count x segment
 *   segment    varint first, varint count, the sized records; varint count, count x pin
 *   pin        varint group, u64 lineage, varint first, varint last, u8 released */
#include "shardctrler/history/history_internal.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "shardctrler/history/record.h"
#include "shardctrler/transition.h"
#include <stdlib.h>

enum { CACHE_CONFIGS = 8, UNLIMITED_MARK = 1 << 20 };
static_assert(HISTORY_CONFIGS_JOBS_MAX + SHARD_COUNT_MAX < HISTORY_CONFIGS_MAX,
              "every job that is begun can be done");

static struct history *create_empty(void)
{
    struct history *history = mem_calloc(1, sizeof(*history));
    history->cache = mem_calloc(CACHE_CONFIGS, sizeof(struct config *));
    return history;
}

struct history *history_create(uint32_t shard_count)
{
    struct history *history = create_empty();
    history__append_any(history, config_create(0, shard_count));
    return history;
}

void history_destroy(struct history *history)
{
    if (history == NULL) {
        return;
    }
    for (size_t i = 0; i < history->segments.count; i++) {
        buf_deinit(&history->segments.items[i].records);
        ARRAY_DEINIT(&history->segments.items[i].pins);
    }
    for (size_t i = 0; i < CACHE_CONFIGS; i++) {
        config_free(history->cache[i]);
    }
    ARRAY_DEINIT(&history->segments);
    config_free(history->latest);
    free(history->cache);
    free(history);
}

const struct config *history_latest(const struct history *history)
{
    return history->latest;
}

bool history_is_unlimited(const struct history *history)
{
    return history->is_unlimited;
}

bool history_has_room_for_jobs(const struct history *history)
{
    return history->is_unlimited || history->latest->number + 1 < HISTORY_CONFIGS_JOBS_MAX;
}

bool history_is_full(const struct history *history)
{
    return !history->is_unlimited && history->latest->number + 1 >= HISTORY_CONFIGS_MAX;
}

/* takes `config` */
static void remember(const struct history *history, struct config *config)
{
    struct config **slot = &history->cache[config->number % CACHE_CONFIGS];
    config_free(*slot);
    *slot = config;
}

/* ---- appending ---- */

/* The config from which the record of `number` differs; NULL: it starts a segment. */
static const struct config *base_of(const struct history *history, uint64_t number)
{
    bool continues = number % HISTORY_FULL_INTERVAL != 0 && history->latest != NULL &&
                     history->latest->number + 1 == number;
    return continues ? history->latest : NULL;
}

static void add_record(struct history *history, struct bytes record)
{
    struct history_segment *segment = &history->segments.items[history->segments.count - 1];
    put_sized(&segment->records, record);
    segment->count++;
}

/* takes `config` */
static void add_config(struct history *history, struct config *config, struct bytes record)
{
    bool is_first = history->latest == NULL;
    if (base_of(history, config->number) == NULL) {
        if (!is_first) {
            history__pin(history, config);
        }
        const struct history_segment segment = {.first = config->number};
        ARRAY_PUSH(&history->segments, segment);
    }
    add_record(history, record);
    if (!is_first) {
        history__pin(history, config);
        remember(history, history->latest);
    }
    history->latest = config;
}

static void append(struct history *history, struct config *config, bool verifies)
{
    struct buf record = {0};
    history_record_encode(base_of(history, config->number), config, verifies, &record);
    add_config(history, config, buf_view(&record));
    buf_deinit(&record);
}

int history_append(struct history *history, struct config *config)
{
    ASSERT(config->number == history->latest->number + 1);
    if (history_is_full(history)) {
        return ERR_TABLE_FULL;
    }
    append(history, config, config->map->version != SHARD_MAP_FIRST_VERSION);
    return 0;
}

void history__append_any(struct history *history, struct config *config)
{
    append(history, config, true);
}

void history__repeat(struct history *history)
{
    if (base_of(history, history->latest->number + 1) == NULL) {
        append(history, transition_repeat(history->latest), false);
        return;
    }
    struct buf record = {0};
    history_record_encode_repeat(&record);
    add_record(history, buf_view(&record));
    history->latest->number++;
    buf_deinit(&record);
}

/* ---- reading ---- */

bool history__has_shards_of(const struct config *config, const struct config *before)
{
    return config->map->hash_count == before->map->hash_count &&
           config->shard_count >= before->shard_count;
}

/* gives; NULL: the record is corrupt. */
static struct config *decode(struct bytes record, const struct config *before, uint64_t number)
{
    struct config *config = NULL;
    if (history_record_decode(record, before, &config) != 0 ||
        (config->number != number && !MUTANT(misnumbered_history_loaded)) ||
        config->group_count > GROUPS_MAX) {
        config_free(config);
        return NULL;
    }
    return config;
}

static const struct config *find_cached(const struct history *history, uint64_t number)
{
    const struct config *config = history->cache[number % CACHE_CONFIGS];
    return config != NULL && config->number == number ? config : NULL;
}

static int replay(const struct history *history, const struct history_segment *segment,
                  uint64_t number, struct config **out)
{
    uint64_t next = number + 1;
    while (next > segment->first && find_cached(history, next - 1) == NULL) {
        next--;
    }
    struct config *config =
        next > segment->first ? config_clone(find_cached(history, next - 1)) : NULL;
    struct reader reader = reader_of(buf_view(&segment->records));
    for (uint64_t at = segment->first; at <= number; at++) {
        struct bytes record = get_sized(&reader, RECORD_BYTES_MAX);
        if (at < next) {
            continue;
        }
        struct config *before = config;
        config = decode(record, before, at);
        if (before != NULL) {
            remember(history, before);
        }
        if (config == NULL) {
            return ERR_CORRUPT;
        }
    }
    *out = config;
    return 0;
}

int history_get(const struct history *history, uint64_t number, struct config **out)
{
    if (number > history->latest->number) {
        return ERR_CONFIG_UNKNOWN;
    }
    if (number == history->latest->number ||
        (MUTANT(old_config_has_new_owners) && number + 1 == history->latest->number)) {
        *out = config_clone(history->latest);
        return 0;
    }
    for (size_t i = history->segments.count; i-- > 0;) {
        const struct history_segment *segment = &history->segments.items[i];
        if (number >= segment->first && number - segment->first < segment->count) {
            return replay(history, segment, number, out);
        }
    }
    return ERR_NOT_FOUND;
}

uint64_t history_complete_from(const struct history *history)
{
    const struct history_segment *segments = history->segments.items;
    size_t at = history->segments.count - 1;
    while (at > 0 && segments[at - 1].first + segments[at - 1].count == segments[at].first) {
        at--;
    }
    return segments[at].first;
}

/* ---- encoding ---- */

static void encode_segment(const struct history_segment *segment, struct buf *out)
{
    put_varint(out, segment->first);
    put_varint(out, segment->count);
    buf_append_bytes(out, buf_view(&segment->records));
    put_varint(out, segment->pins.count);
    for (size_t i = 0; i < segment->pins.count; i++) {
        const struct history_pin *pin = &segment->pins.items[i];
        put_varint(out, pin->group_id);
        put_u64(out, pin->lineage);
        put_varint(out, pin->first);
        put_varint(out, pin->last);
        put_u8(out, pin->is_released ? 1 : 0);
    }
}

void history_encode(const struct history *history, struct buf *out)
{
    if (history->is_unlimited) {
        put_varint(out, UNLIMITED_MARK);
    }
    put_varint(out, history->is_unlimited ? history->segments.count : history->latest->number + 1);
    for (size_t i = 0; i < history->segments.count; i++) {
        if (history->is_unlimited) {
            encode_segment(&history->segments.items[i], out);
        } else {
            buf_append_bytes(out, buf_view(&history->segments.items[i].records));
        }
    }
}

static bool decode_limited(struct reader *reader, uint64_t count, struct history *history)
{
    for (uint64_t i = 0; i < count && count <= HISTORY_CONFIGS_MAX; i++) {
        struct bytes record = get_sized(reader, RECORD_BYTES_MAX);
        struct config *config = reader->failed ? NULL : decode(record, base_of(history, i), i);
        if (config == NULL || (i > 0 && !history__has_shards_of(config, history->latest))) {
            config_free(config);
            return false;
        }
        add_config(history, config, record);
    }
    return history->latest != NULL;
}

static void decode_pins(struct reader *reader, struct history_segment *segment)
{
    for (uint64_t left = get_varint(reader); left > 0 && !reader->failed; left--) {
        struct history_pin pin = {.group_id = get_varint(reader)};
        pin.lineage = get_u64(reader);
        pin.first = get_varint(reader);
        pin.last = get_varint(reader);
        pin.is_released = get_u8(reader) != 0;
        reader->failed |= pin.first == 0 || pin.first > pin.last;
        ARRAY_PUSH(&segment->pins, pin);
    }
}

/* Replays only the last segment, so that a controller starts quickly. */
static bool decode_unlimited(struct reader *reader, struct history *history)
{
    uint64_t end = 0;
    history->is_unlimited = true;
    for (uint64_t left = get_varint(reader); left > 0 && !reader->failed; left--) {
        const struct history_segment segment = {.first = get_varint(reader)};
        uint64_t count = get_varint(reader);
        if (segment.first < end || segment.first > 2 * HISTORY_RESTORED_NUMBER_MAX || count == 0 ||
            count > HISTORY_FULL_INTERVAL) {
            return false;
        }
        ARRAY_PUSH(&history->segments, segment);
        for (uint64_t i = 0; i < count; i++) {
            add_record(history, get_sized(reader, RECORD_BYTES_MAX));
        }
        decode_pins(reader, &history->segments.items[history->segments.count - 1]);
        end = segment.first + count;
    }
    return !reader->failed && end > 0 &&
           replay(history, &history->segments.items[history->segments.count - 1], end - 1,
                  &history->latest) == 0;
}

int history_decode(struct reader *reader, struct history **out)
{
    struct history *history = create_empty();
    uint64_t count = get_varint(reader);
    if (!(count == UNLIMITED_MARK ? decode_unlimited(reader, history)
                                  : decode_limited(reader, count, history))) {
        history_destroy(history);
        return ERR_CORRUPT;
    }
    *out = history;
    return 0;
}
