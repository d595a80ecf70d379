/* What `shardctl join` looks at in a group before it joins it. Thread: main. */
#ifndef CLIENT_CTL_JOIN_CHECK_H
#define CLIENT_CTL_JOIN_CHECK_H

#include "shardctl/ctl.h"

/* Fills in the group's foundation, when one of its replicas tells it: from then on no other group can
 * pass for it. CTL_DONE, or said already: its replicas are those of two groups; or, unless `force`, it
 * has shards and the controllers have no config, so it was joined to others, whose configs are lost. */
int join_check(struct ctl *ctl, struct config_group *group, bool force);

#endif
