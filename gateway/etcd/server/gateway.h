/* What the etcd gateway does at startup, every second and at shutdown. */
#ifndef GATEWAY_ETCD_SERVER_GATEWAY_H
#define GATEWAY_ETCD_SERVER_GATEWAY_H

#include "gateway/common/process/process.h"

extern const struct gateway_service etcd_service;

#endif
