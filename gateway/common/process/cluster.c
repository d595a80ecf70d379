/* See cluster.h. */
#include "gateway/common/process/cluster.h"

#include "base/clock.h"
#include "client/access/writer.h"
#include "client/settings/open.h"
#include "gateway/common/process/options.h"

enum { TIMEOUT_MS_MAX = 10 * 1000 };

uint32_t gateway_login_timeout_ms(void)
{
    uint64_t configured_ms = gateway_options()->timeout_ns / NS_PER_MS;
    return configured_ms < TIMEOUT_MS_MAX ? (uint32_t)configured_ms : TIMEOUT_MS_MAX;
}

int gateway_open_client(const char *token, struct skv_client **out, char why[SKV_ERROR_TEXT_BYTES])
{
    const struct gateway_options *gateway = gateway_options();
    const struct skv_options options = {
        .controllers = gateway->controllers,
        .cluster = gateway->cluster,
        .outstanding_max = GATEWAY_OUTSTANDING_MAX,
        .outstanding_bytes_max = GATEWAY_OUTSTANDING_BYTES_MAX,
        .open_timeout_ms = gateway_login_timeout_ms(),
        .tls_ca_file = gateway->cluster_tls.ca,
        .tls_certificate_file = gateway->cluster_tls.certificate,
        .tls_key_file = gateway->cluster_tls.key,
    };
    const struct skv_login login = {
        .size = sizeof(login),
        .token = token,
        .token_file = token == NULL ? gateway->token_file : NULL,
    };
    int code = client_open_exact(&options, &login, out, why, SKV_ERROR_TEXT_BYTES);
    if (code == SKV_OK) {
        client_declare_gateway(*out);
    }
    return code;
}
