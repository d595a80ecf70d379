/* See model.h. */
#include "fault/store/model.h"

#include "base/assert.h"
#include "base/codec.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    KEYS_PER_KIND = 512, /* share their first byte, which ingestion uses to split files */
    KEY_PREFIX_BYTES = 3,
    SMALL_VALUE_BYTES_MAX = 300,
    PAGE_ROWS = 64,
};

void model_fail(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    fputs("store_stress: ", stderr);
    vfprintf(stderr, format, arguments);
    fputc('\n', stderr);
    va_end(arguments);
    _exit(1);
}

/* ---- history ---- */

static size_t history_bytes(uint32_t capacity)
{
    return sizeof(struct model_history) + capacity * sizeof(struct model_state);
}

struct model_history *model_history_create(uint32_t capacity)
{
    struct model_history *history = mmap(NULL, history_bytes(capacity), PROT_READ | PROT_WRITE,
                                         MAP_SHARED | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    ASSERT(history != MAP_FAILED);
    history->capacity = capacity;
    return history;
}

void model_history_destroy(struct model_history *history)
{
    munmap(history, history_bytes(history->capacity));
}

struct model_state *model_draft(struct model_history *history)
{
    uint32_t newest = history->started;
    ASSERT_CMP(newest + 1, <, history->capacity);
    struct model_state *draft = &history->states[newest + 1];
    *draft = history->states[newest];
    draft->partial = false;
    return draft;
}

void model_start(struct model_history *history)
{
    history->started++;
}

/* The lowest bit says whether the value is large enough for a blob file. */
uint32_t model_new_version(struct model_history *history, bool large)
{
    history->version_count++;
    return history->version_count * 2 + (large ? 1 : 0);
}

/* ---- keys and values ---- */

/* Each even key is a prefix of the next one, which continues with zero bytes. */
struct bytes model_key(uint32_t number, uint8_t out[MODEL_KEY_BYTES_MAX])
{
    memset(out, 0, MODEL_KEY_BYTES_MAX);
    out[0] = (uint8_t)('a' + number / KEYS_PER_KIND);
    store_u16_be(out + 1, (uint16_t)(number / 2));
    return bytes_of(out, KEY_PREFIX_BYTES + (number % 2 == 0 ? 0 : 1 + number % 23));
}

static uint32_t number_of(struct bytes key)
{
    uint8_t expected[MODEL_KEY_BYTES_MAX];
    uint32_t number = MODEL_KEYS;
    if (key.size >= KEY_PREFIX_BYTES) {
        number = load_u16_be(key.data + 1) * 2u + (key.size > KEY_PREFIX_BYTES ? 1u : 0u);
    }
    if (number >= MODEL_KEYS || !bytes_equal(key, model_key(number, expected))) {
        model_fail("the store returned a key of %zu bytes that was never written", key.size);
    }
    return number;
}

void model_value(uint32_t number, uint32_t version, struct buf *out)
{
    buf_clear(out);
    if (version == VERSION_EMPTY) {
        return;
    }
    struct rng rng;
    rng_init(&rng, (uint64_t)number << 32 | version);
    size_t size = (version % 2 == 1 ? STORE_LARGE_VALUE_BYTES : sizeof(version)) +
                  rng_below(&rng, SMALL_VALUE_BYTES_MAX);
    uint8_t *data = buf_reserve(out, size + sizeof(uint64_t));
    uint64_t word = 0;
    for (size_t i = 0; i < size; i += sizeof(word)) {
        word = i % 16 == 0 ? rng_next(&rng) : word; /* each word twice, so that it compresses */
        memcpy(data + i, &word, sizeof(word));
    }
    store_u32(data, version);
    out->size = size;
}

static uint32_t version_of(uint32_t number, struct bytes value)
{
    uint32_t version = value.size >= sizeof(version) ? load_u32(value.data) : VERSION_EMPTY;
    struct buf expected = {0};
    model_value(number, version, &expected);
    if (!bytes_equal(value, buf_view(&expected))) {
        model_fail("key %u has a value of %zu bytes that was never written", number, value.size);
    }
    buf_deinit(&expected);
    return version;
}

struct key_range model_random_range(struct rng *rng, uint32_t keys_max)
{
    uint32_t count = (uint32_t)rng_between(rng, 1, keys_max);
    uint32_t from = (uint32_t)rng_between(rng, 0, MODEL_KEYS - count);
    return (struct key_range){from, from + count};
}

/* ---- reads ---- */

void model_get(const struct store *store, const struct store_view *view, uint32_t number,
               struct model_state *seen)
{
    uint8_t key[MODEL_KEY_BYTES_MAX];
    struct store_value value;
    int error = store->ops->get(store->store, view, model_key(number, key), &value);
    if (error != 0 && error != ERR_NOT_FOUND) {
        model_fail("get of key %u failed: %s", number, err_text(error));
    }
    seen->versions[number] = error == 0 ? version_of(number, value.bytes) : VERSION_ABSENT;
    if (error == 0) {
        store->ops->value_release(store->store, &value);
    }
}

/* Empty bounds are open. */
static void scan_between(const struct store *store, const struct store_view *view,
                         const struct store_piece *bounds, struct model_state *seen)
{
    const struct store_ops *ops = store->ops;
    struct store_iterator *iterator =
        (bounds->backward ? ops->iterator_create_backward
                          : ops->iterator_create)(store->store, view, bounds->from, bounds->to);
    int64_t previous = bounds->backward ? MODEL_KEYS : -1;
    for (; ops->iterator_valid(iterator); ops->iterator_next(iterator)) {
        struct bytes key = ops->iterator_key(iterator);
        uint32_t number = number_of(key);
        if (bounds->backward ? number >= previous : number <= previous) {
            model_fail("an iterator returned key %u after key %d", number, (int)previous);
        }
        if (bytes_compare(key, bounds->from) < 0 ||
            (bounds->to.size > 0 && bytes_compare(key, bounds->to) >= 0)) {
            model_fail("an iterator returned key %u, which is outside its bounds", number);
        }
        seen->versions[number] = version_of(number, ops->iterator_value(iterator));
        previous = number;
    }
    int error = ops->iterator_error(iterator);
    if (error != 0) {
        model_fail("an iterator failed: %s", err_text(error));
    }
    ops->iterator_destroy(iterator);
}

static void clear_range(struct model_state *seen, struct key_range range)
{
    memset(&seen->versions[range.from], 0, (range.to - range.from) * sizeof(seen->versions[0]));
}

void model_scan(const struct store *store, const struct store_view *view, struct key_range range,
                bool backward, struct model_state *seen)
{
    uint8_t from[MODEL_KEY_BYTES_MAX];
    uint8_t to[MODEL_KEY_BYTES_MAX];
    const struct store_piece bounds = {
        .from = range.from == 0 ? BYTES_EMPTY : model_key(range.from, from),
        .to = range.to == MODEL_KEYS ? BYTES_EMPTY : model_key(range.to, to),
        .backward = backward,
    };
    clear_range(seen, range);
    scan_between(store, view, &bounds, seen);
}

/* Reads one range of keys, split further wherever the store's `shorten` suggests. */
static void scan_page(const struct store *store, const struct store_view *view,
                      struct store_piece rest, struct model_state *seen)
{
    struct buf bounds[2] = {{0}};
    bool shortened = true;
    for (uint32_t i = 0; shortened; i++) {
        if (i > MODEL_KEYS) {
            model_fail("a scan in pages makes no progress");
        }
        struct buf *bound = &bounds[i % 2]; /* `rest` still uses the other one */
        struct store_piece page = rest;
        buf_clear(bound);
        shortened = store->ops->shorten(store->store, view, &rest, bound);
        if (shortened) {
            *(rest.backward ? &page.from : &page.to) = buf_view(bound);
            *(rest.backward ? &rest.to : &rest.from) = buf_view(bound);
        }
        scan_between(store, view, &page, seen);
    }
    buf_deinit(&bounds[0]);
    buf_deinit(&bounds[1]);
}

void model_scan_pages(const struct store *store, const struct store_view *view,
                      struct key_range range, bool backward, struct model_state *seen)
{
    uint8_t from[MODEL_KEY_BYTES_MAX];
    uint8_t to[MODEL_KEY_BYTES_MAX];
    clear_range(seen, range);
    for (uint32_t at = range.from; at < range.to; at += PAGE_ROWS) {
        uint32_t end = range.to - at > PAGE_ROWS ? at + PAGE_ROWS : range.to;
        const struct store_piece page = {model_key(at, from), model_key(end, to), PAGE_ROWS / 4,
                                         backward, BYTES_EMPTY};
        scan_page(store, view, page, seen);
    }
}

void model_expect(const struct model_history *history, const struct model_state *seen,
                  const struct model_expectation *expected)
{
    const struct key_range range = expected->range;
    for (uint32_t position = expected->first; position <= expected->last; position++) {
        const struct model_state *state = &history->states[position];
        if (!(expected->whole_only && state->partial) &&
            memcmp(&state->versions[range.from], &seen->versions[range.from],
                   (range.to - range.from) * sizeof(seen->versions[0])) == 0) {
            return;
        }
    }
    const struct model_state *oldest = &history->states[expected->first];
    uint32_t wrong_count = 0;
    uint32_t example = range.from;
    for (uint32_t i = range.from; i < range.to; i++) {
        if (seen->versions[i] != oldest->versions[i] && wrong_count++ == 0) {
            example = i;
        }
    }
    model_fail("%s of keys [%u, %u) matches no state at positions %u to %u; %u keys differ from "
               "the first: key %u has version %u, not %u (0: absent)",
               expected->what, range.from, range.to, expected->first, expected->last, wrong_count,
               example, seen->versions[example], oldest->versions[example]);
}
