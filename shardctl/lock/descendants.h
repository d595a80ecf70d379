/* The descendants of this process, including those in other process groups and sessions. To keep
 * orphans among them, the process must be a subreaper (PR_SET_CHILD_SUBREAPER). */
#ifndef SHARDCTL_LOCK_DESCENDANTS_H
#define SHARDCTL_LOCK_DESCENDANTS_H

/* Misses processes that start during the call. */
void descendants_signal(int number);
/* Kills and reaps all of them. Waits for those that it has no permission to kill. */
void descendants_kill(void);

#endif
