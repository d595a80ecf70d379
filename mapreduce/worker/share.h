/* Sorted runs (mapreduce/runs.h) from worker to worker, over gRPC. A worker gives parts of the runs that lie in its own
 * folder (mapreduce/folder.h) to callers that name them with their ticket (ticket.h):
 *
 *   /shardkv.worker.v1.Runs/Read
 *     request   u8 SHARE_VERSION, u32 part, u64 from, u32 size, then the name, JOB/RUN
 *     answer    u64 size of the part, u32 checksum of all of it, then up to `size` of its bytes, from `from` on
 *
 * Numbers are little-endian. ERR_NOT_FOUND: it has no such run. Files are read by threads of their own, since those of
 * gRPC must not wait for a disk. */
#ifndef MAPREDUCE_SHARE_H
#define MAPREDUCE_SHARE_H

#include "client/client_rpc.h"

#define SHARE_READ "/shardkv.worker.v1.Runs/Read"

enum {
    SHARE_VERSION = 1,
    SHARE_BYTES_MAX = 2 * 1024 * 1024, /* of an answer */
    SHARE_ADDRESS_BYTES = 300,
    SHARE_ANSWER_HEAD_BYTES = 12,
};

struct share;
struct share_options {
    const char *folder; /* borrowed until the end */
    /* where others reach this worker; NULL: the one that it reaches `controllers` from */
    const char *address;
    const char *controllers; /* host:port,... */
    struct client_tls_files tls;
    bool insecure; /* see base/exposure.h */
};
/* gives *out; otherwise `why` says what is wrong. */
int share_start(const struct share_options *options, struct share **out, char *why,
                size_t why_size) MUST_USE;
void share_stop(struct share *share); /* takes; NULL is fine */
/* As others are told. */
const char *share_address(const struct share *share);

#endif
