/* `shardctl redis add`: gives an application a database of the Redis gateway. */
#ifndef SHARDCTL_ACCESS_REDIS_APP_H
#define SHARDCTL_ACCESS_REDIS_APP_H

#include "shardctl/ctl.h"

int ctl_redis(struct ctl *ctl, int argc, char **argv);

#endif
