/* See s3_client.h. */
#include "backup/storage/s3_client.h"

#include "base/assert.h"
#include "base/clock.h"
#include "backup/storage/s3_xml.h"
#include <curl/curl.h>
#include <inttypes.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

enum {
    TRIES_MAX = 8,                       /* about 25 s of pauses, which double */
    ANSWER_BYTES_MAX = 16 * 1024 * 1024, /* beside what was asked for by range */
    CONNECT_TIMEOUT_S = 10,
    SILENCE_S = 60, /* nothing went either way */
};
#define PAUSE_MIN_NS (NS_PER_S / 5)

struct s3_client {
    CURL *curl;
    struct s3_access access;
    char *bucket;
    char signing[128];
    struct s3_reply *reply; /* of the call under way */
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

struct s3_client *s3_client_create(struct s3_access *access, const char *bucket)
{
    struct s3_client *client = mem_calloc(1, sizeof(*client));
    ASSERT(curl_global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK);
    client->curl = curl_easy_init();
    ASSERT(client->curl != NULL);
    client->access = *access;
    *access = (struct s3_access){0};
    client->bucket = mem_strdup(bucket);
    (void)snprintf(client->signing, sizeof(client->signing), "aws:amz:%s:s3",
                   client->access.region);
    return client;
}

void s3_client_destroy(struct s3_client *client)
{
    curl_easy_cleanup(client->curl);
    curl_global_cleanup();
    s3_access_deinit(&client->access);
    free(client->bucket);
    free(client);
}

/* ---- what comes ---- */

static size_t take_body(char *data, size_t size, size_t count, void *context)
{
    struct s3_client *client = context;
    struct buf *body = &client->reply->body;
    size_t bytes = size * count;
    if (bytes > client->body_bytes_max - body->size) {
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
    struct s3_reply *reply = ((struct s3_client *)context)->reply;
    char range[128];
    size_t bytes = size * count;
    (void)is_header(line, bytes, "ETag", reply->etag, sizeof(reply->etag));
    if (is_header(line, bytes, "Content-Range", range, sizeof(range))) {
        const char *total = strchr(range, '/'); /* "bytes 0-99/1234" */
        reply->total_bytes = total != NULL ? strtoull(total + 1, NULL, 10) : 0;
    }
    return bytes;
}

/* ---- one try ---- */

static void set_request(struct s3_client *client, const struct s3_request *request,
                        const struct curl_slist *headers, const char *url)
{
    CURL *curl = client->curl;
    const struct s3_access *access = &client->access;
    curl_easy_reset(curl); /* connections stay */
#define SET(option, value) ASSERT(curl_easy_setopt(curl, option, value) == CURLE_OK)
    SET(CURLOPT_URL, url);
    SET(CURLOPT_PROTOCOLS_STR, "http,https");
    SET(CURLOPT_PATH_AS_IS, 1L);
    SET(CURLOPT_NOSIGNAL, 1L);
    SET(CURLOPT_CONNECTTIMEOUT, (long)CONNECT_TIMEOUT_S);
    SET(CURLOPT_LOW_SPEED_LIMIT, 1L);
    SET(CURLOPT_LOW_SPEED_TIME, (long)SILENCE_S);
    SET(CURLOPT_AWS_SIGV4, client->signing);
    SET(CURLOPT_USERNAME, access->key_id);
    SET(CURLOPT_PASSWORD, access->secret);
    SET(CURLOPT_HTTPHEADER, headers);
    SET(CURLOPT_WRITEFUNCTION, take_body);
    SET(CURLOPT_WRITEDATA, client);
    SET(CURLOPT_HEADERFUNCTION, take_header);
    SET(CURLOPT_HEADERDATA, client);
    if (access->ca_bundle != NULL) {
        SET(CURLOPT_CAINFO, access->ca_bundle);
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
}

static void describe(struct s3_reply *reply, CURLcode code)
{
    if (code != CURLE_OK) {
        (void)snprintf(reply->why, sizeof(reply->why), "%s", curl_easy_strerror(code));
        return;
    }
    char *name = s3_xml_text(buf_view(&reply->body), "Code");
    char *message = s3_xml_text(buf_view(&reply->body), "Message");
    (void)snprintf(reply->why, sizeof(reply->why), "the server says %ld%s%s%s%s", reply->status,
                   name != NULL ? " " : "", name != NULL ? name : "", message != NULL ? ": " : "",
                   message != NULL ? message : "");
    free(name);
    free(message);
}

/* Some answers begin with 200 before it is known what becomes of the request. */
static bool is_late_error(const struct s3_reply *reply, const struct s3_request *request)
{
    size_t at = 0;
    struct bytes found;
    return strcmp(request->method, "POST") == 0 &&
           s3_xml_next(buf_view(&reply->body), "Error", &at, &found);
}

/* 1: done; 0: not; -1: not, and to try again may help. */
static int try_call(struct s3_client *client, const struct s3_request *request,
                    const struct curl_slist *headers, const char *url)
{
    struct s3_reply *reply = client->reply;
    buf_clear(&reply->body);
    reply->status = 0;
    reply->total_bytes = 0;
    reply->etag[0] = '\0';
    reply->why[0] = '\0';
    client->body_bytes_max = ANSWER_BYTES_MAX + (size_t)request->range_bytes;
    set_request(client, request, headers, url);
    CURLcode code = curl_easy_perform(client->curl);
    if (code == CURLE_OK) {
        (void)curl_easy_getinfo(client->curl, CURLINFO_RESPONSE_CODE, &reply->status);
    }
    bool late = code == CURLE_OK && is_late_error(reply, request);
    if (code == CURLE_OK && reply->status / 100 == 2 && !late) {
        return 1;
    }
    describe(reply, code);
    bool final = code == CURLE_PEER_FAILED_VERIFICATION || code == CURLE_SSL_CACERT_BADFILE ||
                 code == CURLE_WRITE_ERROR || code == CURLE_URL_MALFORMAT;
    return final || (code == CURLE_OK && !late && reply->status < 500 && reply->status != 429 &&
                     reply->status != 408)
               ? 0
               : -1;
}

/* ---- all of them ---- */

/* The sum of what is sent, which is signed, too: the server refuses a body that arrived otherwise. */
static struct curl_slist *add_sum(struct curl_slist *headers, struct bytes body)
{
    uint8_t sum[EVP_MAX_MD_SIZE];
    unsigned size = 0;
    struct buf line = {0};
    ASSERT(EVP_Digest(body.data, body.size, sum, &size, EVP_sha256(), NULL) == 1);
    buf_printf(&line, "x-amz-content-sha256: ");
    for (unsigned i = 0; i < size; i++) {
        buf_printf(&line, "%02x", sum[i]);
    }
    buf_append(&line, "", 1);
    headers = curl_slist_append(headers, (const char *)line.data);
    buf_deinit(&line);
    return headers;
}

static struct curl_slist *headers_for(const struct s3_access *access, struct bytes body)
{
    struct buf token = {0};
    struct curl_slist *headers = add_sum(NULL, body);
    headers = curl_slist_append(headers, "Content-Type: application/octet-stream");
    if (access->token != NULL) {
        buf_printf(&token, "x-amz-security-token: %s", access->token);
        buf_append(&token, "", 1);
        headers = curl_slist_append(headers, (const char *)token.data);
        buf_deinit(&token);
    }
    ASSERT(headers != NULL);
    return headers;
}

bool s3_client_call(struct s3_client *client, const struct s3_request *request,
                    struct s3_reply *reply)
{
    struct buf url = {0};
    struct curl_slist *headers = headers_for(&client->access, request->body);
    buf_printf(&url, "%s/", client->access.endpoint);
    s3_encode(&url, client->bucket, false);
    buf_append(&url, "/", request->key[0] != '\0' ? 1 : 0);
    s3_encode(&url, request->key, true);
    buf_printf(&url, "%s%s", request->query[0] != '\0' ? "?" : "", request->query);
    buf_append(&url, "", 1);
    client->reply = reply;
    int done = -1;
    uint64_t pause_ns = PAUSE_MIN_NS;
    for (uint32_t i = 0; i < TRIES_MAX && done < 0; i++) {
        if (i > 0) {
            const struct timespec pause = {.tv_sec = (time_t)(pause_ns / NS_PER_S),
                                           .tv_nsec = (long)(pause_ns % NS_PER_S)};
            (void)nanosleep(&pause, NULL);
            pause_ns *= 2;
        }
        done = try_call(client, request, headers, (const char *)url.data);
    }
    client->reply = NULL;
    curl_slist_free_all(headers);
    buf_deinit(&url);
    return done > 0;
}

void s3_reply_deinit(struct s3_reply *reply)
{
    buf_deinit(&reply->body);
}
