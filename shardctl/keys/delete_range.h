/* shardctl delete with --prefix, --start or --end. Thread: main. */
#ifndef SHARDCTL_KEYS_DELETE_RANGE_H
#define SHARDCTL_KEYS_DELETE_RANGE_H

#include "shardctl/ctl.h"

/* Handles every form of `shardctl delete`, including --help, except for a single key: then it
 * returns false and has done nothing. */
bool delete_range_run(struct ctl *ctl, int argc, char **argv, int *exit_code);

#endif
