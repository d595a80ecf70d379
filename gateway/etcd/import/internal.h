/* The parts of the import. They run in one fiber, and most functions suspend. They retry what may
 * succeed later, and exit the process on any other failure.
 *
 * Keys are written in the order of their modification revisions, which they keep. So the target lacks no
 * key whose last change is older than the target's revision, and a later pass only has to append.
 * The target is compacted to the last revision of which it is a *complete* copy. */
#ifndef GATEWAY_ETCD_IMPORT_INTERNAL_H
#define GATEWAY_ETCD_IMPORT_INTERNAL_H

#include "base/containers/array.h"
#include "base/rpc/rpc.h"
#include "gateway/etcd/import/quiet.h"
#include "gateway/etcd/log/keyspace.h"

#define IMPORT_PROGRAM "shardkv-etcd import"
#define IMPORT_START_OVER                                                                          \
    "re-create the keyspace with 'shardctl etcd delete' and 'shardctl etcd create'"
/* As a first key and as an end, it selects all keys. */
#define IMPORT_UNBOUNDED bytes_of("", 1)

enum { IMPORT_FETCH_KEYS = 128 }; /* etcd's default limit for a transaction */

struct import_options {
    ARRAY(char *) addresses;
    const struct rpc_tls *tls; /* NULL: plaintext */
    const char *user;
    struct buf password;
    struct skv_options cluster;
    struct skv_login login;
    const char *keyspace;
    uint32_t timeout_ms;
    uint64_t quiet_ms; /* 0: it depends on the source's writes */
    int64_t lease_ttl_s;
    bool follows;
    bool is_source_lost;
};

/* The keys of records live in the arena. Pass it to import__records_deinit. */
struct import_records {
    ARRAY(struct etcd_record) list;
    struct message_arena arena;
};

/* ---- run.c ---- */

struct import_quiet *import__quiet(void);
_Noreturn void import__run(const struct import_options *options);
_Noreturn void import__fail(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* From now on, a failure or a signal also explains how to open or discard the closed keyspace. */
void import__note_closed(bool is_closed);
/* Pauses before a retry, or gives up. *since_ms is 0 at the first failure. */
void import__retry(uint64_t *since_ms, const char *where, const char *why);
/* Prints at most one line a second. */
void import__progress(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* The start of a key, for a message. Valid until the next call. */
const char *import__show(struct bytes key);

/* ---- source.c; replies live in `arena` ---- */

/* Returns its cluster ID. */
uint64_t import__source_open(const struct import_options *options);
struct rpc_channel *import__source_channel(void); /* until the next call to the source */
int64_t import__source_revision(void);
/* It chooses the limit. NULL: the revision is compacted. */
const struct etcd_range_response *import__source_range(struct etcd_range_request request,
                                                       struct message_arena *arena);
/* Reads the keys of some first records, and returns how many; 0: the revision is compacted. An absent
 * key has only zeros. */
size_t import__source_fetch(int64_t revision, const struct etcd_record *records, size_t count,
                            struct etcd_key_value out[IMPORT_FETCH_KEYS],
                            struct message_arena *arena);
/* Adds a grant for each lease, and reports its last renewal to the quiet period. */
void import__source_leases(struct import_records *out);
/* Adds a grant for each of the records' leases that still exists. */
void import__source_find_leases(const struct import_records *records, struct import_records *out);

/* ---- target.c ---- */

/* Closes the keyspace to clients, and to any other import. */
void import__target_claim(const struct import_options *options, uint64_t source_id);
/* Both are valid until the fiber suspends. */
const struct etcd_head *import__target_head(void);
const struct etcd_index *import__target_index(void);
_Noreturn void import__target_diverged(void);
/* Fails unless the target could be a copy of a source with this change still to come. */
void import__target_expect(int64_t revision);
/* A change of version 0 is a deletion. Afterwards the target has all changes up to
 * revision `complete`, which may be 0. */
void import__target_write(const struct etcd_key_value *changes, size_t count, int64_t complete);
/* Reads values from the cluster, not from the cache. The caller frees the results. */
void import__target_read(const struct etcd_record *records, size_t count, struct skv_result *out);
/* Grants the leases, skips to `revision` and admits clients, in one commit. */
void import__target_release(const struct import_records *leases, int64_t revision);

/* ---- copy.c; false: the pass must start again ---- */

void import__records_add(struct import_records *records, struct etcd_record record);
void import__records_deinit(struct import_records *records);
/* Makes the target's keys those of the source at `revision`. */
bool import__copy(int64_t revision);
/* Compares each key and value of the target that it has not compared since import__copy. */
bool import__verify(int64_t revision);
/* Detects keys that only one side has. The source visits its whole index for this. */
bool import__verify_count(int64_t revision);
int64_t import__key_count(void);
void import__sort_by_lease(struct import_records *records);
bool import__has_lease(const struct import_records *sorted, const struct etcd_record *record);
/* Fails if a key's lease is not among these, which it sorts. */
void import__verify_leases(struct import_records *leases);
/* Removes the leases of the records in `ended`, which it sorts. */
void import__drop_leases(struct import_records *leases, struct import_records *ended);
/* Adds a grant for each lease that a key of the target has. */
void import__infer_leases(int64_t ttl_s, struct import_records *out);

/* ---- salvage.c ---- */

void import__salvage(const struct import_options *options);

/* ---- follow.c ---- */

/* The target has all changes up to `revision`. */
struct import_watch *import__watch_open(int64_t revision);
/* Copies changes until the target has at least *revision, and sets that. False: the watch has failed.
 * It reports the clients' writes to the quiet period. It adds the keys that were deleted with their
 * lease to `expired`, which may be NULL. */
bool import__watch_advance(struct import_watch *watch, int64_t *revision,
                           struct import_records *expired);
void import__watch_close(struct import_watch *watch);

#endif
