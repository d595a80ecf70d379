/* See exporter.h. */
#include "server/monitor/http/exporter.h"

#include "base/exposure.h"

#include <stdlib.h>
#include <string.h>

enum { UNSENT_BYTES_MAX = 96 * 1024 * 1024 };

struct exporter {
    struct http_server *server;
    exporter_tell_fn tell;
    void *context;
    http_admit_fn admit; /* NULL: clients need no credentials */
    void *admit_context;
};

static struct http_response admit_certified(void *context, const struct http_request *request)
{
    (void)context;
    return request->certificate.state == HTTP_CERTIFICATE_VERIFIED
               ? (struct http_response){.status = HTTP_OK}
               : http_text(HTTP_FORBIDDEN, "Present a client certificate of the cluster's CA.\n");
}

static struct http_response handle(void *context, const struct http_request *request)
{
    const struct exporter *exporter = context;
    if (exporter->admit != NULL) {
        struct http_response verdict = exporter->admit(exporter->admit_context, request);
        if (verdict.status != HTTP_OK) {
            return verdict;
        }
    }
    if (strcmp(request->path, "/metrics") != 0) {
        return http_text(HTTP_NOT_FOUND, "The metrics are at /metrics.\n");
    }
    struct buf text = {0};
    exporter->tell(exporter->context, &text);
    return (struct http_response){.status = HTTP_OK,
                                  .content_type = "text/plain; version=0.0.4; charset=utf-8",
                                  .body = blob_take_buf(&text)};
}

int exporter_open(const char *address, const struct exporter_security *security,
                  exporter_tell_fn tell, void *context, struct exporter **out)
{
    struct exporter_security chosen = security != NULL ? *security : (struct exporter_security){0};
    bool is_protected = exposure_needs_protection(address, chosen.insecure);
    if (is_protected && chosen.tls.ca == NULL) {
        return ERR_UNSUPPORTED;
    }
    struct exporter *exporter = mem_calloc(1, sizeof(*exporter));
    exporter->tell = tell;
    exporter->context = context;
    if (is_protected) {
        exporter->admit = chosen.admit != NULL ? chosen.admit : admit_certified;
        exporter->admit_context = chosen.admit_context;
    } else {
        chosen.tls.ca = NULL; /* so that clients are not asked for a certificate */
    }
    const struct http_options options = {
        .address = address,
        .tls = is_protected || chosen.wants_tls ? &chosen.tls : NULL,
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
