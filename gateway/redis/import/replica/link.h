/* A replication connection. Its thread moves the snapshot and the stream into a spool, so that a slow
 * target neither fills the source's memory nor gets the importer disconnected. */
#ifndef REDIS_IMPORT_REPLICA_LINK_H
#define REDIS_IMPORT_REPLICA_LINK_H

#include "gateway/redis/import/remote.h"

enum { REPLICATION_ID_BYTES = 40 };

struct stream_position {
    char id[REPLICATION_ID_BYTES + 1]; /* empty: none, so a snapshot is needed */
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
void sync_link_acknowledge(struct sync_link *link, uint64_t offset);

#endif
