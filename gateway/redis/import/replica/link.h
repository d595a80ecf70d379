/* A replication connection. Its thread moves the snapshot and the stream into a spool, so that a slow
 * target neither fills the source's memory nor gets the importer disconnected.
 *
 * The source must not rely on the import as on a replica:
 *
 *   WAIT, WAITAOF and FAILOVER compare acknowledged offsets, so the link always acknowledges 0.
 *   Sentinel adds the replicas whose address resolves, so the link announces one that cannot.
 *   SHUTDOWN and min-replicas-to-write count connections, so the link *stands aside* (presence.h): it
 *   disconnects, and returns only for the data that the owner demands. */
#ifndef REDIS_IMPORT_REPLICA_LINK_H
#define REDIS_IMPORT_REPLICA_LINK_H

#include "gateway/redis/import/remote.h"

enum { REPLICATION_ID_BYTES = 40 };

#define STREAM_OFFSET_NONE UINT64_MAX

/* A snapshot is needed without an ID, or without an offset. */
struct stream_position {
    char id[REPLICATION_ID_BYTES + 1]; /* of the history that the target's data comes from */
    uint64_t offset;
};

struct sync_options {
    const struct endpoint *endpoint;
    const char *spool_directory;
    int timeout_ms;
    int arrival_fd; /* an eventfd, which the link signals when it has news */
    struct stream_position from;
};

struct sync_start {
    struct stream_position position; /* of the stream */
    bool has_snapshot;               /* the data begins with an RDB file, */
    size_t trailer_bytes;            /* and these bytes follow before the stream */
};

struct sync_link;

struct sync_link *sync_link_open(struct sync_options options); /* gives */
void sync_link_close(struct sync_link *link);                  /* NULL is fine */
/* Waits for the news of any link. */
void sync_link_wait(int arrival_fd, int wait_ms);

/* These two pass on the link's failure with remote_throw, after all data has been read. */
struct sync_start sync_link_await_start(struct sync_link *link);
size_t sync_link_read(struct sync_link *link, uint8_t *data, size_t size); /* 0: nothing yet */
/* Whether it has failed in a way that another connection would too. NULL is fine. */
bool sync_link_is_hopeless(const struct sync_link *link);

/* Reports that the target has committed the stream up to `offset`. */
void sync_link_set_committed(struct sync_link *link, uint64_t offset);
/* Makes the link receive the stream up to `offset`, even if it stands aside. */
void sync_link_demand(struct sync_link *link, uint64_t offset);

#endif
