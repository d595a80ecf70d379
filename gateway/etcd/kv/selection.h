/* Copies the keys of a range out of the index, page by page, so that the caller can suspend. */
#ifndef GATEWAY_ETCD_KV_SELECTION_H
#define GATEWAY_ETCD_KV_SELECTION_H

#include "gateway/etcd/kv/evaluation.h"

enum { SELECTION_PAGE_ROWS = 1024, SELECTION_PAGE_BYTES = 1 << 20 };

struct selected {
    struct etcd_key_value kv; /* it has a value only after selection_load */
    struct etcd_value value;
};

/* Set the first three fields, and zero the others. */
struct selection {
    struct evaluation *evaluation;
    struct etcd_keys rest; /* its key is empty at the end */
    int64_t revision;
    const struct etcd_range_request *filter; /* optional: bounds of the revisions */
    size_t rows_max;                         /* optional */
    ARRAY(struct selected) rows;
    int64_t seen_count; /* including filtered and dropped rows */
    struct message_arena keys;
    struct buf next_key;
    uint64_t bytes; /* its part of the evaluation's charge */
};

void selection_deinit(struct selection *selection);
/* Appends a page, which may be empty. False: the range has ended, `rows` is full, or there is an error. */
bool selection_next(struct selection *selection);
/* Appends a page of these rows instead, which must outlive it. False: there are none. */
bool selection_take(struct selection *selection, const struct selected *rows, size_t count);
/* Counts the whole range, and skips its rest. */
int64_t selection_count(struct selection *selection);
/* Loads the values of the last page. */
bool selection_load(struct selection *selection);
/* Drops all but the first rows. */
void selection_keep(struct selection *selection, size_t count);
/* Copies the rows, without their values, into the evaluation's memory. NULL: as below. */
const struct selected *selection_save(struct selection *selection);
/* Copies the rows into the reply. NULL: there are none, or there is an error. */
struct etcd_key_value *selection_reply(struct selection *selection, bool with_values);

#endif
