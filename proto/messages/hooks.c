/* See hooks.h. */
#include "proto/messages/hooks.h"

#include "proto/ranges/change_marker.h"
#include "proto/ranges/range_info.h"

#include <stdlib.h>

int msg__check_key_change(const struct msg_key_change *change)
{
    struct change_marker marker;
    bool is_valid = change->kind != KEY_MARKER ||
                    change_marker_decode(change->number, change->key, change->value, &marker);
    return is_valid ? 0 : ERR_INVALID;
}

int msg__check_sample(struct msg_peer_move_response *response)
{
    if (!key_sample_is_complete(&response->sample)) {
        response->sample = (struct key_sample){};
    }
    return 0;
}

int msg__check_snapshot_response(const struct msg_snapshot_response *response)
{
    bool is_whole = response->prepared.count % SNAPSHOT_PREPARED_WIDTH == 0 &&
                    response->decided.count % SNAPSHOT_DECIDED_WIDTH == 0;
    return is_whole ? 0 : ERR_PROTOCOL;
}

int msg__check_watch_request(const struct msg_watch_keys_request *request)
{
    bool needs_name = request->what != WATCH_PREFIX && !request->cancel && !request->positions;
    bool is_valid =
        (request->watch_id == 0) == request->positions && (!needs_name || request->name.size > 0);
    return is_valid ? 0 : ERR_INVALID;
}

void msg__config_encode(const void *config, struct buf *out)
{
    config_encode(config, out);
}

int msg__config_decode(struct bytes input, const struct config **out)
{
    struct config *config = NULL;
    int error = config_decode(input, &config);
    *out = config;
    return error;
}

void msg__config_free(const struct config *config)
{
    config_free((struct config *)config);
}

void msg__map_encode(const void *map, struct buf *out)
{
    shard_map_encode(map, 0, out);
}

int msg__map_decode(struct bytes input, const struct shard_map **out)
{
    return shard_map_decode(NULL, input, out) == 0 ? 0 : ERR_PROTOCOL;
}

void msg__map_free(const struct shard_map *map)
{
    shard_map_unref(map);
}

void msg__ranges_encode(const void *ranges, struct buf *out)
{
    range_info_encode(ranges, out);
}

int msg__ranges_decode(struct bytes input, struct range_info **out)
{
    struct range_info info;
    int error = range_info_decode(input, &info);
    *out = error == 0 ? mem_dup(&info, sizeof(info)) : NULL;
    return error;
}

void msg__ranges_free(struct range_info *ranges)
{
    free(ranges);
}
