/* See remote.h. Debian's hiredis has no TLS, so it only connects, formats and parses, and OpenSSL
 * moves the bytes. */
#include "gateway/redis/import/remote.h"

#include "base/assert.h"
#include "base/exposure.h"
#include "base/flags/flags.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <setjmp.h>
#include <string.h>

enum { IO_BYTES = 64 * 1024 };

struct remote {
    const struct endpoint *endpoint;
    const char *role;
    int timeout_ms;
    redisContext *context;
    BIO *stream;
    SSL *tls; /* owned by `stream`; NULL in plaintext */
    struct buf output;
    size_t sent_bytes; /* of `output` */
    size_t pending_count;
    unsigned db;
    void *reply;
};

struct catcher {
    jmp_buf jump;
    char *error;
};

static _Thread_local struct catcher *catcher;
static const char *program = IMPORT_PROGRAM;
static void (*before_exit)(void);

void remote_set_program(const char *name, void (*clean_up)(void))
{
    program = name;
    before_exit = clean_up;
}

bool remote_try(void (*step)(void *context), void *context, char error[REMOTE_ERROR_BYTES])
{
    struct catcher *outer = catcher;
    struct catcher inner = {.error = error};
    error[0] = '\0';
    catcher = &inner;
    if (setjmp(inner.jump) != 0) {
        catcher = outer;
        return false;
    }
    step(context);
    catcher = outer;
    return true;
}

void remote_exit(const char *message)
{
    fprintf(stderr, "%s: %s\n", program, message);
    if (before_exit != NULL) {
        before_exit();
    }
    _Exit(EXIT_FAILURE);
}

void remote_throw(const char *format, ...)
{
    char text[REMOTE_ERROR_BYTES];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    if (catcher == NULL) {
        remote_exit(text);
    }
    ERR_clear_error(); /* or it would fail the thread's other TLS connections */
    memcpy(catcher->error, text, sizeof(text));
    longjmp(catcher->jump, 1);
}

void remote_fail(const struct remote *remote, const char *format, ...)
{
    char text[REMOTE_ERROR_BYTES];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    remote_throw("%s %s: %s", remote->role, remote->endpoint->address, text);
}

/* ---- transport ---- */

static _Noreturn void fail_transport(const struct remote *remote)
{
    long verdict = remote->tls != NULL ? SSL_get_verify_result(remote->tls) : X509_V_OK;
    if (verdict != X509_V_OK) {
        remote_fail(remote, "cannot verify its certificate: %s",
                    X509_verify_cert_error_string(verdict));
    }
    const char *reason = ERR_reason_error_string(ERR_peek_error());
    if (reason != NULL) {
        remote_fail(remote, "TLS failed: %s", reason);
    }
    remote_fail(remote, "the connection closed; rerun the%s%s", strrchr(program, ' '),
                remote->tls == NULL ? ", with rediss:// if the server requires TLS" : "");
}

/* After an operation that made no progress: the poll events that let it continue. */
static int awaited_events(const struct remote *remote)
{
    if (!BIO_should_retry(remote->stream)) {
        fail_transport(remote);
    }
    return BIO_should_write(remote->stream) ? POLLOUT : POLLIN;
}

/* Returns the poll events to wait for, or 0 if everything is sent. */
static int send_output(struct remote *remote)
{
    for (size_t left; (left = remote_unsent_bytes(remote)) > 0;) {
        int size = BIO_write(remote->stream, remote->output.data + remote->sent_bytes,
                             left < IO_BYTES ? (int)left : IO_BYTES);
        if (size <= 0) {
            return awaited_events(remote);
        }
        remote->sent_bytes += (size_t)size;
    }
    buf_clear(&remote->output);
    remote->sent_bytes = 0;
    return 0;
}

static void await_socket(const struct remote *remote, int events)
{
    int ready =
        poll(&(struct pollfd){remote->context->fd, (short)events, 0}, 1, remote->timeout_ms);
    if (ready == 0 || (ready < 0 && errno != EINTR)) {
        remote_fail(remote, "%s", ready == 0 ? "no reply within --timeout" : strerror(errno));
    }
}

static void exchange(struct remote *remote)
{
    char input[IO_BYTES];
    int events = send_output(remote);
    int size = BIO_read(remote->stream, input, sizeof(input));
    if (size > 0) {
        /* redisReaderGetReply reports a failure of this call. */
        redisReaderFeed(remote->context->reader, input, (size_t)size);
    } else {
        await_socket(remote, events | awaited_events(remote));
    }
}

void remote_flush(struct remote *remote)
{
    for (int events; (events = send_output(remote)) != 0;) {
        await_socket(remote, events);
    }
}

size_t remote_receive(struct remote *remote, void *data, size_t size, int wake_fd, int wait_ms)
{
    int events = send_output(remote);
    int count = BIO_read(remote->stream, data, size < IO_BYTES ? (int)size : IO_BYTES);
    if (count > 0) {
        return (size_t)count;
    }
    struct pollfd fds[] = {{remote->context->fd, (short)(events | awaited_events(remote)), 0},
                           {wake_fd, POLLIN, 0}};
    (void)poll(fds, 2, wait_ms);
    return 0;
}

