/* Turns the headers and the body of a call into requests. */
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/permits.h"
#include "gateway/etcd/transport/internal.h"

#include <ctype.h>
#include <llhttp.h>
#define ZLIB_CONST
#include <zlib.h>

enum {
    OVERHEAD_BYTES = 512 * 1024, /* etcd reads so much more than --max-request-bytes */
    TIMEOUT_DIGITS_MAX = 8,
    INFLATE_STEP_BYTES = 4096,
    GZIP_WINDOW_BITS = 16 + MAX_WBITS,
};

/* ---- headers ---- */

/* Returns 0 if it is malformed. */
static uint64_t parse_timeout_ms(struct bytes text)
{
    static const char units[] = {'H', 'M', 'S', 'm', 'u', 'n'};
    static const double unit_ms[] = {3600e3, 60e3, 1e3, 1, 1e-3, 1e-6};
    if (text.size < 2 || text.size > TIMEOUT_DIGITS_MAX + 1) {
        return 0;
    }
    double count = 0;
    for (size_t i = 0; i < text.size - 1; i++) {
        if (!isdigit(text.data[i])) {
            return 0;
        }
        count = count * 10 + (text.data[i] - '0');
    }
    const char *unit = memchr(units, text.data[text.size - 1], sizeof(units));
    return unit != NULL ? 1 + (uint64_t)(count * unit_ms[unit - units]) : 0;
}

void etcd_request__add_header(struct etcd_call *call, struct bytes name, struct bytes value)
{
    struct call_request *request = &call->request;
    if (is_text(name, ":path")) {
        size_t size = min_of(value.size, sizeof(request->path) - 1);
        memcpy(request->path, value.data, size);
        request->path[size] = '\0';
    } else if (is_text(name, ":method")) {
        request->is_post = is_text(value, "POST");
        request->is_head = is_text(value, "HEAD");
        request->is_get = is_text(value, "GET") || request->is_head;
    } else if (is_text(name, "content-type")) {
        bool is_grpc = call->connection->protocol == &etcd_http2 &&
                       bytes_has_prefix(value, bytes_of_string("application/grpc"));
        call->format = is_grpc ? CALL_FORMAT_GRPC : CALL_FORMAT_JSON;
    } else if (is_text(name, "grpc-timeout")) {
        request->timeout_ms = parse_timeout_ms(value);
        request->has_bad_timeout = request->timeout_ms == 0;
    } else if (is_text(name, "grpc-encoding")) {
        request->is_gzip = is_text(value, "gzip");
    } else if (is_text(name, "hasleader") || is_text(name, "grpc-metadata-hasleader")) {
        request->requires_leader = is_text(value, "true");
    } else if (is_text(name, "token") || is_text(name, "authorization") ||
               is_text(name, "grpc-metadata-token")) {
        etcd_admission__present(call, value);
    } else if (is_text(name, "origin")) {
        request->has_origin = true;
    }
}

/* A small health check also works while its account is full. False: the call has failed. */
static bool reserve(struct etcd_call *call, size_t more)
{
    bool is_exempt = call->route->is_public && !call->route->is_open_ended &&
                     byte_queue_size(&call->request.input) + more <= PATH_BYTES_MAX;
    if (!is_exempt && !accounting_set(&call->charge, etcd_call__cost(call, more))) {
        etcd_call__finish(call, etcd_status_of(ETCD_TOO_MANY_REQUESTS));
    }
    return !call->is_finished;
}

static struct etcd_route *find_route(struct etcd_call *call)
{
    char *query = strchr(call->request.path, '?');
    if (query != NULL) {
        call->request.is_serializable = strstr(query, "serializable=true") != NULL;
        call->request.excludes_no_space = strstr(query, "exclude=NOSPACE") != NULL;
        *query = '\0';
    }
    struct bytes path = bytes_of_string(call->request.path);
    bool is_page = call->format == CALL_FORMAT_JSON && etcd_route_json_name(path).size == 0;
    struct etcd_route *route = etcd_route_find(is_page ? CALL_FORMAT_PAGE : call->format, path);
    if (route == NULL) {
        etcd_call__fail(call, is_page ? GRPC_STATUS_NOT_FOUND : GRPC_STATUS_UNIMPLEMENTED,
                        "shardkv-etcd does not implement %s; see docs/reference/etcd-api.md",
                        call->request.path);
    } else if (!(is_page ? call->request.is_get : call->request.is_post)) {
        call->reply.http_status = HTTP_STATUS_METHOD_NOT_ALLOWED;
        etcd_call__fail(call, GRPC_STATUS_UNIMPLEMENTED, "%s requires the method %s",
                        call->request.path, is_page ? "GET" : "POST");
        return NULL;
    } else if (is_page) {
        call->format = CALL_FORMAT_PAGE;
    }
    return route;
}

