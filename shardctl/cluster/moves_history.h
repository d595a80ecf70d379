/* Jobs that are over, as the configs of the controllers tell them: a job that one config has and the next one
 * has not was done, if its shard went where it was to go, or given up. */
#ifndef CLIENT_CTL_MOVES_HISTORY_H
#define CLIENT_CTL_MOVES_HISTORY_H

#include "shardctl/ctl.h"

enum { MOVES_HISTORY_MAX = 1000 }; /* jobs; each config between is asked for */

/* Shows the newest ones; words: how many, or nothing. */
int moves_history(struct ctl *ctl, char **words, int count);
/* Gives the shard of a job that was done back to the group that had it, by a new job; words: its number. */
int moves_undo(struct ctl *ctl, char **words, int count);

#endif
