/* Decides when a replica compacts its store by itself. Pure. */
#ifndef SHARDKV_SERVICE_SPACE_RECLAIM_POLICY_H
#define SHARDKV_SERVICE_SPACE_RECLAIM_POLICY_H

#include "shardkv/store/space/store_space.h"

struct reclaim_state {
    struct store_space space; /* `garbage_bytes` includes what the write buffer will leave */
    bool is_quiet;            /* hardly anything was written for some seconds */
    uint64_t rested_ms;       /* since the last pass ended, or since the server started */
    uint64_t last_pass_ms;    /* its duration */
    uint32_t failures;        /* of passes in a row */
    uint64_t stale_bytes; /* of the expiry index entries that were dropped since the last pass */
};

/* Whether writes are refused, or will be soon. */
bool reclaim_is_urgent(const struct store_space *space);
/* The least garbage that is worth a pass. */
uint64_t reclaim_threshold_bytes(const struct reclaim_state *state);
bool reclaim_is_due(const struct reclaim_state *state);

#endif
