/* What the steps of an import share. */
#ifndef REDIS_IMPORT_INTERNAL_H
#define REDIS_IMPORT_INTERNAL_H

#include "base/containers/hash_table.h"
#include "gateway/redis/import/batch.h"
#include "gateway/redis/import/value_reader.h"
#include "gateway/redis/storage/layout.h"

/* While a value takes several transactions, this key holds its name. */
#define IMPORT_INCOMPLETE_KEY "shardkv-redis:import:incomplete"
#define IMPORT_LIST_LIBRARIES "FUNCTION LIST WITHCODE"
#define IMPORT_FOREIGN_TYPE   "it is an array, or its type belongs to a module"

enum { IMPORT_BATCH_KEYS = 256, IMPORT_SLOTS = 16384 };

/* A standalone Redis, or a primary of a Redis Cluster. */
struct source {
    struct endpoint endpoint; /* borrows the credentials of --from */
    struct remote *remote;
    uint8_t slots[IMPORT_SLOTS / 8];
};

struct import {
    /* From the command line. */
    const struct endpoint *to;
    const char *files;
    const char *spool_directory;
    uint64_t passes_max;
    uint64_t quiet_ns;
    int timeout_ms;
    bool follows;
    bool keeps_libraries; /* of the target, if the source has no library */
    bool replaces;        /* also set once the target is known to have no data of its own */

    /* sources.c. The seed is the node that is asked for the others; at first it is --from. */
    struct endpoint seed;
    struct remote *seed_remote;
    ARRAY(struct endpoint) seeds;
    size_t seed_turn;
    uint64_t topology;
    ARRAY(struct source) sources;
    struct buf libraries; /* their sized codes */

    /* retry.c */
    uint64_t give_up_ns;
    uint64_t warned_ns;
    bool is_hopeless; /* a retry would fail too */

    bool is_cluster;
    uint64_t seed_key_count;
    uint64_t seed_identity; /* survey.c */
    bool source_uses_pttl;
    bool source_has_field_ttls; /* the commands */
    bool uses_dump;
    struct remote *source; /* of the current batch */
    struct remote *target;
    redisReply *page;         /* of the scan in progress */
    unsigned db;              /* selected on all connections */
    bool source_lacks_db;     /* it is configured with fewer databases */
    struct hash_table losses; /* hashes of the losses that have been reported */
    uint64_t loss_count;      /* keys and other things that cannot be copied completely */
};

struct key_batch {
    struct bytes keys[IMPORT_BATCH_KEYS];
    size_t count;
};

/* sources.c */
/* Uses and takes `seed_remote` if it is open. Waits while slots migrate. */
void import__open_sources(struct import *import);
void import__close_sources(struct import *import);
size_t import__source_of(const struct import *import, struct bytes key);
/* A node of a Redis Cluster also stores and replicates the keys that it is receiving or has given away
 * in an atomic slot migration. Only the owner's version of a key counts. */
bool import__owns_key(const struct import *import, const struct source *source, struct bytes key);
bool source_owns_slot(const struct source *source, size_t slot);
/* Fails if a slot has begun to move since import__open_sources. */
void import__check_topology(const struct import *import, const struct source *source);

/* survey.c */
/* `name` has the form "\nfield:". Empty or 0 if INFO has no such field. */
struct bytes info_field(const char *info, const char *name);
uint64_t info_number(const char *info, const char *name);
struct keyspace_line {
    bool is_exact; /* a gateway may estimate or omit a count */
    bool has_field_ttls;
    uint64_t count;
    uint64_t persistent_count; /* of the keys without a TTL */
};
struct keyspace_line info_keyspace(const char *info, unsigned db);
void import__check_replication(const struct remote *source, const char *info);
void import__check_target(const struct import *import);
/* Exits unless the seed can be imported into the target. */
void import__survey(struct import *import);
/* For a scan, before it overwrites or deletes keys: fails if the source may have been emptied. */
void import__check_identity(const struct import *import);
/* For a scan: the checks whose result can change meanwhile. Reports what is left out. */
void import__recheck_source(struct import *import);
void import__select(struct import *import, unsigned db);