void etcd_request__end_headers(struct etcd_call *call)
{
    call->request.is_incomplete = false;
    if (call->request.has_origin) {
        /* Browsers send it with every POST, also to a name that was rebound to this address. */
        etcd_call__fail(call, GRPC_STATUS_PERMISSION_DENIED,
                        "web pages may not call this gateway: the request has an Origin header");
    } else if (call->request.has_bad_timeout) {
        etcd_call__fail(call, GRPC_STATUS_INVALID_ARGUMENT,
                        "invalid grpc-timeout: use up to 8 digits and a unit, as in 5S or 250m");
    } else {
        struct etcd_route *route = find_route(call);
        if (route != NULL) {
            etcd_call__begin(call, route);
            (void)reserve(call, 0);
        }
    }
}

/* ---- the body ---- */

void etcd_request__add_data(struct etcd_call *call, struct bytes bytes)
{
    /* A unary handler borrows from the input, which therefore must not move. */
    if (call->is_finished || call->format == CALL_FORMAT_PAGE ||
        (call->is_started && !call->route->method->streams_requests)) {
        return;
    }
    if (reserve(call, bytes.size) && !byte_queue_append(&call->request.input, bytes)) {
        etcd_call__finish(call, etcd_status_of(ETCD_TOO_MANY_REQUESTS));
    }
    call->request.window_bytes += bytes.size;
    loop_defer(&call->task);
}

void etcd_request__end(struct etcd_call *call)
{
    call->request.has_ended = true;
    loop_defer(&call->task);
}

static size_t message_bytes_max(void)
{
    return etcd_options()->request_bytes_max + OVERHEAD_BYTES;
}

static bool is_receivable(struct etcd_call *call, size_t size, size_t limit)
{
    if (size > limit) {
        etcd_call__fail(call, GRPC_STATUS_RESOURCE_EXHAUSTED,
                        "grpc: received message larger than max (%zu vs. %zu)", size, limit);
    }
    return size <= limit;
}

static bool inflate_message(struct etcd_call *call)
{
    struct buf *out = &call->request.copy;
    struct bytes *message = &call->request.message;
    z_stream stream = {.next_in = message->data, .avail_in = (uInt)message->size};
    int result = inflateInit2(&stream, GZIP_WINDOW_BITS);
    while (result == Z_OK && is_receivable(call, out->size, message_bytes_max()) &&
           reserve(call, INFLATE_STEP_BYTES)) {
        stream.next_out = buf_reserve(out, INFLATE_STEP_BYTES);
        stream.avail_out = INFLATE_STEP_BYTES;
        result = inflate(&stream, Z_NO_FLUSH);
        out->size = stream.total_out;
    }
    if (result != Z_STREAM_END || stream.avail_in > 0) {
        etcd_call__fail(call, GRPC_STATUS_INTERNAL, "the request is not valid gzip");
    }
    inflateEnd(&stream);
    *message = buf_view(out);
    return !call->is_finished && reserve(call, 0);
}

/* The two frame functions set `message`, and return whether it is complete. */
static bool frame_grpc(struct etcd_call *call)
{
    struct bytes input = byte_queue_view(&call->request.input);
    if (input.size < GRPC_PREFIX_BYTES) {
        return false;
    }
    size_t size = grpc_message_size(input.data);
    if (!is_receivable(call, size, message_bytes_max()) || size > input.size - GRPC_PREFIX_BYTES) {
        return false;
    }
    if (input.data[0] > (call->request.is_gzip ? 1 : 0)) {
        etcd_call__fail(call, GRPC_STATUS_UNIMPLEMENTED,
                        "unsupported compression: use gzip or none");
        return false;
    }
    call->request.framed_bytes = GRPC_PREFIX_BYTES + size;
    call->request.message = bytes_of(input.data + GRPC_PREFIX_BYTES, size);
    return input.data[0] == 0 || inflate_message(call);
}

/* Looks for the end of an object, from where it last stopped. The decoder checks the syntax. */
static bool scan_object(struct call_request *request, struct bytes input)
{
    while (request->framed_bytes < input.size) {
        uint8_t byte = input.data[request->framed_bytes++];
        if (request->json_in_string) {
            request->json_in_string = request->json_in_escape || byte != '"';
            request->json_in_escape = !request->json_in_escape && byte == '\\';
            continue;
        }
        request->json_in_string = byte == '"';
        request->json_depth += (byte == '{') - (byte == '}');
        if (request->json_depth <= 0) {
            return true;
        }
    }
    return false;
}

