/* The calls of the Lock and Election services that write. A candidate is the key "NAME/LEASE", with
 * the lease in hexadecimal, as in the recipes of etcd's clients.
 *
 * A failed Lock or Campaign deletes its key, unless a later call has rewritten it. If the
 * outcome of its put is unknown, the cleanup always commits, so the put cannot land afterward. A
 * random tag in the record distinguishes the put from a retry. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/lease/lease.h"
#include "gateway/etcd/lock/waiter.h"

#include <inttypes.h>
#include <stdio.h>

enum { DEFAULT_TTL_S = 60 };
#define LEASE_TEXT_BYTES sizeof("-8000000000000000")

struct candidate {
    struct waiter waiter;
    struct bytes name, key, value;
    uint8_t *key_storage;
    int64_t requested_lease, lease;
    int64_t create_revision;
    int64_t revision; /* after this call's write */
    int64_t tag;      /* of that write, while its outcome is unknown */
    bool is_election;
    bool has_waited; /* since that write */
};

static enum etcd_error run_write(struct candidate *candidate,
                                 enum etcd_error (*evaluate)(void *, struct etcd_batch *))
{
    return etcd_write_run(candidate->waiter.keyspace,
                          &(struct etcd_write){.evaluate = evaluate,
                                               .context = candidate,
                                               .account = candidate->waiter.charge.account});
}

/* Zeroed if the key is absent. */
static struct etcd_record record_at(const struct candidate *candidate, int64_t revision)
{
    struct etcd_record record;
    bool exists = etcd_index_get(etcd_keyspace_index(candidate->waiter.keyspace), candidate->key,
                                 revision, &record);
    return exists ? record : (struct etcd_record){0};
}

/* A request without a lease gets a new one. False: the lease does not exist. */
static bool choose_lease(struct candidate *candidate, struct etcd_batch *batch)
{
    candidate->lease = candidate->requested_lease;
    if (candidate->lease == 0) {
        candidate->lease = etcd_lease_unused_id(candidate->waiter.keyspace);
        etcd_batch_grant(batch, candidate->lease, DEFAULT_TTL_S);
    }
    return etcd_lease_exists(candidate->waiter.keyspace, candidate->lease);
}

/* NULL: it has refused the call. */
static struct candidate *start(struct etcd_call *call, struct bytes name, waiter_step_fn step)
{
    if (!etcd_call_may_write(call)) {
        etcd_call_end(call, ETCD_PERMISSION_DENIED);
        return NULL;
    }
    return waiter_start(call, name, sizeof(struct candidate), step);
}

/* ---- Lock and Campaign ---- */

static void make_key(struct candidate *candidate)
{
    struct bytes prefix = candidate->waiter.candidates.key;
    if (candidate->key_storage == NULL) {
        candidate->key_storage =
            message_arena_alloc(&candidate->waiter.arena, prefix.size + LEASE_TEXT_BYTES);
        memcpy(candidate->key_storage, prefix.data, prefix.size);
    }
    bool is_negative = candidate->lease < 0;
    uint64_t lease = (uint64_t)candidate->lease;
    int size = snprintf((char *)candidate->key_storage + prefix.size, LEASE_TEXT_BYTES,
                        "%s%" PRIx64, is_negative ? "-" : "", is_negative ? -lease : lease);
    candidate->key = bytes_of(candidate->key_storage, prefix.size + (size_t)size);
}

/* It also rewrites an existing key. Otherwise the cleanup of the client's previous, canceled call could
 * delete the key after this call has acquired the lock. */
static enum etcd_error evaluate_entry(void *context, struct etcd_batch *batch)
{
    struct candidate *candidate = context;
    if (etcd_call_is_canceled(candidate->waiter.call)) {
        return ETCD_STOPPED;
    }
    if (!choose_lease(candidate, batch)) {
        return ETCD_LEASE_NOT_FOUND;
    }
    make_key(candidate);
    candidate->has_waited = false;
    candidate->tag =
        etcd_batch_put_tagged(batch, candidate->key, candidate->value, candidate->lease);
    candidate->revision = etcd_batch_revision(batch);
    candidate->create_revision = record_at(candidate, candidate->revision).create_revision;
    return ETCD_OK;
}

/* Suspends. Whether an earlier call with this key may have acquired the lock. */
static bool may_be_held(struct candidate *candidate)
{
    struct waiter *waiter = &candidate->waiter;
    return !candidate->has_waited && candidate->create_revision != candidate->revision &&
           (!waiter_find(waiter, candidate->revision, candidate->create_revision) ||
            waiter->found.revision == 0);
}

