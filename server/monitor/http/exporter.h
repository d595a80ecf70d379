/* The metrics over HTTP: GET /metrics, in Prometheus' text format. One thread of its own, so
 * that whoever asks slowly, or reads nothing, holds up nobody but others who ask for metrics,
 * and those not for long. */
#ifndef MONITOR_EXPORTER_H
#define MONITOR_EXPORTER_H

#include "base/bytes.h"
#include "base/error.h"

struct exporter;

/* Paths of PEM files, which must outlive the exporter. Renewed files apply to new connections. */
struct exporter_tls {
    const char *certificate;
    const char *key;
};

enum {
    EXPORTER_CONNECTIONS_MAX = 512, /* of one address; a further one replaces its oldest */
    EXPORTER_PATIENCE_S = 10,       /* who sends or takes nothing for so long is ended */
};

/* Appends the whole text. On the exporter's thread. */
typedef void (*exporter_tell_fn)(void *context, struct buf *out);

/* Listens on "host:port" (checked by parse_listen_address; port 0 picks one) and answers from
 * now on; with `tls` over HTTPS, to everybody, whether or not he has a certificate. ERR_EXISTS: the
 * address is in use; ERR_INVALID: it is not one of this machine; ERR_UNSUPPORTED: the certificate
 * and its key cannot be used, or TLS not at all. gives *out. */
int exporter_open(const char *address, const struct exporter_tls *tls, exporter_tell_fn tell,
                  void *context, struct exporter **out) MUST_USE;
uint16_t exporter_port(const struct exporter *exporter);
/* takes; waits until `tell` has returned for the last time. NULL is fine. */
void exporter_close(struct exporter *exporter);

#endif
