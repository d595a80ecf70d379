/* The metrics over HTTP: GET /metrics, in Prometheus' text format. One thread of its own, so
 * that whoever asks slowly, or reads nothing, holds up nobody but others who ask for metrics,
 * and those not for long. */
#ifndef MONITOR_EXPORTER_H
#define MONITOR_EXPORTER_H

#include "server/monitor/http/http.h"

struct exporter;

/* Where base/exposure.h demands it, the exporter uses HTTPS and authenticates its clients. */
struct exporter_security {
    /* All NULL without TLS. The paths must outlive the exporter. Renewed files apply to new
     * connections. */
    struct rpc_tls_files tls;
    bool wants_tls; /* also where that is not demanded; clients then need no credentials */
    bool insecure;
    http_admit_fn admit; /* NULL: every certificate of the CA is admitted */
    void *admit_context;
};

enum {
    EXPORTER_CONNECTIONS_MAX = 512, /* of one address; a further one replaces its oldest */
    EXPORTER_PATIENCE_S = 10,       /* who sends or takes nothing for so long is ended */
};

/* Appends the whole text. On the exporter's thread. */
typedef void (*exporter_tell_fn)(void *context, struct buf *out);

/* Listens on "host:port" (checked by parse_listen_address; port 0 picks one) and answers from
 * now on. A NULL `security` counts as zeroed. ERR_EXISTS: the address is in use; ERR_INVALID: it is
 * not one of this machine; ERR_UNSUPPORTED: TLS is needed, and its files are missing or unusable.
 * gives *out. */
int exporter_open(const char *address, const struct exporter_security *security,
                  exporter_tell_fn tell, void *context, struct exporter **out) MUST_USE;
uint16_t exporter_port(const struct exporter *exporter);
/* takes; waits until `tell` has returned for the last time. NULL is fine. */
void exporter_close(struct exporter *exporter);

#endif
