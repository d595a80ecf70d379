#include "gateway/redis/import/stale_keys.h"

#include "base/assert.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/import/target/protocol.h"

struct command_walk {
    struct stale_keys *stale;
    uint64_t offset; /* after the unit */
    uint32_t db;
    ARRAY(struct bytes) argv;
    size_t key_index;
    bool uses_stale_key;
};

static void read_command(struct command_walk *walk, struct reader *reader)
{
    walk->db = get_u8(reader);
    walk->argv.count = 0;
    for (uint64_t left = get_varint(reader); left > 0; left--) {
        ARRAY_PUSH(&walk->argv, get_sized(reader, SIZE_MAX));
    }
    ASSERT(walk->argv.count > 0);
}

static void visit_keys(struct command_walk *walk, batch_key_fn visit)
{
    walk->key_index = 0;
    batch_visit_keys(walk->db, walk->argv.count, walk->argv.items, visit, walk);
}

static void find_key(void *context, uint32_t db, struct bytes key)
{
    struct command_walk *walk = context;
    walk->uses_stale_key |=
        db < LAYOUT_DATABASES && key_set_find(&walk->stale->set, db, key) != NULL;
}

static void add_written_key(void *context, uint32_t db, struct bytes key)
{
    struct command_walk *walk = context;
    struct bytes name = walk->argv.items[0];
    size_t index = walk->key_index++;
    bool is_input = index > 0 ? word_is_in(name, " sunionstore sinterstore sdiffstore zunionstore "
                                                 "zinterstore zdiffstore zrangestore "
                                                 "geosearchstore bitop pfmerge ")
                              : argument_is(name, "copy");
    if (!is_input && db < LAYOUT_DATABASES) {
        const struct key_entry *entry = key_set_add(&walk->stale->set, db, key);
        walk->stale->is_copied &= walk->offset <= entry->offset;
    }
}

static bool drops_command(struct command_walk *walk, bool is_too_large)
{
    struct stale_keys *stale = walk->stale;
    if (is_too_large) {
        visit_keys(walk, add_written_key);
    }
    stale->needs_snapshot |= stale->set.count > 0 && walk->db != IMPORT_SKIPPED &&
                             word_is_in(walk->argv.items[0], " flushdb flushall swapdb ");
    walk->uses_stale_key = false;
    visit_keys(walk, find_key);
    if (walk->uses_stale_key) {
        visit_keys(walk, add_written_key);
    }
    return walk->uses_stale_key;
}

static size_t start_of(const struct import_batch *batch, size_t unit)
{
    return unit > 0 ? batch->units.items[unit - 1].end : 0;
}

void stale_keys_filter(struct stale_keys *stale, struct import_batch *batch, size_t first)
{
    if (stale->set.count == 0 && batch->commands.size <= BATCH_VALUE_BYTES_MAX) {
        return;
    }
    struct command_walk walk = {.stale = stale};
    size_t at = start_of(batch, first);
    size_t kept = at;
    for (size_t i = first; i < batch->units.count; i++) {
        struct batch_unit *unit = &batch->units.items[i];
        const bool is_too_large = unit->end - at > STALE_UNIT_BYTES;
        walk.offset = unit->offset;
        while (at < unit->end) {
            struct reader reader = reader_of(bytes_of(batch->commands.data + at, unit->end - at));
            read_command(&walk, &reader);
            size_t size = unit->end - at - reader_left(&reader);
            if (!drops_command(&walk, is_too_large || size > BATCH_VALUE_BYTES_MAX)) {
                memmove(batch->commands.data + kept, batch->commands.data + at, size);
                kept += size;
            }
            at += size;
        }
        unit->end = kept;
    }
    batch->commands.size = kept;
    ARRAY_DEINIT(&walk.argv);
}

bool stale_keys_add(struct stale_keys *stale, struct import_batch *batch, size_t unit, size_t at)
{
    struct command_walk walk = {.stale = stale, .offset = batch->units.items[unit].offset};
    const size_t end = batch->units.items[unit].end;
    const size_t start = start_of(batch, unit) + (at == STALE_WHOLE_UNIT ? 0 : at);
    struct reader reader = reader_of(bytes_of(batch->commands.data + start, end - start));
    for (bool has_more = true; has_more && reader_left(&reader) > 0;) {
        read_command(&walk, &reader);
        visit_keys(&walk, add_written_key);
        has_more = at == STALE_WHOLE_UNIT;
    }
    ARRAY_DEINIT(&walk.argv);
    stale_keys_filter(stale, batch, unit);
    return batch->units.items[unit].end < end;
}
