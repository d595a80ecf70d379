/* The life of a gateway's process: startup, signals and shutdown. */
#ifndef GATEWAY_PROCESS_PROCESS_H
#define GATEWAY_PROCESS_PROCESS_H

#include "client/shardkv.h"
#include "gateway/common/net/listener.h"

struct gateway_service {
    /* Runs first, outside fibers. Returns NULL, or why the gateway cannot start. */
    const char *(*init)(uint64_t clients_max);
    /* Suspends, and returns an SKV_ code. It is repeated until the cluster answers or the settings prove wrong. */
    int (*connect)(char why[SKV_ERROR_TEXT_BYTES]);
    void (*listening)(void); /* in a fiber, once the port is open */
    gateway_accept_fn accept;
    void (*tick)(void); /* in a fiber, about once a second */
    /* The port is closed. Suspends until the clients have left, or the deadline (loop_monotonic_ms). */
    void (*drain)(uint64_t deadline_ms);
    void (*metrics)(struct buf *out); /* see gateway_metrics_open */
};

/* Call it after gateway_options_load. It exits the process. */
_Noreturn void gateway_run(const struct gateway_service *service);
uint64_t gateway_uptime_ms(void);

#endif
