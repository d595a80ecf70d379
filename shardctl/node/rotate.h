/* shardctl cert rotate and cert status. The controllers run a rotation, so an interrupted command can
 * be repeated. The functions return an exit code and have reported any failure. Thread: main. */
#ifndef SHARDCTL_NODE_ROTATE_H
#define SHARDCTL_NODE_ROTATE_H

#include "shardctl/ctl.h"

/* Waits until the nodes trust the new CA. Renews the profile if `ctl` uses it, and reconnects. */
int rotate_await_trust(struct ctl *ctl);
/* After rotate_await_trust. Waits until the old CA is retired, and removes it from the profile. */
int rotate_finish(struct ctl *ctl, bool force);

/* `step` is "begin", "finish" or NULL. */
int rotate_command(struct ctl *ctl, const char *step, bool force);
int rotate_print_status(struct ctl *ctl);

#endif
