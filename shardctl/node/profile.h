/* The profile: the administrator's credentials and the nodes' addresses, which `shardctl init` saves
 * so that later commands need no flags. It is the directory $SHARDKV_PROFILE, or else
 * $XDG_CONFIG_HOME/shardkv or ~/.config/shardkv, with the files controllers, ca.pem, root.pem and
 * root.key. Thread: main. */
#ifndef SHARDCTL_NODE_PROFILE_H
#define SHARDCTL_NODE_PROFILE_H

#include "base/vfs/vfs.h"
#include "shardctl/ctl.h"

/* False: the environment names no home directory. */
bool profile_dir(char out[VFS_PATH_BYTES_MAX]);

/* Fills in the addresses and TLS files that `ctl` lacks. Unless SHARDKV_PROFILE is set, the TLS files
 * apply only to addresses of the profile's own nodes. */
void profile_apply(struct ctl *ctl);

struct profile_contents {
    const char *controllers;
    struct bytes ca;
    struct bytes certificate;
    struct bytes key;
};
/* A profile of another cluster is moved to a subdirectory, with a note. CTL_DONE, or reported. */
int profile_save(const struct ctl *ctl, const char *dir, const struct profile_contents *contents);

#endif
