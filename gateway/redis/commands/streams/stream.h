/* A stream's stored form, and what its commands share.
 *
 *   ID            u64 milliseconds, u64 sequence; both big-endian, so that IDs sort as bytes
 *   object->data  the last generated ID, the largest deleted ID, u64 entries ever added
 *   object_tree   maps an ID to its entry: sized field, sized value, repeated */
#ifndef REDIS_COMMANDS_STREAMS_STREAM_H
#define REDIS_COMMANDS_STREAMS_STREAM_H

#include "gateway/redis/commands/arguments.h"

struct stream_id {
    uint64_t ms;
    uint64_t sequence;
};
#define STREAM_ID_MIN ((struct stream_id){0, 0})
#define STREAM_ID_MAX ((struct stream_id){UINT64_MAX, UINT64_MAX})

enum { STREAM_ID_TEXT_BYTES = 20 + 1 + 20 + 1 };

bool stream_id_less(struct stream_id a, struct stream_id b);
/* False: there is no such ID. */
bool stream_id_increment(struct stream_id *id);
bool stream_id_decrement(struct stream_id *id);
struct bytes stream_id_text(struct stream_id id, char text[STREAM_ID_TEXT_BYTES]);
void reply_stream_id(struct reply *reply, struct stream_id id);
/* Parses "MS-SEQUENCE" or "MS". False: it has replied with an error. */
bool call_stream_id(struct call *call, struct bytes text, uint64_t default_sequence,
                    struct stream_id *out);

/* A missing key is an empty stream whose object has the type OBJECT_NONE. */
struct redis_stream {
    struct tx *tx;
    struct object *object;
    struct stream_id last_id;
    struct stream_id max_deleted_id;
    uint64_t added_count;
};

/* Opens the key that an argument names. False: these have replied with an error. */
bool call_stream(struct call *call, size_t index, struct redis_stream *out);
bool call_existing_stream(struct call *call, size_t index, struct redis_stream *out);
/* Call it after any change. */
void redis_stream_save(const struct redis_stream *stream);

uint64_t redis_stream_length(const struct redis_stream *stream);
struct stream_id redis_stream_id_at(const struct redis_stream *stream, uint64_t rank);
uint64_t redis_stream_count_below(const struct redis_stream *stream, struct stream_id id);
uint64_t redis_stream_count_through(const struct redis_stream *stream, struct stream_id id);
/* Creates the key if it is missing. `words` are fields and values. */
void redis_stream_append(struct redis_stream *stream, struct stream_id id,
                         const struct bytes *words, size_t count);
bool redis_stream_delete(struct redis_stream *stream, struct stream_id id);

void reply_stream_entry(struct reply *reply, const struct redis_stream *stream, uint64_t rank);
void reply_stream_entries(struct reply *reply, const struct redis_stream *stream,
                          struct rank_range range, bool reverse);

#endif
