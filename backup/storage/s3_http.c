/* See s3_http.h. */
#include "backup/storage/s3_http.h"

#include "backup/storage/s3_xml.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/clock.h"
#include "base/exposure.h"
#include "base/threads/thread.h"
#include <curl/curl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum {
    ATTEMPTS_MAX = 8,
    BODY_BYTES_MAX = 16 * 1024 * 1024, /* of a response, in addition to a requested range */
    CONNECT_TIMEOUT_S = 10,
    IDLE_TIMEOUT_S = 60,
};
#define PAUSE_MIN_NS (NS_PER_S / 5)

struct s3_http {
    CURL *curl;
    struct s3_reply *reply; /* of the request in flight */
    size_t body_bytes_max;
};

void s3_encode(struct buf *out, const char *text, bool slashes)
{
    static const char plain[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~";
    for (; *text != '\0'; text++) {
        if (strchr(plain, *text) != NULL || (*text == '/' && slashes)) {
            buf_append(out, text, 1);
        } else {
            buf_printf(out, "%%%02X", (unsigned)(unsigned char)*text);
        }
    }
}

struct s3_http *s3_http_create(void)
{
    struct s3_http *http = mem_calloc(1, sizeof(*http));
    CURLcode code = curl_global_init(CURL_GLOBAL_DEFAULT);
    ASSERT(code == CURLE_OK);
    http->curl = curl_easy_init();
    ASSERT(http->curl != NULL);
    return http;
}

void s3_http_destroy(struct s3_http *http)
{
    curl_easy_cleanup(http->curl);
    curl_global_cleanup();
    free(http);
}

/* ---- responses ---- */

static size_t take_body(char *data, size_t size, size_t count, void *context)
{
    struct s3_http *http = context;
    struct buf *body = &http->reply->body;
    size_t bytes = size * count;
    if (bytes > http->body_bytes_max - body->size) {
        return 0; /* ends the transfer with an error */
    }
    buf_append(body, data, bytes);
    return bytes;
}

/* The value of the header `name`, if this line is it. */
static bool is_header(const char *line, size_t size, const char *name, char *out, size_t out_size)
{
    size_t name_size = strlen(name);
    if (size <= name_size || line[name_size] != ':' || strncasecmp(line, name, name_size) != 0) {
        return false;
    }
    const char *value = line + name_size + 1;
    size_t value_size = size - name_size - 1;
    while (value_size > 0 && *value == ' ') {
        value++;
        value_size--;
    }
    while (value_size > 0 && strchr("\r\n ", value[value_size - 1]) != NULL) {
        value_size--;
    }
    (void)snprintf(out, out_size, "%.*s", (int)value_size, value);
    return true;
}

static size_t take_header(char *line, size_t size, size_t count, void *context)
{
    struct s3_reply *reply = ((struct s3_http *)context)->reply;
    char range[128];
    size_t bytes = size * count;
    (void)is_header(line, bytes, "ETag", reply->etag, sizeof(reply->etag));
    if (is_header(line, bytes, "Content-Range", range, sizeof(range))) {
        const char *total = strchr(range, '/'); /* "bytes 0-99/1234" */
        reply->total_bytes = total != NULL ? strtoull(total + 1, NULL, 10) : 0;
    }
    return bytes;
}

static bool is_transient(const struct s3_reply *reply)
{
    /* These can come with a 4xx status. A digest error means corruption in transit. */
    static const char *const codes[] = {
        "BadDigest",
        "BandwidthLimitExceeded",
        "ConditionalRequestConflict",
        "IDPCommunicationError",
        "IncompleteBody",
        "InternalError",
        "OperationAborted",
        "PriorRequestNotComplete",
        "RequestLimitExceeded",
        "RequestThrottled",
        "RequestThrottledException",
        "RequestTimeout",
        "RequestTimeoutException",
        "SlowDown",
        "ThrottledException",
        "Throttling",
        "ThrottlingException",
        "TooManyRequestsException",
        "XAmzContentSHA256Mismatch",
    };
    for (size_t i = 0; i < sizeof(codes) / sizeof(codes[0]); i++) {
        if (strcmp(reply->code, codes[i]) == 0) {
            return true;
        }
    }
    return (reply->status >= 500 && reply->status != 501) || reply->status == 429 ||
           reply->status == 408;
}

static enum s3_result classify(const struct s3_http_request *request, struct s3_reply *reply)
{
    struct bytes body = buf_view(&reply->body);
    bool success = reply->status / 100 == 2;
    /* A write can fail after the server has sent status 200. Its message may be invalid XML. */
    if (success && (strcmp(request->method, "GET") == 0 ||
                    !(s3_xml_has(body, "Error") || s3_xml_has(body, "Error/Code")))) {
        return S3_DONE;
    }
    char *code = s3_xml_text(body, "Code");
    char *message = s3_xml_text(body, "Message");
    (void)snprintf(reply->code, sizeof(reply->code), "%s", code != NULL ? code : "");
    (void)snprintf(reply->why, sizeof(reply->why), "the server returned %ld%s%s%s%s", reply->status,
                   code != NULL ? " " : "", code != NULL ? code : "", message != NULL ? ": " : "",
                   message != NULL ? message : "");
    free(code);
    free(message);
    return success || is_transient(reply) ? S3_RETRY : S3_FAILED;
}

/* ---- requests ---- */

static struct curl_slist *split_headers(const char *text)
{
    struct curl_slist *headers = NULL;
    char *lines = mem_strdup(text);
    char *rest = NULL;
    for (char *line = strtok_r(lines, "\n", &rest); line != NULL;
         line = strtok_r(NULL, "\n", &rest)) {
        headers = curl_slist_append(headers, line);
        ASSERT(headers != NULL);
    }
    free(lines);
    return headers;
}

static bool has_plaintext_secret(const struct s3_http_request *request)
{
    return request->secret != NULL && !exposure_is_waived() &&
           strncasecmp(request->url, "https://", strlen("https://")) != 0;
}

static bool is_on_loopback(const char *url)
{
    CURLU *parts = curl_url();
    char *host = NULL;
    bool loopback = false;
    if (parts != NULL && curl_url_set(parts, CURLUPART_URL, url, CURLU_GUESS_SCHEME) == CURLUE_OK &&
        curl_url_get(parts, CURLUPART_HOST, &host, 0) == CURLUE_OK) {
        /* libcurl maps this domain to loopback without asking the system's resolver. */
        const char *domain = strrchr(host, '.');
        loopback = (domain != NULL && strcmp(domain, ".localhost") == 0) ||
                   !exposure_needs_protection(host, false);
    }
    curl_free(host);
    curl_url_cleanup(parts);
    return loopback;
}

static CURLcode perform(struct s3_http *http, const struct s3_http_request *request)
{
    struct curl_slist *headers = split_headers(request->headers);
    CURLcode code = CURLE_OK;
    curl_easy_reset(http->curl); /* keeps the connections */
#define SET(option, value)                                                                         \
    (code = code != CURLE_OK ? code : curl_easy_setopt(http->curl, option, value))
    SET(CURLOPT_URL, request->url);
    SET(CURLOPT_PROTOCOLS_STR, "http,https");
    SET(CURLOPT_PATH_AS_IS, 1L);
    SET(CURLOPT_NOSIGNAL, 1L);
    SET(CURLOPT_CONNECTTIMEOUT, (long)CONNECT_TIMEOUT_S);
    SET(CURLOPT_LOW_SPEED_LIMIT, 1L);
    SET(CURLOPT_LOW_SPEED_TIME, (long)IDLE_TIMEOUT_S);
    SET(CURLOPT_HTTPHEADER, headers);
    SET(CURLOPT_WRITEFUNCTION, take_body);
    SET(CURLOPT_WRITEDATA, http);
    SET(CURLOPT_HEADERFUNCTION, take_header);
    SET(CURLOPT_HEADERDATA, http);
    if (has_plaintext_secret(request)) {
        SET(CURLOPT_PROXY, ""); /* overrides http_proxy and all_proxy */
    }
    if (request->ca_bundle != NULL) {
        SET(CURLOPT_CAINFO, request->ca_bundle);
    }
    if (strcmp(request->method, "PUT") == 0 || strcmp(request->method, "POST") == 0) {
        SET(CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)request->body.size);
        SET(CURLOPT_POSTFIELDS, request->body.size > 0 ? (const char *)request->body.data : "");
    }
    SET(CURLOPT_CUSTOMREQUEST, request->method);
    if (request->range_bytes > 0) {
        char range[64];
        (void)snprintf(range, sizeof(range), "%" PRIu64 "-%" PRIu64, request->range_from,
                       request->range_from + request->range_bytes - 1);
        SET(CURLOPT_RANGE, range);
    }
#undef SET
    code = code != CURLE_OK ? code : curl_easy_perform(http->curl);
    curl_slist_free_all(headers);
    return code;
}

