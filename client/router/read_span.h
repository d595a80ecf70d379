/* Proves that several gets of one client are one linearizable read. Batch IDs serve as the clock,
 * because they ascend in the order of sending. See docs/internals/transactions.md.
 *
 * Thread: any; no shared state. */
#ifndef CLIENT_ROUTER_READ_SPAN_H
#define CLIENT_ROUTER_READ_SPAN_H

#include <stdbool.h>
#include <stdint.h>

/* A get's result was current whenever a batch from `since_id` to `batch_id` was sent. */
struct read_span {
    uint64_t since_id; /* 0: unknown */
    uint64_t batch_id; /* whose reply had the result; 0: none */
};

/* The intersection of spans. Initialize it with zeros. */
struct read_overlap {
    bool has_spans;
    bool has_many_replies;
    uint64_t first_id; /* UINT64_MAX: the start of a span is unknown */
    uint64_t last_id;
};
void read_overlap_add(struct read_overlap *overlap, struct read_span span);
/* Whether all the results were current at one instant during the gets. */
bool read_overlap_exists(const struct read_overlap *overlap);

enum { APPLIED_HISTORY_LENGTH = 32 };

/* The latest applied indexes that one connection has reported. Initialize it with zeros. */
struct applied_history {
    uint64_t count; /* ever added */
    struct applied_report {
        uint64_t index;
        uint64_t next_batch_id; /* when the report arrived */
    } reports[APPLIED_HISTORY_LENGTH];
};
void applied_history_add(struct applied_history *history, struct applied_report report);
/* The first batch that is known to have been sent after `index` was applied; 0: none. */
uint64_t applied_history_since(const struct applied_history *history, uint64_t index);

#endif
