/* See exporter.h. */
#include "server/monitor/http/exporter.h"

#include "server/monitor/http/http.h"

#include <stdlib.h>
#include <string.h>

enum { UNSENT_BYTES_MAX = 96 * 1024 * 1024 };

struct exporter {
    struct http_server *server;
    exporter_tell_fn tell;
    void *context;
};

static struct http_response handle(void *context, const struct http_request *request)
{
    const struct exporter *exporter = context;
    if (strcmp(request->path, "/metrics") != 0) {
        return http_text(HTTP_NOT_FOUND, "The metrics are at /metrics.\n");
    }
    struct buf text = {0};
    exporter->tell(exporter->context, &text);
    return (struct http_response){.status = HTTP_OK,
                                  .content_type = "text/plain; version=0.0.4; charset=utf-8",
                                  .body = blob_take_buf(&text)};
}

int exporter_open(const char *address, const struct exporter_tls *tls, exporter_tell_fn tell,
                  void *context, struct exporter **out)
{
    struct exporter *exporter = mem_calloc(1, sizeof(*exporter));
    exporter->tell = tell;
    exporter->context = context;
    struct rpc_tls_files files = {0};
    if (tls != NULL) {
        files = (struct rpc_tls_files){.certificate = tls->certificate, .key = tls->key};
    }
    const struct http_options options = {
        .address = address,
        .tls = tls != NULL ? &files : NULL,
        .pending_per_address_max = EXPORTER_CONNECTIONS_MAX,
        .unsent_bytes_max = UNSENT_BYTES_MAX,
        .idle_timeout_s = EXPORTER_PATIENCE_S,
        .usage = "GET /metrics\n",
        .handle = handle,
        .context = exporter,
    };
    int error = http_open(&options, &exporter->server);
    if (error != 0) {
        free(exporter);
        return error;
    }
    *out = exporter;
    return 0;
}

uint16_t exporter_port(const struct exporter *exporter)
{
    return http_port(exporter->server);
}

void exporter_close(struct exporter *exporter)
{
    if (exporter != NULL) {
        http_close(exporter->server);
        free(exporter);
    }
}
