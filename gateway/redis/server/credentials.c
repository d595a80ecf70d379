/* See credentials.h. */
#include "gateway/redis/server/credentials.h"

#include "base/clock.h"
#include "client/settings/login_check.h"
#include "client/settings/open.h"
#include "gateway/redis/server/options.h"
#include "gateway/redis/storage/store.h"

#include <string.h>

enum { TIMEOUT_MS_MAX = 10 * 1000, CONTROLLERS_TIMEOUT_MS = 1000 };

#define INVALID_TOKEN                                                                              \
    "shardkv-redis-probe.0000000000000000000000000000000000000000000000000000000000000000"

static uint32_t timeout_ms(void)
{
    uint64_t configured_ms = gateway_options()->timeout_ns / NS_PER_MS;
    return configured_ms < TIMEOUT_MS_MAX ? (uint32_t)configured_ms : TIMEOUT_MS_MAX;
}

static int open_client(const char *token, struct skv_client **out, char why[SKV_ERROR_TEXT_BYTES])
{
    const struct gateway_options *gateway = gateway_options();
    const struct skv_options options = {
        .controllers = gateway->controllers,
        .cluster = gateway->cluster,
        .outstanding_max = STORE_OUTSTANDING_MAX,
        .outstanding_bytes_max = STORE_OUTSTANDING_BYTES_MAX,
        .open_timeout_ms = timeout_ms(),
        .tls_ca_file = gateway->cluster_tls.ca,
        .tls_certificate_file = gateway->cluster_tls.certificate,
        .tls_key_file = gateway->cluster_tls.key,
    };
    const struct skv_login login = {
        .size = sizeof(login),
        .token = token,
        .token_file = token == NULL ? gateway->token_file : NULL,
    };
    return client_open_exact(&options, &login, out, why, SKV_ERROR_TEXT_BYTES);
}

static int check_authorization(struct credentials_check *check)
{
    struct skv_client *client = NULL;
    int code = open_client(INVALID_TOKEN, &client, check->why);
    if (code == SKV_OK) {
        skv_close(client);
        snprintf(check->why, sizeof(check->why), "authorization is disabled");
        return SKV_UNSUPPORTED;
    }
    if (code != SKV_DENIED) {
        return code;
    }
    /* Authorization may have been enabled only after the token was accepted. */
    return client_check_login(check->client, timeout_ms(), check->why, sizeof(check->why));
}

/* Lets known users connect while the controllers are down. The user need not have permission for
 * the key, because a refusal says whether the token was valid. */
static int check_with_group(struct credentials_check *check)
{
    const char *key = redis_options()->key_prefix;
    struct skv_result result;
    int code = skv_get(check->client, key, strlen(key), timeout_ms(), &result);
    skv_result_free(&result);
    if (code == SKV_DENIED) {
        skv_denied(check->client, check->why, sizeof(check->why));
        return strstr(check->why, "' has no permission") != NULL ? SKV_OK : SKV_DENIED;
    }
    return code == SKV_NOT_FOUND || code == SKV_SLOW_DOWN ? SKV_OK : code;
}

void credentials_recheck(void *context)
{
    struct credentials_check *check = context;
    check->code =
        client_check_login(check->client, CONTROLLERS_TIMEOUT_MS, check->why, sizeof(check->why));
}

void credentials_verify(void *context)
{
    struct credentials_check *check = context;
    bool is_new = check->client == NULL;
    check->code = is_new ? open_client(check->token, &check->client, check->why)
                         : client_check_login(check->client, CONTROLLERS_TIMEOUT_MS, check->why,
                                              sizeof(check->why));
    if (check->code == SKV_OK && check->require_authorization) {
        check->code = check_authorization(check);
    }
    bool is_decided =
        check->code == SKV_OK || check->code == SKV_DENIED || check->code == SKV_UNSUPPORTED;
    if (!is_new && !is_decided) {
        check->code = check_with_group(check);
    }
    if (is_new && check->code != SKV_OK) {
        skv_close(check->client);
        check->client = NULL;
    }
}
