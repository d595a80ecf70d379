/* A stream's stored form, and what its commands share.
 *
 *   ID            u64 milliseconds, u64 sequence; both big-endian, so that IDs sort as bytes
 *   object->data  the last generated ID, the largest deleted ID, u64 entries ever added
 *                 and with groups: u64 epoch, u64 revision, u64 last number
 *   object_tree   maps an ID to its entry: sized field, sized value, repeated
 *   object_index  the consumer groups (group.h) */
#ifndef REDIS_COMMANDS_STREAMS_STREAM_H
#define REDIS_COMMANDS_STREAMS_STREAM_H

#include "gateway/redis/commands/arguments.h"

struct stream_id {
    uint64_t ms;
    uint64_t sequence;
};
#define STREAM_ID_MIN ((struct stream_id){0, 0})
#define STREAM_ID_MAX ((struct stream_id){UINT64_MAX, UINT64_MAX})

enum { STREAM_ID_BYTES = 16, STREAM_ID_TEXT_BYTES = 20 + 1 + 20 + 1 };

bool stream_id_less(struct stream_id a, struct stream_id b);
/* False: there is no such ID. */
bool stream_id_increment(struct stream_id *id);
bool stream_id_decrement(struct stream_id *id);
struct bytes stream_id_text(struct stream_id id, char text[STREAM_ID_TEXT_BYTES]);
struct bytes stream_id_encode(struct stream_id id, uint8_t out[STREAM_ID_BYTES]);
struct stream_id stream_id_decode(const uint8_t *at);
void reply_stream_id(struct reply *reply, struct stream_id id);
/* Parses "MS-SEQUENCE" or "MS". */
bool stream_id_parse(struct bytes text, uint64_t default_sequence, struct stream_id *out);
/* False: these have replied with an error. A bound may also be "-", "+" or "(ID", and the result is
 * inclusive. */
bool call_stream_bound(struct call *call, struct bytes text, bool is_end, struct stream_id *out);
bool call_stream_id(struct call *call, struct bytes text, uint64_t default_sequence,
                    struct stream_id *out);
/* In scratch memory. NULL: it has replied with an error. */
struct stream_id *call_stream_ids(struct call *call, const struct bytes *texts, size_t count);

/* Returns the condition, and replies with the error if it is false. */
static inline bool call_require(struct call *call, bool condition, const char *error)
{
    if (!condition) {
        reply_error(call->reply, "%s", error);
    }
    return condition;
}

/* A missing key is an empty stream whose object has the type OBJECT_NONE. */
struct redis_stream {
    struct tx *tx;
    struct object *object;
    struct stream_id last_id;
    struct stream_id max_deleted_id;
    uint64_t added_count;
    uint64_t epoch;       /* random; see struct stream_mark */
    uint64_t revision;    /* counts the saves */
    uint64_t last_number; /* of a group or consumer; 0: there are no groups */
};

/* Lets blocked consumers sleep through deliveries and acknowledgements, which keep the digest and
 * raise the revision. A new entry or epoch changes the digest, and a restored backup has no higher
 * revision. */
struct stream_mark {
    uint64_t digest;
    uint64_t revision;
};
/* Moves a mark, which starts as zero, to the key's next head. Any bytes are safe. False: the change
 * cannot unblock a consumer. */
bool stream_mark_advance(struct stream_mark *mark, struct bytes head);
/* Starts a new epoch. Call it before saving any change but XADD that may unblock a consumer. */
void redis_stream_wake_groups(struct redis_stream *stream);
/* For a copy of any object. A stream gets its own epoch, because it may later replace the original. */
void redis_stream_copied(struct tx *tx, struct object *copy);

/* `object` is a saved stream, or is missing. */
struct redis_stream redis_stream_open(struct tx *tx, struct object *object);
void redis_stream_require(const struct redis_stream *stream, bool valid); /* aborts as corrupt */
/* Opens the key that an argument names. False: these have replied with an error. */
bool call_stream(struct call *call, size_t index, struct redis_stream *out);
bool call_existing_stream(struct call *call, size_t index, struct redis_stream *out);
/* Call it after any change. */
void redis_stream_save(const struct redis_stream *stream);

uint64_t redis_stream_length(const struct redis_stream *stream);
struct stream_id redis_stream_id_at(const struct redis_stream *stream, uint64_t rank);
/* The entry's `count` fields and values, each of which is sized (base/codec.h). */
struct bytes redis_stream_words_at(const struct redis_stream *stream, uint64_t rank, size_t *count);
uint64_t redis_stream_count_below(const struct redis_stream *stream, struct stream_id id);
uint64_t redis_stream_count_through(const struct redis_stream *stream, struct stream_id id);
/* Gives each ID's rank or STREAM_NO_RANK, in scratch memory. */
#define STREAM_NO_RANK UINT64_MAX
uint64_t *redis_stream_find(const struct redis_stream *stream, const struct stream_id *ids,
                            size_t count);
/* Creates the key if it is missing. `words` are fields and values. */
void redis_stream_append(struct redis_stream *stream, struct stream_id id,
                         const struct bytes *words, size_t count);
struct staging;
void redis_stream_stage(struct staging *entries, struct stream_id id, const struct bytes *words,
                        size_t count);
bool redis_stream_delete(struct redis_stream *stream, struct stream_id id);

void reply_stream_entry(struct reply *reply, const struct redis_stream *stream, uint64_t rank);
void reply_stream_entries(struct reply *reply, const struct redis_stream *stream,
                          struct rank_range range, bool reverse);

#endif