enum s3_result s3_http_send(struct s3_http *http, const struct s3_http_request *request,
                            struct s3_reply *reply)
{
    buf_clear(&reply->body);
    *reply = (struct s3_reply){.body = reply->body};
    if (has_plaintext_secret(request) && !is_on_loopback(request->url)) {
        (void)snprintf(reply->why, sizeof(reply->why),
                       "%s would cross the network in plaintext; use an https:// endpoint, or "
                       "set " EXPOSURE_VARIABLE "=true on a trusted network",
                       request->secret);
        return S3_FAILED;
    }
    http->reply = reply;
    http->body_bytes_max = BODY_BYTES_MAX + (size_t)request->range_bytes;
    CURLcode code = perform(http, request);
    http->reply = NULL;
    if (code == CURLE_OK) {
        (void)curl_easy_getinfo(http->curl, CURLINFO_RESPONSE_CODE, &reply->status);
        return classify(request, reply);
    }
    (void)snprintf(reply->why, sizeof(reply->why), "%s", curl_easy_strerror(code));
    bool permanent = code == CURLE_PEER_FAILED_VERIFICATION || code == CURLE_SSL_CACERT_BADFILE ||
                     code == CURLE_WRITE_ERROR || code == CURLE_URL_MALFORMAT ||
                     code == CURLE_BAD_FUNCTION_ARGUMENT || code == CURLE_UNKNOWN_OPTION;
    return permanent ? S3_FAILED : S3_RETRY;
}

bool s3_http_back_off(uint32_t attempt)
{
    if (attempt > 0 && attempt < ATTEMPTS_MAX) {
        thread_sleep_ns(backoff_delay(PAUSE_MIN_NS, UINT64_MAX, attempt - 1));
    }
    return attempt < ATTEMPTS_MAX;
}

void s3_reply_deinit(struct s3_reply *reply)
{
    buf_deinit(&reply->body);
}
