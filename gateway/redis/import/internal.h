/* What the steps of an import share. */
#ifndef REDIS_IMPORT_INTERNAL_H
#define REDIS_IMPORT_INTERNAL_H

#include "base/containers/hash_table.h"
#include "gateway/redis/import/value_reader.h"
#include "gateway/redis/storage/layout.h"

enum { IMPORT_BATCH_KEYS = 256 };

struct import {
    struct remote *source;
    struct remote *target;
    bool source_uses_pttl;
    bool target_has_hyperloglog;
    unsigned db;              /* selected on both connections */
    bool source_lacks_db;     /* it is configured with fewer databases */
    struct hash_table losses; /* hashes of the losses that have been reported */
    uint64_t loss_count;      /* keys and other things that cannot be copied completely */
};

struct key_batch {
    struct bytes keys[IMPORT_BATCH_KEYS];
    size_t count;
};

/* survey.c */
/* Exits unless the source can be imported into the target. Reports what will be left out. */
void import__survey(struct import *import);
/* Repeats the checks of the source whose result can change during an import. */
void import__recheck_source(struct import *import);
void import__select(struct import *import, unsigned db);

/* compare.c */
/* Sets each key's `differences` to a static description, or to NULL if copying it would not help.
 * Returns the number of keys that exist and are equal. */
size_t import__compare(struct import *import, const struct key_batch *batch,
                       const char *differences[IMPORT_BATCH_KEYS]);
/* Initializes a reader for each key, and reads its header. */
void import__read_headers(const struct import *import, struct remote *remote,
                          const struct key_batch *batch, struct value_reader *readers);

/* copy.c */
/* Replaces the keys in the target, and deletes those that the source does not have. */
void import__copy(struct import *import, const struct key_batch *batch);
/* Deletes the key that an interrupted import left incomplete, if there is one. */
void import__discard_incomplete(struct import *import);

/* report.c */
enum import_loss {
    IMPORT_LOSS_PARTIAL, /* the key is still copied and verified */
    IMPORT_LOSS_TOTAL,
};
void import__report_key(const struct import *import, struct bytes key, const char *text);
/* Prints only once for each key and kind of loss. */
void import__report_loss(struct import *import, struct bytes key, enum import_loss loss,
                         const char *reason);
/* For a loss that is not a single key. Prints each text only once. */
void import__report_server_loss(struct import *import, const char *text);
bool import__is_uncopyable(const struct import *import, struct bytes key);
void import__free_losses(struct import *import);

/* passes.c */
/* Whether the target has only keys that equal the source's. Names some of the others. */
bool import__target_is_subset(struct import *import);
/* Returns whether the target equals the source at the end. */
bool import__run_passes(struct import *import, uint64_t passes_max);

#endif
