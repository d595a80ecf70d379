/* See credentials.h. */
#include "gateway/redis/server/credentials.h"

#include "client/settings/login_check.h"
#include "gateway/common/process/cluster.h"
#include "gateway/redis/server/options.h"

#include <string.h>

enum { CONTROLLERS_TIMEOUT_MS = 1000 };

#define INVALID_TOKEN                                                                              \
    "shardkv-redis-probe.0000000000000000000000000000000000000000000000000000000000000000"

static int check_authorization(struct credentials_check *check)
{
    struct skv_client *client = NULL;
    int code = gateway_open_client(INVALID_TOKEN, &client, check->why);
    if (code == SKV_OK) {
        skv_close(client);
        snprintf(check->why, sizeof(check->why), "authorization is disabled");
        return SKV_UNSUPPORTED;
    }
    if (code != SKV_DENIED) {
        return code;
    }
    /* Authorization may have been enabled only after the token was accepted. */
    return client_check_login(check->client, gateway_login_timeout_ms(), check->why,
                              sizeof(check->why));
}

/* Lets known users connect while the controllers are down. The user need not have permission for
 * the key, because a refusal says whether the token was valid. */
static int check_with_group(struct credentials_check *check)
{
    const char *key = redis_options()->key_prefix;
    struct skv_result result;
    int code = skv_get(check->client, key, strlen(key), gateway_login_timeout_ms(), &result);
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
    check->code = is_new ? gateway_open_client(check->token, &check->client, check->why)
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
