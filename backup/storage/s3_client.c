/* See s3_client.h. */
#include "backup/storage/s3_client.h"

#include "backup/storage/s3_sign.h"
#include "base/clock.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { RENEW_EARLY_MS = 5 * 60 * 1000, RENEW_INTERVAL_MS_MIN = 1000 };

struct s3_client {
    struct s3_http *http;
    struct s3_access access;
    char *bucket;
    uint64_t renew_ms;   /* Unix time at which the credentials are due for renewal */
    char renew_why[256]; /* why the last renewal failed; "": it did not */
};

static uint64_t wall_ms(void)
{
    return clock_wall_ns(clock_system()) / NS_PER_MS;
}

/* ---- credentials ---- */

static void schedule_renewal(struct s3_client *client)
{
    uint64_t now_ms = wall_ms();
    uint64_t expires_ms = client->access.credentials.expires_ms;
    uint64_t left_ms = expires_ms > now_ms ? expires_ms - now_ms : 0;
    uint64_t wait_ms = left_ms / 2 > RENEW_EARLY_MS ? left_ms - RENEW_EARLY_MS : left_ms / 2;
    wait_ms = wait_ms > RENEW_INTERVAL_MS_MIN ? wait_ms : RENEW_INTERVAL_MS_MIN;
    client->renew_ms = expires_ms != 0 ? now_ms + wait_ms : UINT64_MAX;
}

static bool differ(const char *a, const char *b)
{
    return strcmp(a != NULL ? a : "", b != NULL ? b : "") != 0;
}

/* Returns whether the credentials have changed. After a failure the old ones stay in use. */
static bool renew(struct s3_client *client)
{
    struct s3_credentials *old = &client->access.credentials;
    struct s3_credentials fresh = {0};
    bool changed = false;
    client->renew_why[0] = '\0';
    if (s3_access_credentials(&client->access, &fresh, client->renew_why,
                              sizeof(client->renew_why))) {
        changed = differ(old->key_id, fresh.key_id) || differ(old->secret, fresh.secret) ||
                  differ(old->token, fresh.token);
        s3_credentials_deinit(old);
        *old = fresh;
    } else {
        s3_credentials_deinit(&fresh);
    }
    schedule_renewal(client);
    return changed;
}

/* Renews credentials that the server has rejected. Returns whether another attempt may succeed.
 * *renewed keeps a missing permission from causing a renewal for every attempt. */
static bool recover(struct s3_client *client, struct s3_reply *reply, bool *renewed)
{
    bool expired = strcmp(reply->code, "ExpiredToken") == 0 ||
                   strcmp(reply->code, "TokenRefreshRequired") == 0;
    bool rejected =
        reply->status == 401 || reply->status == 403 || strcmp(reply->code, "InvalidToken") == 0;
    if (client->access.credentials.fixed || !(expired || (rejected && !*renewed))) {
        return false;
    }
    *renewed = renew(client);
    bool failed = client->renew_why[0] != '\0';
    if (failed) {
        size_t size = strlen(reply->why);
        (void)snprintf(reply->why + size, sizeof(reply->why) - size, "; %s", client->renew_why);
    }
    /* The program that renews a credentials file may be late, or may be writing it right now. */
    return *renewed || expired || failed;
}

/* ---- requests ---- */

struct s3_client *s3_client_create(struct s3_access *access, const char *bucket)
{
    struct s3_client *client = mem_calloc(1, sizeof(*client));
    client->http = s3_http_create();
    client->access = *access;
    *access = (struct s3_access){0};
    client->bucket = mem_strdup(bucket);
    schedule_renewal(client);
    return client;
}

void s3_client_destroy(struct s3_client *client)
{
    s3_http_destroy(client->http);
    s3_access_deinit(&client->access);
    free(client->bucket);
    free(client);
}

/* A long-term access key is not sent: it only signs the request. */
static const char *secret_of(const struct s3_access *access)
{
    if (access->credentials.token != NULL) {
        return "the session token";
    }
    return access->objects_are_encrypted ? NULL : "an unencrypted backup";
}

static enum s3_result send_signed(struct s3_client *client, const struct s3_request *request,
                                  struct s3_reply *reply)
{
    const struct s3_access *access = &client->access;
    struct buf url = {0};
    struct buf headers = {0};
    s3_access_url(access, client->bucket, request->key, &url);
    buf_append(&url, "", 1);
    char *host = mem_strdup(strstr((const char *)url.data, "//") + 2);
    size_t host_size = strcspn(host, "/");
    char *path = mem_strdup(host + host_size);
    host[host_size] = '\0';
    s3_sign(&(struct s3_sign_request){.method = request->method,
                                      .host = host,
                                      .path = path,
                                      .query = request->query,
                                      .body = request->body,
                                      .region = access->region,
                                      .time = (time_t)(wall_ms() / 1000)},
            &access->credentials, &headers);
    if (request->if_etag != NULL && request->if_etag[0] != '\0') {
        buf_printf(&headers, "If-Match: %s\n", request->if_etag);
    } else if (request->if_etag != NULL) {
        buf_printf(&headers, "If-None-Match: *\n");
    }
    buf_append(&headers, "", 1);
    if (request->query[0] != '\0') {
        url.data[url.size - 1] = '?';
        buf_append(&url, request->query, strlen(request->query) + 1);
    }
    const struct s3_http_request signed_request = {.method = request->method,
                                                   .url = (const char *)url.data,
                                                   .headers = (const char *)headers.data,
                                                   .body = request->body,
                                                   .range_from = request->range_from,
                                                   .range_bytes = request->range_bytes,
                                                   .ca_bundle = access->ca_bundle,
                                                   .secret = secret_of(access)};
    enum s3_result result = s3_http_send(client->http, &signed_request, reply);
    free(path);
    free(host);
    buf_deinit(&headers);
    buf_deinit(&url);
    return result;
}

bool s3_client_call(struct s3_client *client, const struct s3_request *request,
                    struct s3_reply *reply)
{
    enum s3_result result = S3_RETRY;
    bool renewed = false;
    if (wall_ms() >= client->renew_ms) {
        (void)renew(client);
    }
    for (uint32_t attempt = 0; result == S3_RETRY && s3_http_back_off(attempt); attempt++) {
        result = send_signed(client, request, reply);
        if (result == S3_FAILED && recover(client, reply, &renewed)) {
            result = S3_RETRY;
        }
    }
    return result == S3_DONE;
}
