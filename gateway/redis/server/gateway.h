/* What the Redis gateway does at startup, every second and at shutdown. */
#ifndef REDIS_SERVER_GATEWAY_H
#define REDIS_SERVER_GATEWAY_H

#include "gateway/common/process/process.h"

#define GATEWAY_REDIS_VERSION "7.0.15" /* the release whose behavior the gateway follows */

extern const struct gateway_service redis_service;

#endif
