/* Decides whether a gateway serves its clients, from its exits and its report about itself. Pure. */
#ifndef NODE_GATEWAYS_LIVENESS_H
#define NODE_GATEWAYS_LIVENESS_H

#include "base/node/self_report.h"

#include <stdbool.h>
#include <stddef.h>

/* All zero before the first start. */
struct gateway_liveness {
    uint64_t started_ns;
    uint64_t serving_ticks; /* of the current process, as last seen */
    uint64_t served_ns;     /* when they last rose; at first, the time of the first start */
    uint32_t exit_count;    /* from the last process that served */
    uint32_t crash_count;   /* exits after serving, since a process last ran for a minute */
    int exit_code;
    char why[SELF_FAULT_BYTES]; /* the last process did not listen; "": it has not said */
};

void gateway_liveness_start(struct gateway_liveness *liveness, uint64_t now_ns);
/* With the report of the process that runs, or has just exited. */
void gateway_liveness_observe(struct gateway_liveness *liveness, const struct self_report *report,
                              uint64_t now_ns);
/* Only for an exit that the node has not requested. */
void gateway_liveness_exit(struct gateway_liveness *liveness, int exit_code, uint64_t now_ns);
/* True if the gateway fails. `out` then continues a sentence whose subject is the gateway. */
bool gateway_liveness_fails(const struct gateway_liveness *liveness, uint64_t now_ns, char *out,
                            size_t size);

#endif
