/* The unary calls of the Lease service. */
#include "gateway/etcd/lease/lease.h"

#include "base/rng.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/lease/list.h"
#include "gateway/etcd/lease/row.h"

/* etcd's limits with its default election timeout. */
#define TTL_S_MIN INT64_C(2)
#define TTL_S_MAX INT64_C(9000000000)

enum { STEP_BYTES = 256 * 1024, LIST_ATTEMPTS_MAX = 8 };

bool etcd_lease_exists(const struct etcd_keyspace *keyspace, int64_t id)
{
    struct etcd_record grant;
    return etcd_index_lease(etcd_keyspace_index(keyspace), ETCD_TENTATIVE, id, &grant);
}

int64_t etcd_lease_unused_id(const struct etcd_keyspace *keyspace)
{
    int64_t id;
    do {
        /* etcdctl pads an ID to 16 digits, but lock keys do not. With this bit, they agree. */
        id = (int64_t)(rng_seed_from_system() >> 1 | UINT64_C(1) << 62);
    } while (etcd_lease_exists(keyspace, id));
    return id;
}

/* ---- grant and revoke ---- */

struct update {
    struct etcd_call *call;
    int64_t id;
    int64_t ttl_s; /* 0: revoke */
    int64_t revision;
    bool chooses_id;
};

static enum etcd_error evaluate_update(void *context, struct etcd_batch *batch)
{
    struct update *update = context;
    const struct etcd_keyspace *keyspace = etcd_call_keyspace(update->call);
    if (update->chooses_id) {
        update->id = etcd_lease_unused_id(keyspace);
    }
    bool is_grant = update->ttl_s > 0;
    if (etcd_lease_exists(keyspace, update->id) == is_grant) {
        return is_grant ? ETCD_LEASE_EXISTS : ETCD_LEASE_NOT_FOUND;
    }
    if (is_grant) {
        etcd_batch_grant(batch, update->id, update->ttl_s);
    } else {
        etcd_batch_revoke(batch, update->id, false);
    }
    update->revision = etcd_batch_revision(batch);
    return ETCD_OK;
}

static void on_updated(void *context, enum etcd_error error)
{
    struct update *update = context;
    struct etcd_response_header header =
        etcd_keyspace_header(etcd_call_keyspace(update->call), update->revision);
    if (error == ETCD_OK && update->ttl_s > 0) {
        etcd_call_send(update->call, &(struct etcd_lease_grant_response){.header = &header,
                                                                         .id = update->id,
                                                                         .ttl = update->ttl_s});
    } else if (error == ETCD_OK) {
        etcd_call_send(update->call, &(struct etcd_lease_revoke_response){.header = &header});
    }
    etcd_call_end(update->call, error);
    free(update);
}

static void start_update(struct update update)
{
    struct etcd_call *call = update.call;
    if (!etcd_call_may_write(call)) {
        etcd_call_end(call, ETCD_PERMISSION_DENIED);
    } else if (update.ttl_s > TTL_S_MAX) {
        etcd_call_end(call, ETCD_LEASE_TTL_TOO_LARGE);
    } else {
        etcd_write_start(etcd_call_keyspace(call),
                         &(struct etcd_write){.evaluate = evaluate_update,
                                              .done = on_updated,
                                              .context = mem_dup(&update, sizeof(update)),
                                              .account = etcd_call_account(call)});
    }
}

static void handle_grant(struct etcd_call *call, const void *request)
{
    const struct etcd_lease_grant_request *grant = request;
    start_update((struct update){.call = call,
                                 .id = grant->id,
                                 .ttl_s = grant->ttl < TTL_S_MIN ? TTL_S_MIN : grant->ttl,
                                 .chooses_id = grant->id == 0});
}

static void handle_revoke(struct etcd_call *call, const void *request)
{
    const struct etcd_lease_revoke_request *revoke = request;
    start_update((struct update){.call = call, .id = revoke->id});
}

/* ---- time to live and list ---- */

/* The reply is encoded in steps, since concatenated messages merge. All steps read the same
 * position of the log. Leases are first collected, and then encoded in the order of expiry. */
struct query {
    struct etcd_call *call;
    const struct etcd_lease_time_to_live_request *request; /* NULL: list the leases */
    struct lease_row row;
    struct buf reply;
    struct buf next_key;
    struct lease_list leases;
    int64_t next_id;
    size_t step_end; /* for bytes_of_query */
    bool has_more;
};

static size_t bytes_of_query(const struct query *query)
{
    return query->reply.size + lease_list_bytes(&query->leases);
}

static bool list_lease(void *context, const struct etcd_record *grant)
{
    struct query *query = context;
    query->next_id = grant->lease;
    query->has_more = bytes_of_query(query) >= query->step_end;
    if (!query->has_more) {
        lease_list_add(&query->leases, grant);
    }
    return !query->has_more;
}

static bool list_key(void *context, const struct etcd_record *put)
{
    struct query *query = context;
    struct bytes key = put->key;
    query->has_more = bytes_of_query(query) >= query->step_end;
    if (query->has_more) {
        buf_clear(&query->next_key);
        buf_append_bytes(&query->next_key, key);
    } else {
        message_encode(&etcd_lease_time_to_live_response_type,
                       &(struct etcd_lease_time_to_live_response){.keys = &key, .keys_count = 1},
                       &query->reply);
    }
    return !query->has_more;
}

static void list_step(struct query *query, uint64_t position)
{
    const struct etcd_index *index = etcd_keyspace_index(query->row.keyspace);
    query->step_end = bytes_of_query(query) + STEP_BYTES;
    query->has_more = false;
    if (query->request == NULL) {
        etcd_index_leases_from(index, position, query->next_id, list_lease, query);
    } else {
        etcd_index_lease_keys_from(index, position, query->request->id, buf_view(&query->next_key),
                                   list_key, query);
    }
}

