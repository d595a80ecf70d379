/* The cluster as one user sees it: a libshardkv client that fibers can wait for. Connections with the
 * same credentials share a store. */
#ifndef REDIS_STORAGE_STORE_H
#define REDIS_STORAGE_STORE_H

#include "base/bytes.h"
#include "client/router/read_span.h"
#include "client/shardkv.h"
#include "proto/request/request_id.h"

/* The event loop leaves the copying of a larger write to a pool thread. */
enum { STORE_QUICK_WRITE_BYTES = 1024 * 1024 };

/* Of stores for logged-in users. Each has its own threads and connections to the cluster. */
enum { LOGINS_MAX = 256 };

struct store;

/* How long an operation waits for a key that a transaction has locked. After a short wait, it fails
 * with SKV_NOT_DONE and SKV_BUSY. A write that may have executed always waits until its timeout. */
enum lock_wait { LOCK_WAIT_FULL, LOCK_WAIT_SHORT };
enum { LOCK_WAIT_SHORT_MS = 250 };

/* Takes `client`, and gives one reference. `timeout_ms` limits each wait for the cluster. */
struct store *store_create(struct skv_client *client, uint32_t timeout_ms);
struct store *store_ref(struct store *store);
/* The last one closes the client in the background. NULL is fine. */
void store_unref(struct store *store);
struct skv_client *store_client(const struct store *store);
/* The user's account (base/limits/budget.h). Each token has its own. */
uint64_t store_account(const struct store *store);
/* Unlike the account, it is never reused. 0 for NULL. */
uint64_t store_serial(const struct store *store);
uint32_t store_timeout_ms(const struct store *store);
/* The dispatcher's state for this user. It starts as NULL, and the store frees it. */
struct held_turns **store_held_turns(struct store *store);
struct count_polls **store_count_polls(struct store *store); /* the same for key_counts.c */
uint64_t store_write_count(const struct store *store);       /* of the writes that have ended */

/* Suspends. As skv_run_many, for any count; a command's timeout of 0 means the store's. Free each
 * result with skv_result_free. */
int store_run(struct store *store, const struct skv_command *commands, size_t count,
              struct skv_result *results);
/* The same with options. `spans` reports when each get's result was current, and may be NULL. */
int store_run_with(struct store *store, const struct skv_command *commands, size_t count,
                   struct skv_result *results, struct read_span *spans, enum lock_wait wait);

/* Suspends, and changes nothing. Returns SKV_OK, SKV_DENIED, or why the cluster has not answered. */
int store_check_permission(struct store *store, struct bytes row_key, bool writes);

struct txn_step;
/* Suspends. Runs a large transaction without copying it (client/batching.h). */
struct skv_result store_run_large(struct store *store, const struct txn_step *steps, uint32_t count,
                                  uint32_t timeout_ms, enum lock_wait wait);

/* Suspends. Runs a write, which needs a timeout, at most once for each `id`. A repetition returns
 * the first result. */
struct skv_result store_run_once(struct store *store, struct skv_command command,
                                 struct request_id id, enum lock_wait wait);
/* The same for a write that may overdraw a full quota or disk (shortage.h). `id` may be zero. */
struct skv_result store_run_removal(struct store *store, struct skv_command command,
                                    struct request_id id, enum lock_wait wait);
/* Suspends. Returns the result of an earlier store_run_once, and never executes the write. If it had
 * none, it now fails with SKV_VERSION_MISMATCH. After any other failure, its outcome is still unknown. */
struct skv_result store_settle(struct store *store, struct skv_command command,
                               struct request_id id);

/* How many commands may share a transaction. A rate limit counts cluster operations, and never admits
 * a transaction with too many shards. So the number starts low, grows with each operation, and is 1
 * while the user is being throttled. */
size_t store_combine_limit(const struct store *store);
/* Whether the user has recently been throttled, or has lacked space or memory for a commit. */
bool store_was_limited(const struct store *store);
void store_note_limit(struct store *store);

/* In results, it replaces SKV_DENIED if the reason is a storage quota. */
enum { STORE_QUOTA_FULL = 1000 };
/* A transaction or a get did not fit into the memory budget. A get's `version` is then its size. */
enum { STORE_NO_MEMORY = 1100 };
/* A transaction has stopped waiting for a lock (tx_mark_shared). */
enum { STORE_KEY_LOCKED = 1200 };
static inline bool store_is_full(int code)
{
    return code == STORE_QUOTA_FULL || code == SKV_NO_SPACE;
}
/* Whether the code means that the cluster did not answer in time. */
bool store_is_outage(int code);

enum { STORE_ERROR_BYTES = 512 };
/* The Redis error for an operation that was not done, such as "NOPERM user 'ann' has no ...". */
void store_error_text(const struct store *store, int code, char text[STORE_ERROR_BYTES]);

#endif
