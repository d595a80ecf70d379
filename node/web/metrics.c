/* See metrics.h. */
#include "node/web/metrics.h"

#include "base/assert.h"
#include "node/web/exposition.h"

#include <curl/curl.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

enum { SCRAPE_TIMEOUT_MS = 2000, POLL_MS = 100, TEXT_BYTES_MAX = 32 * 1024 * 1024 };

#define UP_HEADER                                                                                  \
    "# HELP shardkv_replica_up 1 if the node could read the metrics of this replica\n"             \
    "# TYPE shardkv_replica_up gauge\n"

struct scrape {
    CURL *transfer; /* NULL: it could not start */
    struct buf text;
    bool succeeded;
};

static size_t on_data(char *data, size_t size, size_t count, void *context)
{
    struct buf *text = context;
    if (size * count > TEXT_BYTES_MAX - text->size) {
        return 0; /* fails the transfer */
    }
    buf_append(text, data, size * count);
    return size * count;
}

static void start_scrape(CURLM *multi, uint16_t port, struct scrape *scrape)
{
    char url[64];
    (void)snprintf(url, sizeof(url), "http://127.0.0.1:%u/metrics", (unsigned)port);
    CURL *transfer = curl_easy_init();
    if (transfer == NULL || curl_easy_setopt(transfer, CURLOPT_URL, url) != CURLE_OK ||
        curl_easy_setopt(transfer, CURLOPT_PROXY, "") != CURLE_OK || /* overrides http_proxy */
        curl_easy_setopt(transfer, CURLOPT_NOSIGNAL, 1L) != CURLE_OK ||
        curl_easy_setopt(transfer, CURLOPT_TIMEOUT_MS, (long)SCRAPE_TIMEOUT_MS) != CURLE_OK ||
        curl_easy_setopt(transfer, CURLOPT_WRITEFUNCTION, on_data) != CURLE_OK ||
        curl_easy_setopt(transfer, CURLOPT_WRITEDATA, &scrape->text) != CURLE_OK ||
        curl_easy_setopt(transfer, CURLOPT_PRIVATE, scrape) != CURLE_OK ||
        curl_multi_add_handle(multi, transfer) != CURLM_OK) {
        curl_easy_cleanup(transfer);
        return;
    }
    scrape->transfer = transfer;
}

static void finish_scrapes(CURLM *multi)
{
    int running = 0;
    while (curl_multi_perform(multi, &running) == CURLM_OK && running > 0 &&
           curl_multi_poll(multi, NULL, 0, POLL_MS, NULL) == CURLM_OK) {
    }
    int remaining = 0;
    for (const CURLMsg *message; (message = curl_multi_info_read(multi, &remaining)) != NULL;) {
        char *scrape = NULL;
        long status = 0;
        if (message->msg == CURLMSG_DONE && message->data.result == CURLE_OK &&
            curl_easy_getinfo(message->easy_handle, CURLINFO_PRIVATE, &scrape) == CURLE_OK &&
            curl_easy_getinfo(message->easy_handle, CURLINFO_RESPONSE_CODE, &status) == CURLE_OK) {
            ((struct scrape *)scrape)->succeeded = status == 200;
        }
    }
}

static void init_curl(void)
{
    (void)curl_global_init(CURL_GLOBAL_DEFAULT); /* after a failure, no transfer starts */
}

static void scrape_all(const struct metrics_source *sources, size_t count, struct scrape *scrapes)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, init_curl);
    CURLM *multi = curl_multi_init();
    if (multi == NULL) {
        return;
    }
    for (size_t i = 0; i < count; i++) {
        if (sources[i].port != 0) {
            start_scrape(multi, sources[i].port, &scrapes[i]);
        }
    }
    finish_scrapes(multi);
    for (size_t i = 0; i < count; i++) {
        if (scrapes[i].transfer != NULL) {
            curl_multi_remove_handle(multi, scrapes[i].transfer);
            curl_easy_cleanup(scrapes[i].transfer);
        }
    }
    curl_multi_cleanup(multi);
}

static struct exposition_labels labels_of(const struct metrics_source *source)
{
    struct exposition_labels labels;
    if (source->gateway != NULL) {
        (void)snprintf(labels.group, sizeof(labels.group), "%s", source->gateway);
        (void)snprintf(labels.server, sizeof(labels.server), "%s", source->gateway);
        return labels;
    }
    (void)snprintf(labels.group, sizeof(labels.group), "%" PRIu64, source->group_id);
    if (source->group_id == 0) {
        (void)snprintf(labels.server, sizeof(labels.server), "c%" PRIu64, source->replica_id);
    } else {
        (void)snprintf(labels.server, sizeof(labels.server), "g%" PRIu64 "-%" PRIu64,
                       source->group_id, source->replica_id);
    }
    return labels;
}

void metrics_merge(const struct metrics_source *sources, size_t count, struct buf *out)
{
    struct scrape *scrapes = mem_calloc(count + 1, sizeof(*scrapes));
    scrape_all(sources, count, scrapes);
    struct exposition merged = {0};
    for (size_t i = 0; i < count; i++) {
        const struct exposition_labels labels = labels_of(&sources[i]);
        bool up =
            scrapes[i].succeeded && exposition_add(&merged, buf_view(&scrapes[i].text), &labels);
        const char *gauge =
            up ? UP_HEADER "shardkv_replica_up 1\n" : UP_HEADER "shardkv_replica_up 0\n";
        bool added = exposition_add(&merged, bytes_of_string(gauge), &labels);
        ASSERT(added);
    }
    exposition_write(&merged, out);
    exposition_deinit(&merged);
    for (size_t i = 0; i < count; i++) {
        buf_deinit(&scrapes[i].text);
    }
    free(scrapes);
}