/* A put with an unknown outcome may still land, unless this commit comes first. If it was lost, the
 * client's retry may have got the same revision, so only the tag tells them apart. */
static enum etcd_error evaluate_withdrawal(void *context, struct etcd_batch *batch)
{
    struct candidate *candidate = context;
    if (candidate->tag != 0) {
        etcd_batch_fence(batch);
    }
    const struct etcd_record put = record_at(candidate, etcd_batch_revision(batch));
    if (put.revision != candidate->revision) {
        return ETCD_OK;
    }
    int64_t tag = 0;
    enum etcd_error error =
        candidate->tag != 0 ? etcd_batch_read_tag(batch, put.position, &tag) : ETCD_OK;
    if (error == ETCD_OK && tag == candidate->tag && !may_be_held(candidate)) {
        etcd_batch_delete(batch, candidate->key);
    }
    return error;
}

static bool must_retry_withdrawal(enum etcd_error error)
{
    return etcd_error_is_transient(error) || error == ETCD_COMPACTED || error == ETCD_NO_SPACE;
}

/* A client that still waits gets its error first. A canceled call stays open for one attempt, so that a
 * shutdown waits for it. */
static void withdraw(struct candidate *candidate, enum etcd_error error)
{
    struct waiter *waiter = &candidate->waiter;
    bool is_due = !etcd_call_is_canceled(waiter->call) ||
                  must_retry_withdrawal(run_write(candidate, evaluate_withdrawal));
    waiter_end(waiter, lock_status_of(error));
    while (is_due && must_retry_withdrawal(run_write(candidate, evaluate_withdrawal))) {
        fiber_sleep_ms(RETRY_DELAY_MS);
    }
}

static void report_acquired(struct candidate *candidate, int64_t revision)
{
    struct waiter *waiter = &candidate->waiter;
    struct etcd_response_header header = etcd_keyspace_header(waiter->keyspace, revision);
    if (candidate->is_election) {
        struct etcd_leader_key leader = {.name = candidate->name,
                                         .key = candidate->key,
                                         .rev = candidate->create_revision,
                                         .lease = candidate->lease};
        etcd_call_send(waiter->call,
                       &(struct etcd_campaign_response){.header = &header, .leader = &leader});
    } else {
        etcd_call_send(waiter->call,
                       &(struct etcd_lock_response){.header = &header, .key = candidate->key});
    }
    waiter_end(waiter, etcd_status_of(ETCD_OK));
}

/* Each candidate waits for its predecessor, so a release wakes one. */
static void try_to_acquire(struct candidate *candidate)
{
    struct waiter *waiter = &candidate->waiter;
    int64_t revision = etcd_keyspace_head(waiter->keyspace)->revision;
    if (!waiter_find(waiter, revision, candidate->create_revision)) {
        return;
    }
    if (record_at(candidate, revision).create_revision != candidate->create_revision) {
        waiter_end(waiter, lock_failure(candidate->is_election ? "election: not leader"
                                                               : "mutex: session is expired"));
    } else if (waiter->found.revision != 0) {
        candidate->has_waited = true;
        waiter_await(waiter, (struct etcd_keys){.key = waiter->found.key}, revision);
    } else if (etcd_call_is_canceled(waiter->call)) {
        return;
    } else if (record_at(candidate, revision).revision != candidate->revision) {
        candidate->revision = 0; /* rewrite it, or the call that wrote last could withdraw it */
    } else {
        report_acquired(candidate, revision);
    }
}

static void step_acquire(struct waiter *waiter)
{
    struct candidate *candidate = (struct candidate *)waiter;
    bool is_first = candidate->revision == 0;
    enum etcd_error error = is_first ? run_write(candidate, evaluate_entry) : waiter_sync(waiter);
    if (error == ETCD_OK) {
        candidate->tag = 0;
        try_to_acquire(candidate);
    } else if (is_first && (error != ETCD_TIMEOUT || candidate->revision == 0)) {
        waiter_end(waiter, lock_status_of(error));
    } else if (!is_first && etcd_error_is_transient(error)) {
        fiber_sleep_ms(RETRY_DELAY_MS);
    } else {
        withdraw(candidate, error);
    }
}

static void handle_lock(struct etcd_call *call, const void *request)
{
    const struct etcd_lock_request *lock = request;
    struct candidate *candidate = start(call, lock->name, step_acquire);
    if (candidate != NULL) {
        candidate->requested_lease = lock->lease;
    }
}

static void handle_campaign(struct etcd_call *call, const void *request)
{
    const struct etcd_campaign_request *campaign = request;
    struct candidate *candidate = start(call, campaign->name, step_acquire);
    if (candidate != NULL) {
        candidate->is_election = true;
        candidate->name = campaign->name;
        candidate->value = campaign->value;
        candidate->requested_lease = campaign->lease;
    }
}

