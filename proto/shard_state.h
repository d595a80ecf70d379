/* The states of a shard within one group. Their numbers are on disk and on the wire. */
#ifndef PROTO_SHARD_STATE_H
#define PROTO_SHARD_STATE_H

/* A shard's life in one group, from replicated state alone.
 *
 *   ABSENT --config gives it, nobody had it--> SERVING
 *   ABSENT --config gives it, or has a job that copies it here--> PULLING --Install--> SERVING
 *   PULLING for a job --config ends the job--> DROPPING
 *   SERVING --config takes it--> SERVING, leaving --HandOver--> FROZEN --Drop--> DROPPING --last row deleted--> ABSENT
 *   FROZEN --config gives it back, it had no owner meanwhile--> SERVING
 *
 * One that nobody else takes comes back: docs/internals/migration.md has all ways. */
enum shard_state {
    SHARD_ABSENT = 0,
    SHARD_SERVING = 1,
    SHARD_PULLING = 2,
    SHARD_FROZEN = 3,
    SHARD_DROPPING = 4,
};
const char *shard_state_name(enum shard_state state); /* "serving" */

#endif
