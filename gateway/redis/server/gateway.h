/* What the Redis gateway does at startup, every second and at shutdown. */
#ifndef REDIS_SERVER_GATEWAY_H
#define REDIS_SERVER_GATEWAY_H

#include "gateway/common/process/process.h"

extern const struct gateway_service redis_service;

#endif
