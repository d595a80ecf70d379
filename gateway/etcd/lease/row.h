/* Commands on the row that holds a lease's remaining time. */
#ifndef GATEWAY_ETCD_LEASE_ROW_H
#define GATEWAY_ETCD_LEASE_ROW_H

#include "gateway/common/runtime/loop.h"
#include "gateway/etcd/log/keyspace.h"

#include <sys/queue.h>

/* Set the first four fields, and zero the rest. It must live until `done` runs. */
struct lease_row {
    struct etcd_keyspace *keyspace;
    int64_t id;
    void (*done)(void *context); /* runs later, and must not suspend */
    void *context;

    uint64_t version; /* after the command; 0: the row is absent */
    uint64_t ttl_ms;
    enum etcd_error error;
    bool has_conflict;

    bool is_write;
    uint64_t deadline_ms;
    struct loop_task task;
    STAILQ_ENTRY(lease_row) link;
};

void lease_row_read(struct lease_row *row);
/* Writes the row with this TTL if it still has `version`, and otherwise sets `has_conflict`. */
void lease_row_renew(struct lease_row *row, int64_t ttl_s);

#endif
