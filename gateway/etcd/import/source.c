/* Unary calls to the source. After a failure, it connects to the next member and logs in again. */
#include "base/clock.h"
#include "base/min_max.h"
#include "base/rpc/delegate.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/etcd/import/internal.h"

#include <stdatomic.h>
#include <stdio.h>

enum {
    PAGE_KEYS = 16 * 1024, /* many, because etcd counts all remaining keys for each page */
    FETCH_BYTES = 2 * 1024 * 1024,
    CALLS_MAX = 64,
};

static struct {
    const struct import_options *options;
    struct rpc *rpc, *login;
    struct rpc_channel *channel;
    size_t connection_count;
    char name[300];
    uint64_t cluster_id;
    bool is_open;
    int64_t page_keys;
    size_t fetch_keys, fetch_keys_max;
    struct fiber *fiber;
    atomic_size_t pending;
} source = {.page_keys = PAGE_KEYS, .fetch_keys = 8, .fetch_keys_max = IMPORT_FETCH_KEYS};

struct call {
    const char *path;
    const struct message_type *request_type, *response_type;
    const void *request, *response;
    struct blob *reply;
    int error;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
};

#define CALL(method, name, message)                                                                \
    ((struct call){.path = "/etcdserverpb." method,                                                \
                   .request_type = &etcd_##name##_request_type,                                    \
                   .response_type = &etcd_##name##_response_type,                                  \
                   .request = (message)})

/* Any thread. */
static void on_result(void *context, const struct rpc_result *result)
{
    struct call *call = context;
    call->error = result->error;
    call->reply = blob_copy(result->reply);
    snprintf(call->text, sizeof(call->text), "%s",
             result->text[0] != '\0' ? result->text : err_text(result->error));
    if (--source.pending == 0) {
        fiber_wake(source.fiber);
    }
}

static const void *decode(const struct call *call, struct message_arena *arena)
{
    const char *why = "it has no header";
    /* Every response starts with its header. */
    struct etcd_response_header **response = message_decode(
        call->response_type, message_arena_copy(arena, blob_view(call->reply)), arena, &why);
    if (response == NULL || *response == NULL) {
        import__fail("%s: invalid reply: %s", source.name, why);
    }
    uint64_t id = (*response)->cluster_id;
    if (source.is_open && id != source.cluster_id) {
        import__fail("%s belongs to another etcd cluster than before", source.name);
    }
    source.cluster_id = id;
    return response;
}

/* Makes the calls at the same time. Returns one that has failed, or NULL. */
static const struct call *attempt(struct call *calls, size_t count, struct message_arena *arena)
{
    uint64_t deadline_ns = clock_now_ns(clock_system()) + source.options->timeout_ms * NS_PER_MS;
    source.pending = count;
    for (struct call *call = calls; call < calls + count; call++) {
        struct buf request = {0};
        message_encode(call->request_type, call->request, &request);
        int error = rpc_call_start(source.channel, call->path, &request, deadline_ns, on_result,
                                   call, NULL);
        if (error != 0) {
            on_result(call, &(struct rpc_result){.error = error, .text = ""});
        }
        buf_deinit(&request);
    }
    fiber_suspend();
    const struct call *failed = NULL;
    for (struct call *call = calls; call < calls + count; call++) {
        call->response = call->error == 0 ? decode(call, arena) : NULL;
        failed = call->error == 0 ? failed : call;
        blob_unref(call->reply);
    }
    return failed;
}

static void disconnect(void)
{
    rpc_channel_destroy(source.channel);
    source.channel = NULL;
    if (source.login != NULL) {
        rpc_destroy(source.login);
        source.login = NULL;
    }
}

