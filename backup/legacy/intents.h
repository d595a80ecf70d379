/* Completes or rolls back the Redis commits that a gateway of version 0.3 had not finished at the
 * restore point.
 *
 * Such a gateway replaces each key of a large commit with an *intent*, which holds the old value,
 * the new value and the key of a *decision* row. The new value applies if the decision says
 * "committed". A restore writes neither kind of row, but the value that applies. The restored keys
 * therefore do not depend on a decision that is outside the restored prefix or arrives later.
 *
 * One thread. */
#ifndef BACKUP_LEGACY_INTENTS_H
#define BACKUP_LEGACY_INTENTS_H

#include "backup/restore/past.h"
#include "base/containers/hash_table.h"

/* Set the first three fields, which are borrowed, as for past_rows_open, and zero the others. */
struct intents {
    const struct past *past;
    const struct catalog *catalog;
    const struct catalog_entry *backup;
    bool *is_read;               /* [shard]: `committed` has its decisions */
    struct hash_table committed; /* the keys of decision rows */
    char why[sizeof(((struct past_rows *)0)->why)];
};

enum intents_result {
    INTENTS_RESTORE, /* restore *row */
    INTENTS_SKIP,    /* it is a decision, or its key does not exist at the restore point */
    INTENTS_FAILED,  /* the decision's shard cannot be read; see `why` */
};

/* Changes *row if it is an intent. Its value is then a part of the intent's value, and its version
 * is 0. Reads each shard that holds a needed decision once. */
enum intents_result intents_resolve(struct intents *intents, struct shard_row *row);
void intents_deinit(struct intents *intents);

#endif
