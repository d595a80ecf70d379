/* A group that was recovered from a stale replica may have a shard that it had already handed over.
 * The new owner does not ask for it again. So the group would keep serving the old rows, and after ten
 * seconds ask the controllers to return the shard. The command therefore repeats the new owner's calls. */
#ifndef NODE_RECOVERY_HANDOVERS_H
#define NODE_RECOVERY_HANDOVERS_H

#include "node/recovery/survey.h"

bool handovers_are_pending(const struct survey *survey);
/* Waits until all groups have leaders and no such shard. The controllers must be running. False: the
 * reason is printed. */
bool handovers_finish(struct survey *survey) MUST_USE;

#endif