/* True: a list follows. */
static bool begin_reply(struct query *query)
{
    struct etcd_keyspace *keyspace = query->row.keyspace;
    struct etcd_response_header header =
        etcd_keyspace_header(keyspace, etcd_keyspace_head(keyspace)->revision);
    if (query->request == NULL) {
        message_encode(&etcd_lease_leases_response_type,
                       &(struct etcd_lease_leases_response){.header = &header}, &query->reply);
        return true;
    }
    struct etcd_lease_time_to_live_response reply = {
        .header = &header, .id = query->row.id, .ttl = -1};
    struct etcd_record grant;
    bool exists = etcd_index_lease(etcd_keyspace_index(keyspace), ETCD_COMMITTED, reply.id, &grant);
    if (exists) {
        /* The row's TTL is capped. As in etcd, some time has always passed. */
        int64_t excess_s = grant.ttl_s - SKV_TTL_MS_MAX / 1000;
        int64_t ttl_s = (int64_t)(query->row.ttl_ms / 1000) + (excess_s > 0 ? excess_s : 0);
        reply.ttl = ttl_s < grant.ttl_s ? ttl_s : grant.ttl_s - 1;
        reply.granted_ttl = grant.ttl_s;
    }
    message_encode(&etcd_lease_time_to_live_response_type, &reply, &query->reply);
    return exists && query->request->keys;
}

static void end_query(struct query *query, enum etcd_error error)
{
    if (error == ETCD_OK) {
        etcd_call_send_buffer(query->call, &query->reply);
    }
    etcd_call_end(query->call, error);
    buf_deinit(&query->reply);
    buf_deinit(&query->next_key);
    free(query);
}

/* Suspends. ETCD_COMPACTED: a sweep, reload or restore has removed the state that it was reading. */
static enum etcd_error encode_reply(struct query *query, struct charge *charge)
{
    const struct etcd_keyspace *keyspace = query->row.keyspace;
    const struct etcd_index *index = etcd_keyspace_index(keyspace);
    const struct etcd_head head = *etcd_keyspace_head(keyspace);
    buf_clear(&query->reply);
    buf_clear(&query->next_key);
    lease_list_deinit(&query->leases);
    query->next_id = INT64_MIN;
    enum etcd_error error = etcd_keyspace_health(keyspace);
    for (query->has_more = begin_reply(query); query->has_more && error == ETCD_OK;
         fiber_yield_if_due()) {
        if (etcd_keyspace_head(keyspace)->epoch != head.epoch ||
            etcd_keyspace_index(keyspace) != index || !etcd_index_retains(index, head.position)) {
            return ETCD_COMPACTED;
        }
        list_step(query, head.position);
        error = charge_request(charge, bytes_of_query(query)) ? ETCD_OK : ETCD_NO_MEMORY;
    }
    return error;
}

static void run_query(void *context)
{
    struct query *query = context;
    struct charge charge = {budget_client_memory(), etcd_call_account(query->call), 0};
    enum etcd_error error = ETCD_COMPACTED;
    for (int i = 0; i < LIST_ATTEMPTS_MAX && error == ETCD_COMPACTED; i++) {
        error = encode_reply(query, &charge);
    }
    if (error == ETCD_OK) {
        error = lease_list_encode(&query->leases, query->row.keyspace, &query->reply);
    }
    lease_list_deinit(&query->leases);
    charge_release(&charge);
    end_query(query, error == ETCD_COMPACTED ? ETCD_TOO_MANY_REQUESTS : error);
}

static void on_synced(void *context, enum etcd_error error)
{
    struct query *query = context;
    if (error != ETCD_OK) {
        end_query(query, error);
    } else {
        fiber_start_request(etcd_call_account(query->call), run_query, query);
    }
}

static void on_row_read(void *context)
{
    struct query *query = context;
    if (query->row.error != ETCD_OK) {
        end_query(query, query->row.error);
    } else {
        etcd_keyspace_sync(query->row.keyspace, on_synced, query);
    }
}

static struct query *query_create(struct etcd_call *call)
{
    struct query *query = mem_alloc(sizeof(*query));
    *query = (struct query){
        .call = call,
        .row = {.keyspace = etcd_call_keyspace(call), .done = on_row_read, .context = query},
    };
    return query;
}

static void handle_time_to_live(struct etcd_call *call, const void *request)
{
    struct query *query = query_create(call);
    query->request = request;
    query->row.id = query->request->id;
    lease_row_read(&query->row);
}

static void handle_leases(struct etcd_call *call, const void *request)
{
    (void)request;
    etcd_keyspace_sync(etcd_call_keyspace(call), on_synced, query_create(call));
}

const struct etcd_method etcd_lease_methods[] = {
    {"/etcdserverpb.Lease/LeaseGrant", "lease/grant", &etcd_lease_grant_request_type,
     &etcd_lease_grant_response_type, false, false, handle_grant},
    {"/etcdserverpb.Lease/LeaseRevoke", "lease/revoke", &etcd_lease_revoke_request_type,
     &etcd_lease_revoke_response_type, false, false, handle_revoke},
    {"/etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", &etcd_lease_keep_alive_request_type,
     &etcd_lease_keep_alive_response_type, true, true, etcd_lease_handle_keep_alive},
    {"/etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive",
     &etcd_lease_time_to_live_request_type, &etcd_lease_time_to_live_response_type, false, false,
     handle_time_to_live},
    {"/etcdserverpb.Lease/LeaseLeases", "lease/leases", &etcd_lease_leases_request_type,
     &etcd_lease_leases_response_type, false, false, handle_leases},
    {0},
};