/* ---- Unlock, Resign and Proclaim ---- */

static enum etcd_error evaluate_release(void *context, struct etcd_batch *batch)
{
    struct candidate *candidate = context;
    int64_t created = record_at(candidate, etcd_batch_revision(batch)).create_revision;
    if (created != 0 && (!candidate->is_election || created == candidate->create_revision)) {
        etcd_batch_delete(batch, candidate->key);
    }
    candidate->revision = etcd_batch_revision(batch);
    return ETCD_OK;
}

static enum etcd_error evaluate_proclamation(void *context, struct etcd_batch *batch)
{
    struct candidate *candidate = context;
    if (record_at(candidate, etcd_batch_revision(batch)).create_revision !=
        candidate->create_revision) {
        return ETCD_KEY_NOT_FOUND;
    }
    if (!choose_lease(candidate, batch)) {
        return ETCD_LEASE_NOT_FOUND;
    }
    etcd_batch_put(batch, candidate->key, candidate->value, candidate->lease);
    candidate->revision = etcd_batch_revision(batch);
    return ETCD_OK;
}

static void update(struct waiter *waiter, enum etcd_error (*evaluate)(void *, struct etcd_batch *))
{
    struct candidate *candidate = (struct candidate *)waiter;
    enum etcd_error error =
        candidate->key.size == 0 ? ETCD_EMPTY_KEY : run_write(candidate, evaluate);
    if (error == ETCD_OK) {
        /* The three responses have the same single field. */
        struct etcd_response_header header =
            etcd_keyspace_header(waiter->keyspace, candidate->revision);
        etcd_call_send(waiter->call, &(struct etcd_unlock_response){.header = &header});
    }
    waiter_end(waiter, error == ETCD_KEY_NOT_FOUND ? lock_failure("election: not leader")
                                                   : lock_status_of(error));
}

static void step_release(struct waiter *waiter)
{
    update(waiter, evaluate_release);
}

static void step_proclaim(struct waiter *waiter)
{
    update(waiter, evaluate_proclamation);
}

static void handle_unlock(struct etcd_call *call, const void *request)
{
    struct candidate *candidate = start(call, BYTES_EMPTY, step_release);
    if (candidate != NULL) {
        candidate->key = ((const struct etcd_unlock_request *)request)->key;
    }
}

static void start_as_leader(struct etcd_call *call, const struct etcd_leader_key *leader,
                            struct bytes value, waiter_step_fn step)
{
    if (leader == NULL) {
        etcd_call_end_status(call, lock_failure("\"leader\" field must be provided"));
        return;
    }
    struct candidate *candidate = start(call, BYTES_EMPTY, step);
    if (candidate != NULL) {
        candidate->is_election = true;
        candidate->key = leader->key;
        candidate->value = value;
        candidate->create_revision = leader->rev;
        candidate->requested_lease = leader->lease;
    }
}

static void handle_resign(struct etcd_call *call, const void *request)
{
    const struct etcd_resign_request *resign = request;
    start_as_leader(call, resign->leader, BYTES_EMPTY, step_release);
}

static void handle_proclaim(struct etcd_call *call, const void *request)
{
    const struct etcd_proclaim_request *proclaim = request;
    start_as_leader(call, proclaim->leader, proclaim->value, step_proclaim);
}

const struct etcd_method etcd_lock_methods[] = {
    {"/v3lockpb.Lock/Lock", "lock/lock", &etcd_lock_request_type, &etcd_lock_response_type, false,
     false, handle_lock},
    {"/v3lockpb.Lock/Unlock", "lock/unlock", &etcd_unlock_request_type, &etcd_unlock_response_type,
     false, false, handle_unlock},
    {"/v3electionpb.Election/Campaign", "election/campaign", &etcd_campaign_request_type,
     &etcd_campaign_response_type, false, false, handle_campaign},
    {"/v3electionpb.Election/Proclaim", "election/proclaim", &etcd_proclaim_request_type,
     &etcd_proclaim_response_type, false, false, handle_proclaim},
    {"/v3electionpb.Election/Resign", "election/resign", &etcd_resign_request_type,
     &etcd_resign_response_type, false, false, handle_resign},
    {"/v3electionpb.Election/Leader", "election/leader", &etcd_leader_request_type,
     &etcd_leader_response_type, false, false, etcd_election_handle_leader},
    {"/v3electionpb.Election/Observe", "election/observe", &etcd_leader_request_type,
     &etcd_leader_response_type, false, true, etcd_election_handle_observe},
    {0},
};