static bool frame_json(struct etcd_call *call)
{
    struct call_request *request = &call->request;
    struct bytes input = byte_queue_view(&request->input);
    size_t blank_bytes = 0;
    while (blank_bytes < input.size && isspace(input.data[blank_bytes])) {
        blank_bytes++;
    }
    byte_queue_consume(&request->input, blank_bytes);
    input = byte_queue_view(&request->input);
    bool is_complete = request->has_ended;
    if (call->route->method->streams_requests) {
        is_complete = scan_object(request, input);
    } else {
        request->framed_bytes = input.size;
    }
    request->message =
        input.size > 0 ? bytes_of(input.data, request->framed_bytes) : bytes_of_string("{}");
    /* Base64 and the field names make JSON larger. */
    return is_receivable(call, request->framed_bytes, 2 * message_bytes_max()) && is_complete;
}

/* It may run on a pool thread, so it changes nothing in the call. */
static void parse(const struct etcd_call *call, struct parsed_request *out)
{
    const struct message_type *type = call->route->method->request;
    struct bytes bytes = call->request.message;
    bool is_json = call->format == CALL_FORMAT_JSON;
    const char *why = "";
    out->message = (is_json ? message_decode_json : message_decode)(type, bytes, &out->arena, &why);
    out->encoded_bytes = bytes.size;
    if (out->message == NULL) {
        out->why = message_arena_copy(&out->arena, bytes_of_string(why));
    } else if (is_json && bytes.size > etcd_options()->request_bytes_max) {
        struct buf encoded = {0};
        message_encode(type, out->message, &encoded);
        out->encoded_bytes = encoded.size;
        buf_deinit(&encoded);
    }
}

static const void *check_parsed(struct etcd_call *call)
{
    const struct parsed_request *parsed = &call->request.parsed;
    if (parsed->message == NULL) {
        bool is_json = call->format == CALL_FORMAT_JSON;
        etcd_call__fail(call, is_json ? GRPC_STATUS_INVALID_ARGUMENT : GRPC_STATUS_INTERNAL,
                        "invalid request: %.*s", (int)parsed->why.size, parsed->why.data);
    } else if (is_receivable(call, parsed->encoded_bytes, message_bytes_max()) &&
               parsed->encoded_bytes > etcd_options()->request_bytes_max) {
        etcd_call__finish(call, etcd_status_of(ETCD_REQUEST_TOO_LARGE));
    }
    return reserve(call, 0) ? parsed->message : NULL;
}

static void parse_in_pool(void *context)
{
    struct etcd_call *call = context;
    /* An account's parsers take turns anyway, so only the one that runs is charged. */
    static struct permits parsers = {.budget = BUDGET_INITIALIZER(1)};
    struct parsed_request parsed = {0};
    struct charge charge = {budget_client_memory(), fiber_account(), 0};
    permits_acquire(&parsers);
    fiber_detach();
    size_t cost = message_json_cost(call->request.message);
    (void)fiber_attach();
    if (accounting_set(&charge, cost)) {
        fiber_detach();
        parse(call, &parsed);
        (void)fiber_attach();
    } else {
        etcd_call__finish(call, etcd_status_of(ETCD_TOO_MANY_REQUESTS));
    }
    charge_release(&charge);
    permits_release(&parsers);
    call->request.parsed = parsed;
    call->request.is_parsing = false;
    if (!call->is_finished) {
        (void)check_parsed(call);
    }
    loop_defer(&call->task);
}

static const void *decode(struct etcd_call *call)
{
    struct call_request *request = &call->request;
    if (call->format != CALL_FORMAT_JSON || request->message.size <= INLINE_JSON_BYTES_MAX) {
        parse(call, &request->parsed);
        return check_parsed(call);
    }
    if (reserve(call, request->message.size)) {
        buf_append_bytes(&request->copy, request->message); /* a stream's input can move */
        request->message = buf_view(&request->copy);
        request->is_parsing = true;
        fiber_start_request(call->charge.account, parse_in_pool, call);
    }
    return NULL;
}

const void *etcd_request__next(struct etcd_call *call)
{
    struct call_request *request = &call->request;
    const struct etcd_method *method = call->route->method;
    if (request->parsed.message != NULL) {
        return request->parsed.message;
    }
    if (call->format == CALL_FORMAT_GRPC ? frame_grpc(call) : frame_json(call)) {
        request->is_incomplete = false;
        request->incomplete_s = 0;
        return method->request != NULL ? decode(call) : &request->message;
    }
    request->is_incomplete = !method->streams_requests || byte_queue_size(&request->input) > 0;
    if (request->has_ended && request->is_incomplete) {
        etcd_call__fail(call, GRPC_STATUS_INVALID_ARGUMENT, "invalid request: it is truncated");
    } else if (request->has_ended && !call->is_started) {
        etcd_call__finish(call, etcd_status_of(ETCD_OK));
    }
    return NULL;
}

void etcd_request__release(struct etcd_call *call)
{
    byte_queue_consume(&call->request.input, call->request.framed_bytes);
    call->request.framed_bytes = 0;
    message_arena_deinit(&call->request.parsed.arena);
    call->request.parsed.message = NULL;
    buf_deinit(&call->request.copy);
}
