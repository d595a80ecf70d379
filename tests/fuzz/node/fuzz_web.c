/* Requests to the status page, as libmicrohttpd passes them on. A byte of flags is followed by six
 * lines and the body: the path, the host, the token, the certificate's name, the authorization scheme
 * (empty: "Bearer ") and the method (empty: GET). With TLS, exactly the administrator gets content.
 * Without it, a foreign host name gets none. Only GET and HEAD reach the page's handler. */
#include "fuzz/fuzz.h"

#include "fuzz/node/http_host.h"
#include "node/web/web.h"
#include "server/monitor/http/http.h"
#include "support/fake_vfs.h"

#include <stdlib.h>
#include <string.h>

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

const size_t fuzz_input_bytes_max = 1024;

enum {
    FLAG_TLS = 1,
    FLAG_HOST = 2,
    FLAG_TOKEN = 4,
    FLAG_REAL_TOKEN = 8, /* the administrator's token precedes the given one */
    FLAG_CERTIFICATE = 16,
    FLAG_INVALID_CERTIFICATE = 32,
    FLAG_PASSWORD = 64, /* libmicrohttpd decodes the token as a password */
};

#define ADMIN  "root"
#define REPORT "{\"health\":\"healthy\"}"

static struct http_options http; /* as the page asked for them */
static struct http_certificate handshake;
static const char *expected_token;
static char admin_token[TOKEN_TEXT_BYTES_MAX];

static void write_report(void *context, struct buf *json)
{
    (void)context;
    buf_printf(json, REPORT);
}

/* Authorization is enabled, and the user `guest` has no role. It lives as long as the process. */
static struct auth *shared_auth(void)
{
    static struct auth *auth;
    if (auth != NULL) {
        return auth;
    }
    uint8_t stored[ROLES_TOKEN_BYTES];
    token_make(ADMIN, admin_token, stored);
    const struct roles_change changes[] = {
        {.kind = ROLES_USER_ADD, .user = ADMIN, .token = bytes_of(stored, sizeof(stored))},
        {.kind = ROLES_USER_ADD, .user = "guest"},
        {.kind = ROLES_USER_GRANT, .user = ADMIN, .role = ROLES_ADMIN},
        {.kind = ROLES_ENABLE, .by = ADMIN}};
    struct roles roles;
    struct buf encoded = {0};
    char why[256];
    roles_init(&roles);
    for (size_t i = 0; i < sizeof(changes) / sizeof(changes[0]); i++) {
        int error = roles_change(&roles, &changes[i], why, sizeof(why));
        ASSERT(error == 0);
    }
    roles_encode(&roles, &encoded);
    const struct auth_options options = {
        .vfs = fake_vfs_vfs(fake_vfs_create(1)), .dir = "/", .uses_tls = true};
    int error = auth_create(&options, &auth, why, sizeof(why));
    ASSERT(error == 0);
    auth_take_roles(auth, buf_view(&encoded));
    auth_confirm(auth, AUTH_OWN_CONTROLLERS);
    roles_deinit(&roles);
    buf_deinit(&encoded);
    return auth;
}

/* gives `prefix` and the next line */
static char *take_line(struct reader *input, const char *prefix)
{
    struct buf text = {0};
    buf_append_bytes(&text, bytes_of_string(prefix));
    for (uint8_t byte; (byte = get_u8(input)) != '\0' && byte != '\n';) {
        put_u8(&text, byte);
    }
    put_u8(&text, '\0');
    return (char *)text.data;
}

static bool is_admin(const struct http_request *request)
{
    const struct http_certificate *certificate = &request->certificate;
    if (certificate->state == HTTP_CERTIFICATE_INVALID) {
        return false;
    }
    if (request->token != NULL) {
        return strcmp(request->token, admin_token) == 0;
    }
    return certificate->common_name != NULL && strcmp(certificate->common_name, ADMIN) == 0;
}

/* A sufficient condition: no IP address and no name of this server has a 'z'. */
static bool is_foreign(const char *host)
{
    return host != NULL && host[strcspn(host, "z:]")] == 'z';
}

/* Runs between the HTTP server and the page, and adds what a real connection would provide. */
static struct http_response check_response(void *context, const struct http_request *parsed)
{
    ASSERT((parsed->token == NULL) == (expected_token == NULL));
    ASSERT(parsed->token == NULL || strcmp(parsed->token, expected_token) == 0);
    struct http_request copy = *parsed;
    copy.certificate = handshake;
    copy.listens_on_loopback = true;
    const struct http_request *request = &copy;
    struct http_response response = http.handle(context, request);
    bool is_admitted = response.status == HTTP_OK || response.status == HTTP_NOT_FOUND;
    ASSERT(response.content_type != NULL);
    ASSERT_CMP(blob_view(response.body).size, >, 0);
    if (http.tls != NULL) {
        ASSERT(is_admitted == is_admin(request));
    } else {
        ASSERT(!is_admitted || !is_foreign(request->host));
    }
    ASSERT((response.status == HTTP_UNAUTHORIZED) == (response.header.name != NULL));
    bool has_report = bytes_equal(blob_view(response.body), bytes_of_string(REPORT));
    ASSERT(has_report == (is_admitted && strcmp(request->path, "/report.json") == 0));
    return response;
}