static void start_tls(struct remote *remote)
{
    const struct endpoint *endpoint = remote->endpoint;
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    ASSERT(context != NULL);
    SSL_CTX_set_min_proto_version(context, TLS1_2_VERSION);
    SSL_CTX_set_verify(context, SSL_VERIFY_PEER, NULL);
    SSL_CTX_set_mode(context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    if (endpoint->tls_ca == NULL) {
        SSL_CTX_set_default_verify_paths(context);
    } else if (SSL_CTX_load_verify_file(context, endpoint->tls_ca) != 1) {
        remote_fail(remote, "cannot read PEM certificates from %s", endpoint->tls_ca);
    }
    if (endpoint->tls_key != NULL &&
        (SSL_CTX_use_certificate_chain_file(context, endpoint->tls_certificate) != 1 ||
         SSL_CTX_use_PrivateKey_file(context, endpoint->tls_key, SSL_FILETYPE_PEM) != 1)) {
        remote_fail(remote, "%s and %s are not a PEM certificate and its key",
                    endpoint->tls_certificate, endpoint->tls_key);
    }
    BIO *filter = BIO_new_ssl(context, 1);
    ASSERT(filter != NULL);
    SSL_CTX_free(context);
    BIO_get_ssl(filter, &remote->tls);
    remote->stream = BIO_push(filter, remote->stream);
    char host[sizeof(endpoint->host)];
    memcpy(host, endpoint->host, sizeof(host));
    bool is_ip = X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(remote->tls), host) == 1;
    if (!is_ip && (SSL_set1_host(remote->tls, host) != 1 ||
                   SSL_set_tlsext_host_name(remote->tls, host) != 1)) {
        fail_transport(remote);
    }
    ERR_clear_error();
}

static void authenticate(struct remote *remote)
{
    const struct endpoint *endpoint = remote->endpoint;
    if (endpoint_exposes_password(endpoint)) { /* a node that a Redis Cluster has named */
        remote_fail(remote, EXPOSURE_PASSWORD_REFUSAL);
    }
    if (endpoint->user.size > 0) {
        remote_send(remote, "AUTH %b %b", BINARY(endpoint->user), BINARY(endpoint->password));
    } else {
        remote_send(remote, "AUTH %b", BINARY(endpoint->password));
    }
    const redisReply *reply = remote_read(remote);
    if (remote_is_error(reply, "ERR unknown command")) { /* this error quotes the arguments */
        remote_fail(remote, "authentication failed: the server has no AUTH command");
    }
    if (reply->type == REDIS_REPLY_ERROR) {
        remote_fail(remote, "authentication failed: %s", reply->str);
    }
}

static void establish(void *context)
{
    struct remote *remote = context;
    const struct endpoint *endpoint = remote->endpoint;
    const int timeout_ms = remote->timeout_ms;
    int port = (int)strtol(strrchr(endpoint->address, ':') + 1, NULL, 10);
    const struct timeval timeout = {timeout_ms / 1000, timeout_ms % 1000 * 1000L};
    remote->context = redisConnectWithTimeout(endpoint->host, port, timeout);
    ASSERT(remote->context != NULL);
    if (remote->context->err != 0) {
        remote_fail(remote, "cannot connect: %s", remote->context->errstr);
    }
    remote->stream = BIO_new_socket(remote->context->fd, BIO_NOCLOSE);
    ASSERT(remote->stream != NULL);
    BIO_socket_nbio(remote->context->fd, 1);
    if (endpoint->uses_tls) {
        start_tls(remote);
    }
    if (endpoint->user.size > 0 || endpoint->password.size > 0) {
        authenticate(remote);
    }
}

struct remote *remote_open(const struct endpoint *endpoint, const char *role, int timeout_ms)
{
    struct remote *remote = mem_alloc(sizeof(*remote));
    *remote = (struct remote){.endpoint = endpoint, .role = role, .timeout_ms = timeout_ms};
    char error[REMOTE_ERROR_BYTES];
    if (!remote_try(establish, remote, error)) {
        remote_close(remote);
        remote_throw("%s", error);
    }
    return remote;
}

void remote_close(struct remote *remote)
{
    if (remote == NULL) {
        return;
    }
    freeReplyObject(remote->reply);
    BIO_free_all(remote->stream);
    redisFree(remote->context);
    buf_deinit(&remote->output);
    free(remote);
}

/* ---- commands ---- */

void remote_format(struct buf *out, const char *format, va_list arguments)
{
    char *command = NULL;
    int size = redisvFormatCommand(&command, format, arguments);
    ASSERT(size > 0);
    buf_append(out, command, (size_t)size);
    redisFreeCommand(command);
}

void remote_send_list(struct remote *remote, const char *format, va_list arguments)
{
    remote_format(&remote->output, format, arguments);
    remote->pending_count++;
}

void remote_send(struct remote *remote, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    remote_send_list(remote, format, arguments);
    va_end(arguments);
}

