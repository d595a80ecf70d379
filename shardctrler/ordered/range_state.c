/* The encoding is the sized range_info, a varint count, and as many varints of `changed_in`. */
#include "shardctrler/ordered/range_state.h"

#include <stdlib.h>

struct range_state *range_state_create(void)
{
    struct range_state *state = mem_calloc(1, sizeof(*state));
    range_info_init(&state->info);
    return state;
}

void range_state_destroy(struct range_state *state)
{
    range_state_forget(state);
    free(state);
}

void range_state_forget(struct range_state *state)
{
    if (state != NULL) {
        ARRAY_DEINIT(&state->changed_in);
        state->info.event_count = 0;
    }
}

void range_state_note(struct range_state *state, const struct config *before,
                      const struct config *next)
{
    const struct shard_map *map = next->map;
    for (uint32_t shard = map->hash_count; shard < map->shard_count; shard++) {
        uint32_t index = shard - map->hash_count;
        if (index == state->changed_in.count) {
            ARRAY_PUSH(&state->changed_in, before->number);
        }
        if (map->ranges[index].version > before->map->version ||
            next->owners[shard] != before->owners[shard] ||
            config_find_job(before, shard) != NULL || config_find_job(next, shard) != NULL) {
            state->changed_in.items[index] = next->number;
        }
    }
}

uint64_t range_state_changed_in(const struct range_state *state, const struct config *newest,
                                uint32_t shard)
{
    uint32_t index = shard - newest->map->hash_count;
    return index < state->changed_in.count ? state->changed_in.items[index] : newest->number;
}

void range_state_encode(const struct range_state *state, struct buf *out)
{
    struct buf info = {0};
    range_info_encode(&state->info, &info);
    put_sized(out, buf_view(&info));
    buf_deinit(&info);
    put_varint(out, state->changed_in.count);
    for (size_t i = 0; i < state->changed_in.count; i++) {
        put_varint(out, state->changed_in.items[i]);
    }
}

int range_state_decode(struct reader *reader, struct range_state *state)
{
    int error = range_info_decode(get_sized(reader, reader_left(reader)), &state->info);
    uint64_t count = get_varint(reader);
    if (error != 0 || count > SHARD_COUNT_MAX) {
        return ERR_CORRUPT;
    }
    for (uint64_t i = 0; i < count; i++) {
        uint64_t number = get_varint(reader);
        ARRAY_PUSH(&state->changed_in, number);
    }
    return reader->failed ? ERR_CORRUPT : 0;
}
