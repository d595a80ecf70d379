/* See metrics.h. */
#include "gateway/common/process/metrics.h"

#include "base/metrics.h"
#include "base/node/self_report.h"
#include "gateway/common/net/listener.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/loop.h"
#include "server/monitor/http/exporter.h"
#include "server/monitor/http/process_metrics.h"

static struct exporter *exporter; /* runs until the process exits */
static void (*append_labeled)(struct buf *out);
static double started_unix_s;

static void write_metrics(void *context, struct buf *out)
{
    (void)context;
    const struct process_metrics process = {
        .version = SHARDKV_VERSION,
        .port = gateway_listener_port(),
        .started_unix_s = started_unix_s,
    };
    metrics_text(out);
    if (append_labeled != NULL) {
        append_labeled(out);
    }
    process_metrics_text(&process, out);
}

bool gateway_metrics_open(void (*append)(struct buf *out), char *why, size_t why_size)
{
    const struct gateway_options *options = gateway_options();
    const struct exporter_security security = {.tls = options->cluster_tls,
                                               .wants_tls = options->metrics_tls,
                                               .insecure = options->insecure};
    append_labeled = append;
    started_unix_s = (double)loop_unix_ms() / 1000;
    int error = exporter_open(options->metrics, &security, write_metrics, NULL, &exporter);
    if (error != 0) {
        snprintf(why, why_size, "cannot serve --metrics=%s: %s", options->metrics,
                 error == ERR_EXISTS        ? "the address is in use"
                 : error == ERR_UNSUPPORTED ? "--tls-cert or --tls-key is unusable"
                                            : "it is not an address of this machine");
    } else {
        self_report_metrics_port(exporter_port(exporter));
    }
    return error == 0;
}
