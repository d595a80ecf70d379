/* Shards on their way from one group to another, as a view of the servers tells. */
#ifndef CLIENT_CTL_MOVES_H
#define CLIENT_CTL_MOVES_H

#include "shardctl/view.h"

struct move {
    uint32_t shard;
    uint64_t from; /* 0: not known */
    uint64_t to;
    const struct config_job *job; /* of the view's config; NULL: a config has given it already */
    const char *state;            /* for people */
    const char *waits_for; /* listed in docs/reference/cluster-report.md; NULL: nothing */
    bool copies;           /* `copied` is to grow: it has a rate */
    uint64_t copied;              /* bytes */
    uint64_t total;               /* about; 0: not known */
    uint64_t waiting_ms;          /* since then commands on it wait; 0: they do not */
};

/* False: the shard is where it belongs. */
bool move_find(const struct view *view, uint32_t shard, struct move *out);
/* "1.2 MiB of 3.4 MiB", as far as that is known, or "-". */
enum { MOVE_PROGRESS_BYTES = 80 };
const char *move_progress(const struct move *move, char out[MOVE_PROGRESS_BYTES]);
/* Asks the controllers for a change of jobs; its header is filled in. CTL_DONE and *config_number, the newest one by
 * then, or said already. */
int moves_ask_change(struct ctl *ctl, struct msg_change_jobs_request *request,
                     uint64_t *config_number);

#endif