/* compare.c */
/* Sets each key's `differences` to a static description, or to NULL if copying it would not help.
 * Returns the number of keys that exist and are equal. Of a value above about `size_max`, it compares
 * only the type, the TTL and the length. */
size_t import__compare(struct import *import, const struct key_batch *batch, size_t size_max,
                       const char *differences[IMPORT_BATCH_KEYS]);
/* Initializes a reader for each key, and reads its header. */
void import__read_headers(const struct import *import, struct remote *remote,
                          const struct key_batch *batch, struct value_reader *readers);

/* copy.c */
/* Replaces the keys in the target, and deletes those that the source does not have. */
void import__copy(struct import *import, const struct key_batch *batch);
/* Deletes the key that an interrupted import left incomplete, if there is one. */
void import__discard_incomplete(struct import *import);

/* Stops any replicating import, and voids its checkpoint. */
void import__cancel_replication(struct import *import);
struct copier;
/* Sends a command to the target, unless `copier` is NULL. */
void import__copy_detail(struct copier *copier, struct bytes key, const char *format, ...);

/* details.c. After a value has been read, these extend its digest. `copier` may be NULL. */
void import__read_field_ttls(struct value_reader *values, size_t count, struct copier *copier);
void import__read_groups(struct value_reader *stream, struct copier *copier);

/* libraries.c */
struct library_differences {
    size_t surplus_count;
    size_t missing_count;
};
void import__read_libraries(struct import *import);
void import__add_library(struct import *import, struct bytes code);
/* Appends a batch that turns the target's `list` into `libraries`. */
struct library_differences import__compare_libraries(const struct import *import,
                                                     const redisReply *list, struct buf *commands);
struct library_differences import__check_libraries(struct import *import, bool copies);
void import__report_library_loss(struct import *import, const char *reason);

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
/* False: it is left out, and has been reported. */
bool import__admit_key(struct import *import, struct bytes key);
bool import__admit_database(struct import *import, uint64_t db);
bool import__summarize_losses(const struct import *import); /* true: there are none */
void import__free_losses(struct import *import);

/* passes.c */
/* Exits unless the target has only data that equals the source's. Names some of the rest. */
void import__require_subset(struct import *import);
/* Returns whether the target equals the source at the end. */
bool import__run_passes(struct import *import);
/* Only compares, and names some differences. `keys` has a table of struct bytes for each database, or
 * is NULL for all keys. */
bool import__verify(struct import *import, const struct hash_table *keys, uint64_t *equal_count);

/* A comparison in steps, between which the connections may be used or replaced. */
struct comparison {
    size_t size_max; /* as for import__compare */
    void (*on_difference)(void *context, struct bytes key, const char *text); /* in import->db */
    void *context;
};
struct scan_position {
    unsigned db; /* LAYOUT_DATABASES: the scan has ended */
    size_t side; /* 0: the target; otherwise a source */
    unsigned long long cursor;
};
/* Returns the number of the sources' keys in the page. */
uint64_t import__compare_page(struct import *import, struct comparison comparison,
                              struct scan_position *position);
void import__compare_keys(struct import *import, struct comparison comparison, unsigned db,
                          const struct key_batch *batch);

/* retry.c */
void import__listen_for_cut_over(void);
bool import__wants_cut_over(void);
/* Prints the error and waits for a moment, or passes it on with remote_throw. */
void import__await_retry(struct import *import, const char *error);

/* replica/ */
/* Closes the sources. False: it has failed with `error`. */
bool import__replicate(struct import *import, bool *is_complete, char error[REMOTE_ERROR_BYTES]);
bool import__load_files(struct import *import); /* returns whether everything was copied */

#endif
