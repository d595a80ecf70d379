/* The profile: the administrator's credentials and the nodes' addresses, which `shardctl init` saves
 * so that later commands need no flags. See client/settings/settings.h. Thread: main. */
#ifndef SHARDCTL_NODE_PROFILE_H
#define SHARDCTL_NODE_PROFILE_H

#include "client/settings/settings.h"
#include "shardctl/ctl.h"

/* Fills in the addresses and TLS files that `ctl` lacks, from the profile or the defaults. CTL_DONE,
 * or reported. */
int profile_apply(struct ctl *ctl);

struct profile_contents {
    const char *controllers;
    struct bytes ca;
    struct bytes certificate;
    struct bytes key;
};
/* A profile of another cluster is moved to a subdirectory, with a note. CTL_DONE, or reported. */
int profile_save(const struct ctl *ctl, const char *dir, const struct profile_contents *contents);

#endif
