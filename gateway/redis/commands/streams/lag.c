#include "gateway/redis/commands/streams/lag.h"

/* Whether XDEL has left a gap among the remaining entries, at this ID or later. */
static bool has_gap_from(const struct redis_stream *stream, struct stream_id id)
{
    return !stream_id_less(stream->max_deleted_id, id) &&
           redis_stream_count_through(stream, stream->max_deleted_id) > 0;
}

/* As in Redis, only the positions at the two ends are known. */
int64_t stream_position_of(const struct redis_stream *stream, struct stream_id id)
{
    uint64_t length = redis_stream_length(stream);
    if (stream->added_count == 0) {
        return 0;
    }
    if (stream_id_less(stream->last_id, id)) {
        return READ_COUNT_UNKNOWN;
    }
    bool is_at_end = length == 0 || !stream_id_less(id, stream->last_id);
    if (!is_at_end &&
        (redis_stream_count_below(stream, id) > 0 || has_gap_from(stream, STREAM_ID_MIN))) {
        return READ_COUNT_UNKNOWN;
    }
    return (int64_t)(stream->added_count - length + redis_stream_count_through(stream, id));
}

static bool can_count_from(const struct stream_group *group, struct stream_id id)
{
    return group->read_count != READ_COUNT_UNKNOWN && group->stream->added_count > 0 &&
           !has_gap_from(group->stream, id);
}

void stream_group_advance(struct stream_group *group, struct stream_id id)
{
    group->read_count = can_count_from(group, id) ? (int64_t)((uint64_t)group->read_count + 1)
                                                  : stream_position_of(group->stream, id);
    group->last_id = id;
}

bool stream_group_lag(const struct stream_group *group, int64_t *out)
{
    int64_t position = can_count_from(group, group->last_id)
                           ? group->read_count
                           : stream_position_of(group->stream, group->last_id);
    *out = (int64_t)(group->stream->added_count - (uint64_t)position);
    return position != READ_COUNT_UNKNOWN;
}
