/* See access.h. One fiber asks about all known credentials, in batches. While no group answers,
 * their last verdicts remain.
 *
 * Before the gateway serves a head with a new ID, it asks about all clients again, and fails the
 * calls that were waiting. So no client of a deleted keyspace reaches a new one with the same
 * name. */
#include "gateway/etcd/access/access.h"

#include "base/codec.h"
#include "base/containers/hash_table.h"
#include "base/crc32c.h"
#include "base/limits/budget.h"
#include "client/access/etcd_access.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/common/runtime/wait_queue.h"
#include "gateway/etcd/access/identity.h"
#include "gateway/etcd/access/password.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { REFRESH_MS = 1000, RETRY_MS = 50, ATTEMPT_MS = 1000 };
enum { PERMISSION_DENIED = 7, FAILED_PRECONDITION = 9, UNAVAILABLE = 14, UNAUTHENTICATED = 16 };

struct entry {
    struct etcd_access access; /* first */
    struct buf identity;
    uint64_t due_ms;  /* 0: it needs a verdict now */
    uint64_t inquiry; /* the number of the one that gave the verdict */
    uint32_t references;
    uint32_t hash;
};

struct batch {
    struct entry *entries[ETCD_ACCESS_CLIENTS_MAX];
    size_t count;
    struct buf clients;
    struct buf verdicts;
    int error;
};

static struct etcd_access_options settings;
static struct entry anonymous;
static struct hash_table entries;
static struct wait_queue has_work;
static struct wait_queue has_verdicts;
static uint32_t asked_shard;
static uint64_t inquiry_count, finished_count;

static struct etcd_status refusal_of(enum etcd_verdict verdict)
{
    switch (verdict) {
    case ETCD_VERDICT_READ:
    case ETCD_VERDICT_READ_WRITE:
        return (struct etcd_status){0};
    case ETCD_VERDICT_AMBIGUOUS:
        return (struct etcd_status){
            PERMISSION_DENIED,
            "shardkv: the user's permissions name several keyspaces; use one user for each"};
    case ETCD_VERDICT_INVALID_CERTIFICATE:
        return (struct etcd_status){UNAUTHENTICATED,
                                    "shardkv: the client certificate is revoked or has expired"};
    case ETCD_VERDICT_INVALID_TOKEN:
        return (struct etcd_status){UNAUTHENTICATED, "shardkv: the token is wrong or has expired"};
    case ETCD_VERDICT_DENIED:
        break;
    }
    return etcd_status_of(ETCD_PERMISSION_DENIED);
}

static void apply_verdict(struct entry *entry, int error, struct reader *verdicts)
{
    struct etcd_access *access = &entry->access;
    enum etcd_verdict verdict = (enum etcd_verdict)get_u8(verdicts);
    struct bytes keyspace = get_sized(verdicts, ETCD_NAME_BYTES_MAX);
    access->refusal = refusal_of(verdicts->failed ? ETCD_VERDICT_DENIED : verdict);
    if (error == ERR_DENIED) { /* another gateway may still serve the client */
        access->refusal = (struct etcd_status){
            UNAVAILABLE, "shardkv: the cluster refuses this gateway's own credentials"};
    } else if (error == ERR_UNSUPPORTED) {
        access->refusal = (struct etcd_status){
            FAILED_PRECONDITION,
            "shardkv: the etcd API needs cluster version 0.4; run 'shardctl upgrade finish'"};
    } else if (verdict == ETCD_VERDICT_INVALID_CERTIFICATE &&
               entry->identity.data[0] == ETCD_CLIENT_HAS_TOKEN) {
        access->refusal = (struct etcd_status){
            UNAVAILABLE, "shardkv: passwords work once all servers run version 0.5 or later"};
    }
    access->may_write = access->refusal.code == 0 && verdict == ETCD_VERDICT_READ_WRITE;
    if (keyspace.size > 0) {
        memcpy(access->keyspace, keyspace.data, keyspace.size);
        access->keyspace[keyspace.size] = '\0';
    }
}

/* Adds the entries that are due from `from_ms` to `until_ms`, or frees them if they are unused. */
static void collect(struct batch *batch, uint64_t from_ms, uint64_t until_ms)
{
    for (size_t i = hash_table_count(&entries); i-- > 0 && batch->count < ETCD_ACCESS_CLIENTS_MAX &&
                                                batch->clients.size < ETCD_ACCESS_BYTES_MAX / 2;) {
        struct entry *entry = hash_table_at(&entries, i);
        if (entry->due_ms < from_ms || entry->due_ms > until_ms) {
            continue;
        }
        if (entry->references == 0) {
            hash_table_remove(&entries, entry->hash, entry);
            buf_deinit(&entry->identity);
            free(entry);
        } else {
            put_sized(&batch->clients, buf_view(&entry->identity));
            batch->entries[batch->count++] = entry;
        }
    }
}

/* Pool thread. */
static void ask_cluster(void *context)
{
    struct batch *batch = context;
    const struct msg_etcd_access_request request = {.default_keyspace =
                                                        bytes_of_string(settings.default_keyspace),
                                                    .clients = buf_view(&batch->clients)};
    batch->error = client_check_etcd_access(settings.client, request, &asked_shard, ATTEMPT_MS,
                                            &batch->verdicts);
}

