/* Who makes a call, and whether he may: see rpc_guard in rpc.h.
 *
 * What the connection proves is read from the core when it is first asked for, into memory of our
 * own, since its own is gone with the call. On the call's or stream's queue thread, as long as the
 * core's call is there. */
#include "base/limits/peer.h"
#include "base/rpc/rpc_internal.h"
#include <string.h>

enum { NAMES_MAX = 64 };

static const char BEARER[] = "Bearer ";

struct rpc__caller {
    struct rpc_caller known;
    const char *names[NAMES_MAX];
    struct buf texts; /* what `known` points into */
};

/* Offsets, since the buf may move while it grows. */
static size_t keep(struct rpc__caller *caller, const void *text, size_t size)
{
    size_t at = caller->texts.size;
    buf_append(&caller->texts, text, size);
    buf_append(&caller->texts, "", 1);
    return at;
}

static size_t keep_token(struct rpc__caller *caller, const grpc_metadata_array *metadata)
{
    size_t scheme = sizeof(BEARER) - 1;
    for (size_t i = 0; i < metadata->count; i++) {
        const grpc_metadata *element = &metadata->metadata[i];
        const uint8_t *value = GRPC_SLICE_START_PTR(element->value);
        size_t size = GRPC_SLICE_LENGTH(element->value);
        if (grpc_slice_str_cmp(element->key, "authorization") == 0) {
            /* Another scheme is a token that nobody has: it must not be taken for none. */
            bool bearer = size >= scheme && strncasecmp((const char *)value, BEARER, scheme) == 0;
            return bearer ? keep(caller, value + scheme, size - scheme) : keep(caller, " ", 1);
        }
    }
    return keep(caller, "", 0);
}

struct bytes rpc__metadata_find(const grpc_metadata_array *metadata, const char *key)
{
    for (size_t i = 0; i < metadata->count; i++) {
        const grpc_metadata *element = &metadata->metadata[i];
        if (grpc_slice_str_cmp(element->key, key) == 0) {
            return bytes_of(GRPC_SLICE_START_PTR(element->value),
                            GRPC_SLICE_LENGTH(element->value));
        }
    }
    return BYTES_EMPTY;
}

struct bytes rpc_stream_metadata(const struct rpc_stream *stream, const char *key)
{
    return rpc__metadata_find(&stream->initial, key);
}

struct rpc__caller *rpc__caller_create(grpc_call *call, const grpc_metadata_array *metadata,
                                       const char *peer)
{
    struct rpc__caller *caller = mem_calloc(1, sizeof(*caller));
    size_t names[NAMES_MAX];
    size_t peer_at = keep(caller, peer, strlen(peer));
    size_t token = keep_token(caller, metadata);
    struct bytes forwarded = rpc__metadata_find(metadata, RPC__FORWARDED_KEY);
    size_t forwarded_at = keep(caller, forwarded.data, forwarded.size);
    struct bytes vouchers = rpc__metadata_find(metadata, RPC__VOUCHERS_KEY);
    size_t vouchers_at = keep(caller, vouchers.data, vouchers.size);
    size_t common_name = keep(caller, "", 0);
    size_t certificate = common_name;
    grpc_auth_context *context = grpc_call_auth_context(call);
    if (context != NULL) {
        grpc_auth_property_iterator all = grpc_auth_context_property_iterator(context);
        const grpc_auth_property *property;
        while ((property = grpc_auth_property_iterator_next(&all)) != NULL) {
            if (memchr(property->value, '\0', property->value_length) != NULL) {
                continue; /* a name that would end early is another name */
            }
            if (strcmp(property->name, GRPC_X509_CN_PROPERTY_NAME) == 0) {
                common_name = keep(caller, property->value, property->value_length);
                caller->known.is_certified = true;
            } else if (strcmp(property->name, GRPC_X509_PEM_CERT_PROPERTY_NAME) == 0) {
                certificate = keep(caller, property->value, property->value_length);
            } else if (strcmp(property->name, GRPC_X509_SAN_PROPERTY_NAME) == 0 &&
                       caller->known.name_count < NAMES_MAX) {
                names[caller->known.name_count++] =
                    keep(caller, property->value, property->value_length);
                caller->known.is_certified = true;
            }
        }
        grpc_auth_context_release(context);
    }
    const char *texts = (const char *)caller->texts.data;
    for (size_t i = 0; i < caller->known.name_count; i++) {
        caller->names[i] = texts + names[i];
    }
    caller->known.names = caller->names;
    caller->known.peer = texts + peer_at;
    caller->known.token = texts + token;
    caller->known.common_name = texts + common_name;
    caller->known.certificate = texts + certificate;
    caller->known.forwarded = bytes_of(texts + forwarded_at, forwarded.size);
    caller->known.vouchers = bytes_of(texts + vouchers_at, vouchers.size);
    return caller;
}

void rpc__caller_destroy(struct rpc__caller *caller)
{
    if (caller != NULL) {
        explicit_bzero(caller->texts.data, caller->texts.size);
        buf_deinit(&caller->texts);
        free(caller);
    }
}

