/* `shardctl ordered`, and its changes for other commands. They need ctl_connect, and block. They print only
 * errors and warnings, and return an exit code. Thread: main. */
#ifndef SHARDCTL_ORDERED_ORDERED_H
#define SHARDCTL_ORDERED_ORDERED_H

#include "shardctl/ctl.h"

int ctl_ordered(struct ctl *ctl, int argc, char **argv);

/* Both succeed if the prefix or the bound already exists. */
int ordered_add(struct ctl *ctl, struct bytes prefix);
int ordered_split(struct ctl *ctl, struct bytes key);

#endif
