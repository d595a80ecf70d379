/* `shardctl etcd`: manages the keyspaces of the etcd gateway. Thread: main. */
#ifndef SHARDCTL_ETCD_COMMAND_H
#define SHARDCTL_ETCD_COMMAND_H

#include "shardctl/ctl.h"

int ctl_etcd(struct ctl *ctl, int argc, char **argv);
/* list.c. With NULL, it lists all keyspaces. */
int etcd_list(struct ctl *ctl, struct skv_client *client, const struct config *config,
              const char *name);

#endif
