/* See web.h. Each connection has a thread, so neither a slow client nor a slow report delays the
 * other requests. Every request is authorized again, because a page keeps its connection open. */
#include "node/web/web.h"

#include "node/web/static_files.h"
#include "server/auth/report_view.h"
#include "server/monitor/http_access.h"

#include <arpa/inet.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    SLOT_COUNT = 256,
    PENDING_PER_ADDRESS_MAX = 256,
    IDLE_TIMEOUT_S = 10,
    HOST_BYTES_MAX = 256,
};
#define REPORT_LIFETIME_NS NS_PER_S

struct web {
    struct web_options options;
    struct http_server *server;

    pthread_mutex_t mutex;
    pthread_cond_t refreshed;
    bool is_refreshing;
    uint64_t refresh_count;
    struct blob *report; /* NULL: none yet */
    uint64_t report_at_ns;
};

static const struct http_header HEADERS[] = {
    {"Content-Security-Policy",
     "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; "
     "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
     "require-trusted-types-for 'script'"},
    {"X-Content-Type-Options", "nosniff"},
    {"Cache-Control", "no-store"},
    {"Referrer-Policy", "no-referrer"},
    {"Cross-Origin-Resource-Policy", "same-origin"},
    {NULL, NULL},
};

static const struct {
    const char *path;
    const char *content_type;
    const struct bytes *contents;
} FILES[] = {
    {"/", "text/html; charset=utf-8", &web__index_html},
    {"/style.css", "text/css; charset=utf-8", &web__style_css},
    {"/app.js", "text/javascript; charset=utf-8", &web__app_js},
};

/* ---- authorization ---- */

/* Extracts the host from "host", "host:port" or "[host]:port". */
static void host_of(const char *authority, char out[HOST_BYTES_MAX])
{
    bool bracketed = authority[0] == '[';
    const char *host = authority + (bracketed ? 1 : 0);
    (void)snprintf(out, HOST_BYTES_MAX, "%.*s", (int)strcspn(host, bracketed ? "]" : ":"), host);
}

/* A foreign site can point its own name at 127.0.0.1, and then read this server as same-origin.
 * Its requests carry that name. Any port is allowed, for SSH tunnels. */
static bool is_own_host(const struct web *web, const char *header)
{
    if (header == NULL) { /* browsers always send it */
        return true;
    }
    char host[HOST_BYTES_MAX];
    char own[HOST_BYTES_MAX];
    struct in6_addr address;
    host_of(header, host);
    host_of(web->options.address, own);
    return strcasecmp(host, "localhost") == 0 || strcasecmp(host, own) == 0 ||
           inet_pton(AF_INET, host, &address) == 1 || inet_pton(AF_INET6, host, &address) == 1;
}

/* ---- content ---- */

/* gives. Requests that arrive during a refresh share its result. */
static struct blob *current_report(struct web *web)
{
    pthread_mutex_lock(&web->mutex);
    if (web->is_refreshing) {
        for (uint64_t seen = web->refresh_count; web->refresh_count == seen;) {
            pthread_cond_wait(&web->refreshed, &web->mutex);
        }
    } else if (web->report == NULL ||
               clock_now_ns(clock_system()) - web->report_at_ns >= REPORT_LIFETIME_NS) {
        web->is_refreshing = true;
        pthread_mutex_unlock(&web->mutex);
        struct buf json = {0};
        web->options.report(web->options.context, &json);
        pthread_mutex_lock(&web->mutex);
        blob_unref(web->report);
        web->report = blob_take_buf(&json);
        web->report_at_ns = clock_now_ns(clock_system());
        web->refresh_count++;
        web->is_refreshing = false;
        pthread_cond_broadcast(&web->refreshed);
    }
    struct blob *report = blob_ref(web->report);
    pthread_mutex_unlock(&web->mutex);
    return report;
}

/* gives. The node has fetched the report as a server, so it names all users. */
static struct blob *report_for(struct web *web, const struct http_viewer *viewer)
{
    struct blob *whole = current_report(web);
    if (!viewer->is_restricted) {
        return whole;
    }
    struct bytes json = blob_view(whole);
    json_t *report = json_loadb((const char *)json.data, json.size, 0, NULL);
    blob_unref(whole);
    report_view_restrict(report, viewer->user);
    char *text = json_dumps(report, JSON_COMPACT);
    struct blob *restricted = blob_copy(bytes_of_string(text != NULL ? text : ""));
    free(text);
    json_decref(report);
    return restricted;
}

static struct http_response find_content(struct web *web, const struct http_request *request,
                                         const struct http_viewer *viewer)
{
    if (strcmp(request->path, "/report.json") == 0) {
        return (struct http_response){
            .status = HTTP_OK, .content_type = "application/json", .body = report_for(web, viewer)};
    }
    for (size_t i = 0; i < sizeof(FILES) / sizeof(FILES[0]); i++) {
        if (strcmp(request->path, FILES[i].path) == 0) {
            return (struct http_response){.status = HTTP_OK,
                                          .content_type = FILES[i].content_type,
                                          .body = blob_copy(*FILES[i].contents)};
        }
    }
    return http_text(HTTP_NOT_FOUND, "The status page is at /.\n");
}

static struct http_response handle(void *context, const struct http_request *request)
{
    struct web *web = context;
    struct http_viewer viewer = {0};
    if (web->options.tls != NULL) {
        struct http_response verdict = http_access_identify(web->options.auth, request, &viewer);
        if (verdict.status != HTTP_OK) {
            return verdict;
        }
    } else if (request->listens_on_loopback && !is_own_host(web, request->host)) {
        return http_text(HTTP_FORBIDDEN, "Unknown host name. Use localhost or an IP address.\n");
    }
    struct http_response response = find_content(web, request, &viewer);
    response.account = viewer.account;
    return response;
}

/* ---- lifecycle ---- */

int web_open(const struct web_options *options, struct web **out)
{
    if (options->tls != NULL && options->tls->ca == NULL) {
        return ERR_UNSUPPORTED;
    }
    struct web *web = mem_calloc(1, sizeof(*web));
    web->options = *options;
    pthread_mutex_init(&web->mutex, NULL);
    pthread_cond_init(&web->refreshed, NULL);
    const struct http_options http = {
        .address = options->address,
        .tls = options->tls,
        .is_concurrent = true,
        .pending_per_address_max = PENDING_PER_ADDRESS_MAX,
        .slot_count = SLOT_COUNT,
        .idle_timeout_s = IDLE_TIMEOUT_S,
        .headers = HEADERS,
        .usage = "The status page is read-only. Use GET or HEAD.\n",
        .handle = handle,
        .context = web,
    };
    int error = http_open(&http, &web->server);
    if (error != 0) {
        web_close(web);
        return error;
    }
    *out = web;
    return 0;
}

void web_close(struct web *web)
{
    if (web == NULL) {
        return;
    }
    http_close(web->server);
    blob_unref(web->report);
    pthread_cond_destroy(&web->refreshed);
    pthread_mutex_destroy(&web->mutex);
    free(web);
}
