/* A gateway's view of one keyspace: it loads the log, follows it, and reads values. */
#ifndef GATEWAY_ETCD_LOG_KEYSPACE_H
#define GATEWAY_ETCD_LOG_KEYSPACE_H

#include "client/shardkv.h"
#include "gateway/etcd/index/index.h"
#include "gateway/etcd/wire/errors.h"
#include "gateway/etcd/wire/messages.h"

struct etcd_keyspace;

/* The client has the gateway's own credentials. */
void etcd_keyspaces_init(struct skv_client *client, uint32_t timeout_ms);
/* `opened` runs once for each keyspace, after its first load. It must not suspend. */
void etcd_keyspaces_on_open(void (*opened)(struct etcd_keyspace *keyspace));
/* Lets this process use keyspaces that are being imported. */
void etcd_keyspaces_allow_importing(void);
/* Suspends until it is loaded. It creates only the default keyspace. Gives a reference. */
enum etcd_error etcd_keyspace_open(struct bytes name, struct etcd_keyspace **out);
/* A reference keeps a keyspace loaded. The pointer itself stays valid until the exit. */
struct etcd_keyspace *etcd_keyspace_ref(struct etcd_keyspace *keyspace);
void etcd_keyspace_unref(struct etcd_keyspace *keyspace); /* accepts NULL */
/* False: it was deleted and then unloaded despite its references. Open it again. */
bool etcd_keyspace_is_open(const struct etcd_keyspace *keyspace);
/* Sets the memory of the lease timers, which counts as part of the index. */
void etcd_keyspace_charge_timers(struct etcd_keyspace *keyspace, uint64_t bytes);
struct bytes etcd_keyspace_name(const struct etcd_keyspace *keyspace);
struct skv_client *etcd_keyspace_client(const struct etcd_keyspace *keyspace);
/* ETCD_OK, why it refuses calls, or why it has not been current for some seconds. */
enum etcd_error etcd_keyspace_health(const struct etcd_keyspace *keyspace);

/* etcd's NOSPACE alarm. Either a full quota or disk has refused the keyspace's latest put or grant, on
 * any gateway, or this gateway has no memory for more and cannot free any. */
bool etcd_keyspace_is_full(const struct etcd_keyspace *keyspace);
/* Suspends. Clears the first of these until the next refusal. */
enum etcd_error etcd_keyspace_disarm(struct etcd_keyspace *keyspace);

/* The newest committed state that is known. A reload replaces both, so ask again after suspending. */
const struct etcd_head *etcd_keyspace_head(const struct etcd_keyspace *keyspace);
const struct etcd_index *etcd_keyspace_index(const struct etcd_keyspace *keyspace);
/* The oldest revision whose state and changes are still stored. It follows a compaction after a delay. */
int64_t etcd_keyspace_retained(const struct etcd_keyspace *keyspace);
struct etcd_response_header etcd_keyspace_header(const struct etcd_keyspace *keyspace,
                                                 int64_t revision);

typedef void (*etcd_done_fn)(void *context, enum etcd_error error);
/* Calls `done` later, when the head includes every write that was committed before this call. It must
 * not suspend. Concurrent callers share one get. */
void etcd_keyspace_sync(struct etcd_keyspace *keyspace, etcd_done_fn done, void *context);
enum etcd_error etcd_keyspace_await_sync(struct etcd_keyspace *keyspace); /* suspends */

/* Suspends until the rows that earlier compactions have made garbage are deleted. */
enum etcd_error etcd_keyspace_await_sweep(struct etcd_keyspace *keyspace);

/* `changed` runs after the head has changed. It must not suspend, and may add and remove listeners. */
struct etcd_listener *etcd_keyspace_listen(struct etcd_keyspace *keyspace,
                                           void (*changed)(void *context), void *context);
void etcd_listener_remove(struct etcd_listener *listener);

/* A position is valid only in the epoch in which the index returned it. */
struct etcd_value {
    uint64_t position;
    uint32_t size;
    struct blob *blob; /* starts as NULL; the caller releases it, also after an error */
};
/* Sets the blobs that are in memory, including empty and tentative values. True: none is missing. */
bool etcd_values_find(struct etcd_keyspace *keyspace, struct etcd_value *values, size_t count);
/* Sets all blobs, and suspends if necessary. ETCD_COMPACTED: a compaction or restore has removed one. */
enum etcd_error etcd_values_load(struct etcd_keyspace *keyspace, struct etcd_value *values,
                                 size_t count);
/* A list will ask for the first `count` of these keys next. If lists have recently missed the cache, this
 * starts to load their values. It does not suspend. */
void etcd_values_read_ahead(struct etcd_keyspace *keyspace, struct etcd_keys keys, int64_t revision,
                            size_t count);

#endif