/* Returns `call` if the login has failed. */
static const struct call *connect_next(struct call *call, struct message_arena *arena)
{
    const struct import_options *options = source.options;
    const char *address =
        options->addresses.items[source.connection_count++ % options->addresses.count];
    snprintf(source.name, sizeof(source.name), "source %s", address);
    if (rpc_channel_create(source.rpc, address, &source.channel) != 0) {
        import__fail("%s: invalid address", source.name);
    }
    if (options->user == NULL) {
        return NULL;
    }
    struct etcd_authenticate_request *request = message_arena_alloc(arena, sizeof(*request));
    request->name = bytes_of_string(options->user);
    request->password = buf_view(&options->password);
    *call = CALL("Auth/Authenticate", authenticate, request);
    if (attempt(call, 1, arena) != NULL) {
        return strstr(call->text, "authentication is not enabled") != NULL ? NULL : call;
    }
    const struct etcd_authenticate_response *response = call->response;
    disconnect();
    source.login = rpc_delegate_create_foreign(source.rpc, "token", response->token);
    if (source.login == NULL || rpc_channel_create(source.login, address, &source.channel) != 0) {
        import__fail("%s: it has returned an invalid token", source.name);
    }
    return NULL;
}

static bool has_error(const struct call *call, enum etcd_error error)
{
    return strcmp(call->text, etcd_status_of(error).message) == 0;
}

static bool is_transient(const struct call *call)
{
    return call->error == ERR_UNAVAILABLE || call->error == ERR_TIMEOUT ||
           strstr(call->text, "invalid auth token") != NULL ||
           strstr(call->text, "auth store is old") != NULL;
}

/* Returns a call that the source has refused, or NULL. */
static const struct call *perform(struct call *calls, size_t count, struct message_arena *arena)
{
    static struct call login;
    for (uint64_t since_ms = 0;;) {
        const struct call *failed = source.channel == NULL ? connect_next(&login, arena) : NULL;
        failed = failed != NULL ? failed : attempt(calls, count, arena);
        /* A wrong address or certificate should not take the whole timeout. */
        bool is_hopeless =
            !source.is_open && source.connection_count >= 3 * source.options->addresses.count;
        if (failed == NULL || !is_transient(failed) || is_hopeless) {
            return failed;
        }
        disconnect();
        import__retry(&since_ms, source.name, failed->text);
    }
}

static void require_success(const struct call *failed)
{
    if (failed != NULL) {
        import__fail("%s: %s%s", source.name, failed->text,
                     strstr(failed->text, "user name is empty") != NULL ? "; use --from-user" : "");
    }
}

const struct etcd_range_response *import__source_range(struct etcd_range_request request,
                                                       struct message_arena *arena)
{
    for (;; source.page_keys /= 2) {
        request.limit = request.count_only ? 0 : source.page_keys;
        struct call call = CALL("KV/Range", range, &request);
        const struct call *failed = perform(&call, 1, arena);
        if (failed != NULL && request.revision != 0 && has_error(failed, ETCD_COMPACTED)) {
            return NULL;
        }
        if (failed == NULL || failed->error != ERR_IO || request.limit <= 1) {
            require_success(failed);
            return call.response;
        }
    }
}

static int64_t read_revision(struct bytes range_end)
{
    struct message_arena arena = {0};
    struct etcd_range_request request = {
        .key = IMPORT_UNBOUNDED, .range_end = range_end, .count_only = true};
    int64_t revision = import__source_range(request, &arena)->header->revision;
    message_arena_deinit(&arena);
    if (revision < 1 || revision > INT64_MAX / 2) {
        import__fail("%s: its revision is out of range", source.name);
    }
    return revision;
}

int64_t import__source_revision(void)
{
    return read_revision(BYTES_EMPTY);
}

uint64_t import__source_open(const struct import_options *options)
{
    struct rpc_options rpc_options = rpc_options_default();
    rpc_options.tls = options->tls;
    source.options = options;
    source.fiber = fiber_current();
    int error = rpc_create(&rpc_options, &source.rpc);
    if (error != 0) {
        import__fail("cannot start gRPC: %s", err_text(error));
    }
    read_revision(IMPORT_UNBOUNDED); /* proves the permission to read all keys */
    source.is_open = true;
    return source.cluster_id;
}

struct rpc_channel *import__source_channel(void)
{
    return source.channel;
}

