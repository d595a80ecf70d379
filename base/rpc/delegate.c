/* See delegate.h. */
#include "base/rpc/delegate.h"

#include "base/rpc/rpc_internal.h"
#include <string.h>

grpc_metadata rpc__token_metadata(const char *token)
{
    struct buf value = {0};
    buf_append_bytes(&value, bytes_of_string("Bearer "));
    buf_append_bytes(&value, bytes_of_string(token));
    const grpc_metadata metadata = {
        .key = grpc_slice_from_static_string("authorization"),
        .value = grpc_slice_from_copied_buffer((const char *)value.data, value.size)};
    explicit_bzero(value.data, value.size);
    buf_deinit(&value);
    return metadata;
}

static struct rpc *create(struct rpc *base)
{
    ASSERT(base->base == NULL);
    struct rpc *rpc = mem_calloc(1, sizeof(*rpc));
    rpc->base = base;
    rpc->timers = base->timers;
    pthread_mutex_init(&rpc->lock, NULL);
    pthread_cond_init(&rpc->idle, NULL);
    return rpc;
}

struct rpc *rpc_delegate_create_foreign(struct rpc *base, const char *key, struct bytes value)
{
    grpc_slice slice = grpc_slice_from_copied_buffer((const char *)value.data, value.size);
    if (!grpc_header_nonbin_value_is_legal(slice)) {
        grpc_slice_unref(slice);
        return NULL;
    }
    struct rpc *rpc = create(base);
    rpc->is_foreign = true;
    rpc->credentials[rpc->credential_count++] =
        (grpc_metadata){.key = grpc_slice_from_static_string(key), .value = slice};
    return rpc;
}

struct rpc *rpc_delegate_create(struct rpc *base, const char *token, struct bytes forwarded)
{
    ASSERT(token[0] != '\0'); /* without a token, the calls would have the server's permissions */
    struct rpc *rpc = create(base);
    rpc->credentials[rpc->credential_count++] = rpc__token_metadata(token);
    rpc->credentials[rpc->credential_count++] = (grpc_metadata){
        .key = grpc_slice_from_static_string(RPC__FORWARDED_KEY),
        .value = grpc_slice_from_copied_buffer((const char *)forwarded.data, forwarded.size)};
    return rpc;
}
