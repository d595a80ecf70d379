/* What a process reports about itself: the configured things that do not work, and how its node can
 * observe it. The report of a node's child is in shared memory (base/log/log_ring.h), so the node
 * can read it after the child has exited or while it hangs. Any thread. */
#ifndef BASE_NODE_SELF_REPORT_H
#define BASE_NODE_SELF_REPORT_H

#include <stdint.h>

enum self_fault {
    SELF_FAULT_START, /* why a gateway does not listen */
    SELF_FAULT_TLS_FILES,
    SELF_FAULT_LISTENER_TLS, /* of a gateway's port for clients */
    SELF_FAULT_RENEWAL,
    SELF_FAULT_AUDIT_LOG,
    SELF_FAULT_SETTINGS,
    SELF_FAULT_COUNT
};

enum { SELF_FAULT_BYTES = 320 };

struct self_report {
    uint64_t serving_ticks; /* rises every second while a gateway listens */
    uint16_t metrics_port;  /* 0: none */
    char faults[SELF_FAULT_COUNT][SELF_FAULT_BYTES]; /* the cause and what to do; "": none */
};

/* The text is cut to fit, and reduced to printable ASCII. Every user of the cluster may read it. */
void self_report_fault(enum self_fault fault, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void self_report_clear(enum self_fault fault);
void self_report_serving(void);
void self_report_metrics_port(uint16_t port);

struct self_report self_report_get(void);
/* Moves the report to memory that stays valid until the process exits. */
void self_report_move(struct self_report *shared);

#endif