/* Also chooses the number of keys for the next fetch. */
static void unpack(const struct etcd_txn_response *response, size_t count,
                   struct etcd_key_value *out)
{
    size_t bytes = 1;
    for (size_t i = 0; i < count; i++) {
        const struct etcd_range_response *range =
            i < response->responses_count ? response->responses[i].response_range : NULL;
        if (range == NULL) {
            import__fail("%s: invalid reply to a transaction", source.name);
        }
        out[i] = range->kvs_count > 0 ? range->kvs[0] : (struct etcd_key_value){0};
        bytes += out[i].key.size + out[i].value.size;
    }
    source.fetch_keys = min_of(2 * source.fetch_keys, 1 + count * FETCH_BYTES / bytes);
}

size_t import__source_fetch(int64_t revision, const struct etcd_record *records, size_t count,
                            struct etcd_key_value out[IMPORT_FETCH_KEYS],
                            struct message_arena *arena)
{
    struct etcd_range_request gets[IMPORT_FETCH_KEYS];
    struct etcd_request_op ops[IMPORT_FETCH_KEYS];
    count = min_of(count, min_of(source.fetch_keys, source.fetch_keys_max));
    for (size_t i = 0; i < count; i++) {
        gets[i] = (struct etcd_range_request){.key = records[i].key, .revision = revision};
        ops[i] = (struct etcd_request_op){.request_range = &gets[i],
                                          .request_case = ETCD_REQUEST_OP_REQUEST_RANGE};
    }
    for (;; count /= 2) {
        const struct etcd_txn_request request = {.success = ops, .success_count = count};
        struct call call = CALL("KV/Txn", txn, &request);
        const struct call *failed = perform(&call, 1, arena);
        if (failed == NULL) {
            unpack(call.response, count, out);
            return count;
        }
        if (has_error(failed, ETCD_COMPACTED)) {
            return 0;
        }
        /* Each limit of the request or the reply has its own error, so any refusal halves it. */
        require_success(count == 1 || failed != &call ? failed : NULL);
        if (has_error(failed, ETCD_TOO_MANY_OPS)) {
            source.fetch_keys_max = count / 2;
        }
    }
}

static void add_grants(const struct etcd_lease_status *leases, size_t count,
                       struct import_records *out)
{
    struct message_arena arena = {0};
    struct etcd_lease_time_to_live_request requests[CALLS_MAX];
    struct call calls[CALLS_MAX];
    for (size_t i = 0; i < count; i++) {
        requests[i] = (struct etcd_lease_time_to_live_request){.id = leases[i].id};
        calls[i] = CALL("Lease/LeaseTimeToLive", lease_time_to_live, &requests[i]);
    }
    uint64_t asked_ms = loop_monotonic_ms();
    require_success(perform(calls, count, &arena));
    for (size_t i = 0; i < count; i++) {
        const struct etcd_lease_time_to_live_response *response = calls[i].response;
        if (response->granted_ttl > 0) { /* otherwise it has just been revoked */
            ARRAY_PUSH(&out->list,
                       (struct etcd_record){.lease = leases[i].id, .ttl_s = response->granted_ttl});
            import_quiet_note_lease(
                import__quiet(),
                (struct import_lease){leases[i].id, response->granted_ttl, response->ttl},
                asked_ms);
        }
    }
    message_arena_deinit(&arena);
}

void import__source_find_leases(const struct import_records *records, struct import_records *out)
{
    struct etcd_lease_status leases[CALLS_MAX];
    size_t count = 0;
    for (size_t i = 0; i < records->list.count; i++) {
        if (count == 0 || leases[count - 1].id != records->list.items[i].lease) {
            leases[count++].id = records->list.items[i].lease;
        }
        if (count == CALLS_MAX || i + 1 == records->list.count) {
            add_grants(leases, count, out);
            count = 0;
        }
    }
}

void import__source_leases(struct import_records *out)
{
    const struct etcd_lease_leases_request request = {0};
    struct call call = CALL("Lease/LeaseLeases", lease_leases, &request);
    /* A member lists the leases that it knows, so a linearizable read from that member goes first. */
    size_t connection = 0;
    do {
        import__source_revision();
        connection = source.connection_count;
        require_success(perform(&call, 1, &out->arena));
    } while (connection != source.connection_count);
    const struct etcd_lease_leases_response *response = call.response;
    for (size_t i = 0; i < response->leases_count; i += CALLS_MAX) {
        add_grants(response->leases + i, min_of(CALLS_MAX, response->leases_count - i), out);
    }
}
