/* What a recovery does about a survey. */
#ifndef NODE_RECOVERY_PROCEDURE_H
#define NODE_RECOVERY_PROCEDURE_H

#include "node/recovery/survey.h"

/* Whether a group has lost its majority, or an earlier recovery may be incomplete. */
bool procedure_is_needed(const struct survey *survey);
/* Prints what survives, what procedure_run would do, and what may be lost. */
void procedure_show(const struct survey *survey);
/* Whether a confirmation of `shown` covers `survey`. */
bool procedure_is_same(const struct survey *shown, const struct survey *survey);
/* Prints its progress. False: it has printed an error, and can be repeated after a new survey. */
bool procedure_run(struct survey *survey, bool abandons_shards) MUST_USE;
/* availability.c. Waits until every shard is served or abandoned.
 * False: it has printed which are not, and why. */
bool procedure_await_shards(const struct survey *survey, bool abandons_shards) MUST_USE;

#endif
