/* `shardkv recover` and `shardctrler recover`: makes a group out of one surviving disk when the majority of its
 * replicas is gone for good. Offline: the process of that directory is not running. */
#ifndef RAFT_NODE_RECOVER_COMMAND_H
#define RAFT_NODE_RECOVER_COMMAND_H

#include "base/vfs/vfs.h"
#include "raft/core/types.h"

#include <stdio.h>

/* What a directory holds. */
struct recover_survey {
    uint64_t cluster_id;
    uint64_t group_id;
    uint64_t replica_id;
    uint64_t foundation;
    struct raft_position last;      /* newest entry */
    uint64_t commit;                /* known to be committed, at least */
    struct raft_membership members; /* the newest */
    uint64_t incarnation;
    bool is_reverted; /* it has lost entries, and does not vote */
    bool is_split;    /* and it may have others instead, which its group never had */
};

/* Blocks on the disk. ERR_NOT_FOUND: no replica ever ran here. ERR_CORRUPT, ...: `why` says what. A torn end of
 * the log is cut, as at every start; else nothing changes. */
int recover_survey(const struct vfs *vfs, const char *dir, struct recover_survey *out, char *why,
                   size_t why_size) MUST_USE;
/* From the next start on this replica is the only voter of a group with a new foundation, which holds all that
 * is in its log, committed or not. The other members are kept as those who return: each that starts with an empty
 * directory gets the data and votes again. Durable when it returns 0; cut short, nothing or all of it is done.
 * `command`, unless empty, is appended to the log: the state machine applies it before any new request. */
int recover_force(const struct vfs *vfs, const char *dir, uint64_t seed, struct bytes command,
                  char *why, size_t why_size) MUST_USE;

/* The command line: argv[0] is "recover". Looks, tells, asks on `in` for the confirmation unless --confirm gives
 * it. Gives the exit code (enum server_exit). `encode`, unless NULL, makes the `command` of recover_force. */
typedef void (*recover_encode_fn)(struct buf *command);
int recover_main(const char *program, recover_encode_fn encode, int argc, char **argv, FILE *in);
/* What recover_main does after the confirmation. The caller keeps the replica from running. */
int recover_replica(const char *dir, recover_encode_fn encode, char *why, size_t why_size) MUST_USE;
/* Whether `given` is the word "recover". If it is NULL, prompts for a line of `in`. */
bool recover_confirm(const char *given, FILE *in) MUST_USE;
/* The instance ID of a recovered group, which still accepts requests for `former`. */
uint64_t recover_next_instance(uint64_t former, uint64_t seed);

#endif
