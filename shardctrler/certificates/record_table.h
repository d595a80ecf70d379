/* The replicated records of issued certificates: opaque byte strings by ID. Pure; not thread-safe.
 *
 * An *edit* is: varint ID, sized record. An empty record removes the ID. A list of edits is both
 * the log's command and the encoding of a table. */
#ifndef SHARDCTRLER_CERTIFICATES_RECORD_TABLE_H
#define SHARDCTRLER_CERTIFICATES_RECORD_TABLE_H

#include "base/codec.h"
#include "base/containers/array.h"

struct record_edit {
    uint64_t id;
    struct bytes record;
};

struct record_table_item {
    uint64_t id;
    struct buf record;
};

/* It is empty when zeroed. */
struct record_table {
    ARRAY(struct record_table_item) items; /* by ascending ID */
};

void record_edit_encode(struct record_edit edit, struct buf *out);
/* False at the end of the list, and if it is malformed, which sets list->failed. */
bool record_edit_next(struct reader *list, struct record_edit *out);

void record_table_clear(struct record_table *table);
/* False: the list is malformed, and nothing has changed. */
bool record_table_apply(struct record_table *table, struct bytes edits);
/* Appends the edits that create the table. */
void record_table_encode(const struct record_table *table, struct buf *out);

#endif