void remote_send_encoded(struct remote *remote, struct bytes command)
{
    buf_append_bytes(&remote->output, command);
    remote->pending_count++;
}

void remote_begin(struct remote *remote, const char *name, struct bytes key, size_t argument_count)
{
    buf_printf(&remote->output, "*%zu\r\n", 2 + argument_count);
    remote_add(remote, bytes_of_string(name));
    remote_add(remote, key);
    remote->pending_count++;
}

void remote_add(struct remote *remote, struct bytes argument)
{
    buf_printf(&remote->output, "$%zu\r\n", argument.size);
    buf_append_bytes(&remote->output, argument);
    buf_append(&remote->output, "\r\n", 2);
}

size_t remote_pending_count(const struct remote *remote)
{
    return remote->pending_count;
}

size_t remote_unsent_bytes(const struct remote *remote)
{
    return remote->output.size - remote->sent_bytes;
}

/* ---- replies ---- */

const redisReply *remote_read(struct remote *remote)
{
    ASSERT(remote->pending_count > 0);
    remote->pending_count--;
    freeReplyObject(remote->reply);
    while (redisReaderGetReply(remote->context->reader, &remote->reply) == REDIS_OK) {
        if (remote->reply != NULL) {
            return remote->reply;
        }
        exchange(remote);
    }
    remote_fail(remote, "its reply is not in the Redis protocol; check the port, and use rediss:// "
                        "if the server requires TLS");
}

const redisReply *remote_read_more(struct remote *remote)
{
    remote->pending_count++;
    return remote_read(remote);
}

redisReply *remote_take(struct remote *remote)
{
    remote_read(remote);
    redisReply *reply = remote->reply;
    remote->reply = NULL;
    return reply;
}

const redisReply *remote_expect(const struct remote *remote, const redisReply *reply, int type)
{
    if (reply->type != type) {
        remote_fail(remote, "%s",
                    reply->type == REDIS_REPLY_ERROR ? reply->str : "a reply has the wrong type");
    }
    return reply;
}

const redisReply *remote_read_as(struct remote *remote, int type)
{
    return remote_expect(remote, remote_read(remote), type);
}

const redisReply *remote_element(const struct remote *remote, const redisReply *array, size_t index,
                                 int type)
{
    if (index >= remote_expect(remote, array, REDIS_REPLY_ARRAY)->elements) {
        remote_fail(remote, "a reply has too few elements");
    }
    return remote_expect(remote, array->element[index], type);
}

struct bytes remote_string_at(const struct remote *remote, const redisReply *array, size_t index)
{
    const redisReply *element = remote_element(remote, array, index, REDIS_REPLY_STRING);
    return bytes_of(element->str, element->len);
}

const redisReply *remote_field(const redisReply *map, const char *name)
{
    for (size_t i = 1; i < map->elements; i += 2) {
        if (map->element[i - 1]->str != NULL && strcmp(map->element[i - 1]->str, name) == 0) {
            return map->element[i];
        }
    }
    return NULL;
}

struct bytes remote_text_of(const redisReply *map, const char *name)
{
    const redisReply *field = remote_field(map, name);
    return field != NULL ? bytes_of(field->str, field->len) : BYTES_EMPTY;
}

uint64_t remote_decimal_at(const struct remote *remote, const redisReply *array, size_t index)
{
    uint64_t number = 0;
    if (parse_uint(remote_element(remote, array, index, REDIS_REPLY_STRING)->str, &number) != 0) {
        remote_fail(remote, "a reply has an invalid number");
    }
    return number;
}

int64_t remote_read_time_ms(struct remote *remote)
{
    const redisReply *reply = remote_read(remote);
    uint64_t seconds = remote_decimal_at(remote, reply, 0);
    uint64_t microseconds = remote_decimal_at(remote, reply, 1);
    if (seconds > UINT32_MAX || microseconds > UINT32_MAX) {
        remote_fail(remote, "its reply to TIME is out of range");
    }
    return (int64_t)(seconds * 1000 + microseconds / 1000);
}

int64_t remote_now_ms(struct remote *remote)
{
    remote_send(remote, "TIME");
    return remote_read_time_ms(remote);
}

bool remote_is_error(const redisReply *reply, const char *code)
{
    return reply->type == REDIS_REPLY_ERROR && strncmp(reply->str, code, strlen(code)) == 0;
}

const char *remote_select(struct remote *remote, unsigned db)
{
    if (db != remote->db) {
        remote_send(remote, "SELECT %u", db);
        const redisReply *reply = remote_read(remote);
        if (reply->type == REDIS_REPLY_ERROR) {
            return reply->str;
        }
        remote_expect(remote, reply, REDIS_REPLY_STATUS);
        remote->db = db;
    }
    return NULL;
}

void remote_require_db(struct remote *remote, unsigned db)
{
    const char *refusal = remote_select(remote, db);
    if (refusal != NULL) {
        remote_fail(remote, "SELECT %u fails: %s", db, refusal);
    }
}