int __real_http_open(const struct http_options *options, struct http_server **out);
int __wrap_http_open(const struct http_options *options, struct http_server **out);
int __wrap_http_open(const struct http_options *options, struct http_server **out)
{
    http = *options;
    struct http_options plain = *options;
    plain.address = "127.0.0.1:0";
    plain.tls = NULL;
    plain.handle = check_response;
    return __real_http_open(&plain, out);
}

static const char *token_of(const struct http_host_request *request)
{
    if (request->authorization == NULL) {
        return NULL;
    }
    size_t scheme_size = strcspn(request->authorization, " ");
    if (scheme_size == strlen("bearer") && request->authorization[scheme_size] == ' ' &&
        strncasecmp(request->authorization, "bearer", scheme_size) == 0) {
        return request->authorization + scheme_size + 1;
    }
    return request->password != NULL ? request->password : "";
}

void fuzz_one(struct bytes input)
{
    static const struct rpc_tls_files tls = {.ca = "ca.pem"};
    struct reader reader = reader_of(input);
    uint32_t flags = get_u8(&reader);
    const struct web_options options = {.address = "own.test:8080",
                                        .tls = (flags & FLAG_TLS) != 0 ? &tls : NULL,
                                        .auth = shared_auth(),
                                        .report = write_report};
    char *path = take_line(&reader, "");
    char *host = take_line(&reader, "");
    char *token = take_line(&reader, (flags & FLAG_REAL_TOKEN) != 0 ? admin_token : "");
    char *name = take_line(&reader, "");
    char *scheme = take_line(&reader, "");
    char *method = take_line(&reader, "");
    struct buf authorization = {0};
    buf_printf(&authorization, "%s%s", scheme[0] != '\0' ? scheme : "Bearer ", token);
    put_u8(&authorization, '\0');
    const struct http_host_request request = {
        .method = method[0] != '\0' ? method : "GET",
        .path = path,
        .host = (flags & FLAG_HOST) != 0 ? host : NULL,
        .authorization = (flags & FLAG_TOKEN) != 0 ? (const char *)authorization.data : NULL,
        .password = (flags & FLAG_PASSWORD) != 0 ? token : NULL,
        .body = fuzz_take(&reader, input.size)};
    expected_token = token_of(&request);
    handshake = (struct http_certificate){0};
    if ((flags & FLAG_INVALID_CERTIFICATE) != 0) {
        handshake.state = HTTP_CERTIFICATE_INVALID;
    } else if ((flags & FLAG_CERTIFICATE) != 0) {
        handshake.state = HTTP_CERTIFICATE_VERIFIED;
        handshake.common_name = name;
    }
    struct web *web = NULL;
    int error = web_open(&options, &web);
    ASSERT(error == 0);
    unsigned status = http_host_send(&request);
    bool is_read = strcmp(request.method, "GET") == 0 || strcmp(request.method, "HEAD") == 0;
    ASSERT(is_read == (status != HTTP_METHOD_NOT_ALLOWED));
    web_close(web);
    free(path);
    free(host);
    free(token);
    free(name);
    free(scheme);
    free(method);
    buf_deinit(&authorization);
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const struct {
        uint8_t flags;
        const char *lines;
    } seeds[] = {
        {FLAG_HOST, "/\nlocalhost:8080"},
        {FLAG_HOST, "/app.js\n[::1]:80"},
        {FLAG_HOST, "/style.css\nOWN.test"},
        {FLAG_HOST, "/report.json\n127.0.0.1.zone.test"},
        {FLAG_TLS, "/report.json"},
        {FLAG_TLS | FLAG_TOKEN | FLAG_REAL_TOKEN, "/report.json"},
        {FLAG_TLS | FLAG_TOKEN | FLAG_CERTIFICATE,
         "/\n\nroot.00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff\nroot"},
        {FLAG_TLS | FLAG_CERTIFICATE, "/missing\n\n\nroot"},
        {FLAG_TLS | FLAG_CERTIFICATE, "/\n\n\nguest"},
        {FLAG_TLS | FLAG_TOKEN | FLAG_REAL_TOKEN | FLAG_INVALID_CERTIFICATE, "/"},
        {FLAG_TLS | FLAG_TOKEN | FLAG_REAL_TOKEN, "/\n\n\n\nbEARER \nHEAD"},
        {FLAG_TLS | FLAG_TOKEN | FLAG_REAL_TOKEN, "/\n\n\n\nDigest "},
        {FLAG_TLS | FLAG_TOKEN | FLAG_REAL_TOKEN | FLAG_PASSWORD, "/\n\n\n\nBasic "},
        {FLAG_HOST, "/\nlocalhost\n\n\n\nPOST\nbody"},
    };
    if (index >= sizeof(seeds) / sizeof(seeds[0])) {
        return false;
    }
    put_u8(out, seeds[index].flags);
    buf_append_bytes(out, bytes_of_string(seeds[index].lines));
    return true;
}

/* NOLINTEND(bugprone-reserved-identifier) */