static void update(struct batch *batch, uint64_t next_ms)
{
    inquiry_count++;
    fiber_offload(ask_cluster, batch);
    finished_count++;
    if (batch->error == 0 || batch->error == ERR_DENIED || batch->error == ERR_UNSUPPORTED) {
        struct reader verdicts = reader_of(buf_view(&batch->verdicts));
        for (size_t i = 0; i < batch->count; i++) {
            apply_verdict(batch->entries[i], batch->error, &verdicts);
            batch->entries[i]->due_ms = next_ms;
            batch->entries[i]->inquiry = inquiry_count;
        }
        wait_queue_wake_all(&has_verdicts);
    } else {
        fiber_sleep_ms(RETRY_MS);
    }
    buf_deinit(&batch->clients);
    buf_deinit(&batch->verdicts);
}

static void refresh(void *context)
{
    (void)context;
    /* A round covers every entry before the next begins. It takes turns with the new entries, so that
     * a flood of wrong tokens cannot delay a revocation. */
    for (uint64_t round_ms = loop_monotonic_ms();;) {
        struct batch batch = {0};
        bool is_round_first = inquiry_count % 2 == 1;
        if (!is_round_first) {
            collect(&batch, 0, 0);
        }
        size_t new_count = batch.count;
        collect(&batch, 1, round_ms);
        if (batch.count == new_count && loop_monotonic_ms() >= round_ms + REFRESH_MS) {
            round_ms = loop_monotonic_ms();
            collect(&batch, 1, round_ms);
        }
        if (is_round_first) {
            collect(&batch, 0, 0);
        }
        if (batch.count > 0) {
            update(&batch, round_ms + REFRESH_MS);
        } else {
            (void)wait_queue_wait(&has_work, round_ms + REFRESH_MS);
        }
    }
}

void etcd_access_init(const struct etcd_access_options *options)
{
    settings = *options;
    anonymous.access.account = account_of_user(BYTES_EMPTY);
    anonymous.access.may_write = options->allows_anonymous;
    snprintf(anonymous.access.keyspace, sizeof(anonymous.access.keyspace), "%s",
             options->default_keyspace);
    if (!options->allows_anonymous) {
        anonymous.access.refusal = (struct etcd_status){
            UNAUTHENTICATED,
            "shardkv: a client certificate is required, or a user's token as the password; "
            "see 'shardctl etcd create'"};
    }
    fiber_start(refresh, NULL);
}

bool etcd_access_has_passwords(void)
{
    return settings.has_passwords;
}

static bool has_identity(const void *item, const void *identity)
{
    const struct entry *entry = item;
    return bytes_equal(buf_view(&entry->identity), buf_view(identity));
}

/* Suspends. Takes `identity`. */
static struct etcd_access *acquire(struct buf identity, uint64_t account)
{
    struct entry added = {.access = {.refusal = etcd_status_of(ETCD_NO_LEADER), .account = account},
                          .identity = identity};
    added.hash = crc32c_extend(0, added.identity.data, added.identity.size);
    struct entry *entry = hash_table_find(&entries, added.hash, has_identity, &added.identity);
    if (entry == NULL) {
        entry = mem_dup(&added, sizeof(added));
        hash_table_add(&entries, entry->hash, entry);
    } else {
        buf_deinit(&added.identity);
    }
    entry->references++;
    if (entry->access.refusal.code != 0) { /* a permission may just have been granted */
        entry->due_ms = 0;
        wait_queue_wake_all(&has_work);
    }
    uint64_t deadline_ms = loop_monotonic_ms() + settings.timeout_ms;
    while (entry->due_ms == 0 && wait_queue_wait(&has_verdicts, deadline_ms)) {
    }
    return &entry->access;
}

struct etcd_access *etcd_access_acquire(X509 *certificate)
{
    if (certificate == NULL) {
        anonymous.references++;
        return &anonymous.access;
    }
    struct buf identity = {0};
    uint64_t account = etcd_identity_encode(certificate, &identity);
    return acquire(identity, account);
}

struct etcd_access *etcd_access_acquire_token(struct bytes token)
{
    struct buf identity = {0};
    put_u8(&identity, ETCD_CLIENT_HAS_TOKEN);
    buf_append_bytes(&identity, token);
    put_u8(&identity, '\0');
    return acquire(identity, account_of_user(etcd_token_user(token)));
}

bool etcd_access_refresh(void)
{
    uint64_t outdated = inquiry_count;
    for (uint64_t deadline_ms = loop_monotonic_ms() + settings.timeout_ms;;) {
        bool is_fresh = finished_count >= outdated; /* one in flight may still admit a client */
        for (size_t i = 0; i < hash_table_count(&entries); i++) {
            struct entry *entry = hash_table_at(&entries, i);
            if (entry->inquiry <= outdated && entry->access.refusal.code == 0) {
                entry->due_ms = 0;
                is_fresh = false;
            }
        }
        if (is_fresh || loop_monotonic_ms() >= deadline_ms) {
            return is_fresh;
        }
        wait_queue_wake_all(&has_work);
        (void)wait_queue_wait(&has_verdicts, loop_monotonic_ms() + RETRY_MS);
    }
}

void etcd_access_release(struct etcd_access *access)
{
    if (access != NULL) {
        ((struct entry *)access)->references--;
    }
}