const struct rpc_caller *rpc__caller_known(const struct rpc__caller *caller)
{
    return &caller->known;
}

uint64_t rpc__metadata_bytes(const grpc_metadata_array *metadata)
{
    uint64_t bytes = metadata->count * sizeof(grpc_metadata);
    for (size_t i = 0; i < metadata->count; i++) {
        const grpc_metadata *element = &metadata->metadata[i];
        bytes += GRPC_SLICE_LENGTH(element->key) + GRPC_SLICE_LENGTH(element->value);
    }
    return bytes;
}

uint64_t rpc__call_bytes(const grpc_metadata_array *metadata, const struct rpc__caller *caller)
{
    return RPC_CALL_BYTES + rpc__metadata_bytes(metadata) +
           (caller != NULL ? caller->texts.size : 0);
}

uint64_t rpc__account(const struct rpc_server *server, const char *method, const char *peer,
                      const struct rpc_caller *caller)
{
    const struct rpc_guard *guard = server->guard;
    if (guard == NULL || guard->account == NULL) {
        return peer_account(peer_of_uri(peer));
    }
    const struct rpc_caller anonymous = {
        .peer = peer, .common_name = "", .token = "", .certificate = ""};
    return guard->account(guard->context, method, caller != NULL ? caller : &anonymous);
}

void rpc_server_set_guard(struct rpc_server *server, struct rpc_guard *guard)
{
    ASSERT(!server->started);
    server->guard = guard;
}

void rpc_server_review_streams(struct rpc_server *server, rpc_review_fn review, void *context)
{
    size_t count = 0;
    pthread_mutex_lock(&server->lock);
    struct rpc_stream **streams = mem_calloc(server->stream_count + 1, sizeof(*streams));
    for (struct rpc__link *at = server->streams.next; at != &server->streams; at = at->next) {
        streams[count++] = rpc_stream_ref(RPC_CONTAINER_OF(at, struct rpc_stream, link));
    }
    pthread_mutex_unlock(&server->lock);
    for (size_t i = 0; i < count; i++) {
        struct rpc_stream *stream = streams[i];
        char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
        pthread_mutex_lock(&stream->lock);
        bool open = stream->started && !stream->finishing; /* the guard has created `caller` */
        pthread_mutex_unlock(&stream->lock);
        int error = open ? review(context, stream->method->name, &stream->caller->known, text) : 0;
        if (error == ERR_CANCELED) {
            rpc_stream_cancel(stream);
        } else if (error != 0) {
            rpc__stream_end_by_server(stream, error, text);
        }
        rpc_stream_unref(stream);
    }
    free(streams);
}

/* The list stays short, because scopes are reused. */
struct rpc__server_check *rpc__server_check_of_scope(struct rpc *rpc)
{
    pthread_mutex_lock(&rpc->lock);
    struct rpc__server_check *check = rpc->server_checks;
    while (check != NULL && check->scope != scope_current()) {
        check = check->next;
    }
    if (check == NULL) {
        check = mem_calloc(1, sizeof(*check));
        check->scope = scope_current();
        check->next = rpc->server_checks;
        rpc->server_checks = check;
    }
    pthread_mutex_unlock(&rpc->lock);
    return check;
}

void rpc_set_server_check(struct rpc *rpc, struct rpc_guard *guard)
{
    atomic_store(&rpc__server_check_of_scope(rpc)->guard, guard);
}

static const struct rpc_caller *server_of(struct rpc_stream *stream)
{
    if (stream->caller == NULL) {
        stream->caller = rpc__caller_create(stream->call, &(grpc_metadata_array){0}, stream->peer);
    }
    return &stream->caller->known;
}

const char *rpc__stream_certificate(struct rpc_stream *stream)
{
    if (stream->queue->rpc->tls == NULL) {
        return "";
    }
    return (stream->server != NULL ? rpc_stream_caller(stream) : server_of(stream))->certificate;
}

bool rpc__stream_check_server(struct rpc_stream *stream)
{
    struct rpc_channel *channel = stream->channel;
    struct rpc_guard *guard = atomic_load(&stream->check->guard);
    uint32_t rules = rpc__guard_rules(guard);
    if (stream->turned_away || rules == 0 || rules == stream->rules) {
        return !stream->turned_away;
    }
    stream->rules = rules;
    stream->turned_away = !guard->accepts_server(guard->context, server_of(stream));
    if (stream->turned_away) {
        /* The server may have a new certificate by now. An outdated generation forces a handshake. */
        pthread_mutex_lock(&channel->lock);
        channel->tls_generation--;
        pthread_mutex_unlock(&channel->lock);
        rpc_stream_cancel(stream);
    }
    return !stream->turned_away;
}

bool rpc_stream_has_old_certificate(const struct rpc_stream *stream)
{
    return stream->tls_generation != rpc__tls_generation(stream->queue->rpc);
}

void rpc_server_set_filter(struct rpc_server *server, rpc_filter_fn filter, void *context)
{
    server->filter = filter;
    server->filter_context = context;
}
