/* How far an import has come. The target stores it with each batch. */
#ifndef REDIS_IMPORT_REPLICA_CHECKPOINT_H
#define REDIS_IMPORT_REPLICA_CHECKPOINT_H

#include "base/containers/array.h"
#include "gateway/redis/import/replica/link.h"

/* The progress for one source. */
struct stream_progress {
    uint64_t slots_hash; /* identifies the source, even after a failover */
    uint64_t run_hash;   /* of the run_id of the server that sent the stream; 0: unknown */
    struct stream_position position;
    uint32_t db;           /* that the stream has selected */
    int64_t current_at_ms; /* the target has all writes up to this Unix time */
    bool has_stale_keys;   /* then the stream cannot resume, and is stored without an offset */
};

struct import_checkpoint {
    uint64_t follower_of; /* a hash of --from while a --follow is unfinished, or 0 */
    uint64_t positions;   /* a hash of the target's INFO positions when the run exited, or 0 */
    int64_t saved_at_ms;
    bool has_losses;
    bool is_verified;     /* the target equaled the source at `positions` */
    uint64_t empty_count; /* collections without elements, which only the source counts as keys */
    ARRAY(struct stream_progress) streams;
};

void import_checkpoint_encode(const struct import_checkpoint *checkpoint, struct buf *out);
/* Replaces the checkpoint. Any other bytes give an empty one. */
void import_checkpoint_decode(struct import_checkpoint *checkpoint, struct bytes bytes);

#endif
