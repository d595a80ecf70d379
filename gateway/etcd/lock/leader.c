/* The calls that report an election's leader: Leader and Observe. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/lock/waiter.h"
#include "gateway/etcd/wire/key_value.h"

struct observer {
    struct waiter waiter;
    uint64_t sent_position; /* these identify the last put that was sent */
    int64_t sent_revision;
};

/* Suspends. Sends nothing if there is no leader, or the client already knows it. */
static enum etcd_error send_leader(struct observer *observer, int64_t revision)
{
    struct waiter *waiter = &observer->waiter;
    const struct etcd_record *leader = &waiter->found;
    if (!waiter_find(waiter, revision, 0)) {
        return ETCD_COMPACTED;
    }
    if (leader->revision == 0 || (leader->revision == observer->sent_revision &&
                                  leader->position == observer->sent_position)) {
        return ETCD_OK;
    }
    struct etcd_value value = {.position = leader->position, .size = leader->value_size};
    enum etcd_error error = etcd_values_load(waiter->keyspace, &value, 1);
    if (error == ETCD_OK) {
        struct etcd_response_header header = etcd_keyspace_header(waiter->keyspace, revision);
        struct etcd_key_value kv = etcd_key_value_of(leader, blob_view(value.blob));
        etcd_call_send(waiter->call, &(struct etcd_leader_response){.header = &header, .kv = &kv});
        observer->sent_revision = leader->revision;
        observer->sent_position = leader->position;
    }
    blob_unref(value.blob);
    return error;
}

static void step_leader(struct waiter *waiter)
{
    enum etcd_error error = waiter_sync(waiter);
    if (error == ETCD_OK) {
        error =
            send_leader((struct observer *)waiter, etcd_keyspace_head(waiter->keyspace)->revision);
    }
    if (error == ETCD_OK && waiter->found.revision == 0) {
        waiter_end(waiter, lock_failure("election: no leader"));
    } else if (error != ETCD_COMPACTED) {
        waiter_end(waiter, etcd_status_of(error));
    }
}

/* It reads the revision of each change, so that it reports every proclamation. */
static void step_observe(struct waiter *waiter)
{
    int64_t revision = waiter->changed_revision;
    enum etcd_error error = ETCD_OK;
    if (revision == 0 || waiter->subscriber.epoch != etcd_keyspace_head(waiter->keyspace)->epoch) {
        error = waiter_sync(waiter);
        revision = etcd_keyspace_head(waiter->keyspace)->revision;
    }
    if (error == ETCD_OK) {
        error = send_leader((struct observer *)waiter, revision);
    }
    if (error == ETCD_OK) {
        const struct etcd_keys leader = {.key = waiter->found.key};
        waiter_await(waiter, leader.key.size > 0 ? leader : waiter->candidates, revision);
    } else if (error == ETCD_COMPACTED || etcd_error_is_transient(error)) {
        fiber_sleep_ms(RETRY_DELAY_MS);
        if (error != ETCD_COMPACTED && revision == waiter->changed_revision) {
            waiter_await(waiter, waiter->candidates, revision - 1);
        }
    } else {
        waiter_end(waiter, etcd_status_of(error));
    }
}

void etcd_election_handle_leader(struct etcd_call *call, const void *request)
{
    const struct etcd_leader_request *leader = request;
    waiter_start(call, leader->name, sizeof(struct observer), step_leader);
}

void etcd_election_handle_observe(struct etcd_call *call, const void *request)
{
    const struct etcd_leader_request *leader = request;
    waiter_start(call, leader->name, sizeof(struct observer), step_observe);
}
