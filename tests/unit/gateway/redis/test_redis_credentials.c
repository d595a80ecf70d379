/* The verification of a token against a cluster that fails between two of its requests. */
#include "support/base_test.h"

#include "client/settings/login_check.h"
#include "gateway/redis/server/credentials.h"
#include "gateway/redis/server/options.h"

/* The linker chooses these names. */
/* NOLINTBEGIN(bugprone-reserved-identifier) */
const struct gateway_options *__wrap_gateway_options(void);
int __wrap_client_check_login(struct skv_client *client, uint32_t timeout_ms, char *why,
                              size_t why_size);
int __wrap_gateway_open_client(const char *token, struct skv_client **out,
                               char why[SKV_ERROR_TEXT_BYTES]);
int __wrap_skv_get(struct skv_client *client, const void *key, size_t key_size, uint32_t timeout_ms,
                   struct skv_result *result);
void __wrap_skv_close(struct skv_client *client);

const struct gateway_options *__wrap_gateway_options(void)
{
    static const struct gateway_options options = {0};
    return &options;
}

int __wrap_client_check_login(struct skv_client *client, uint32_t timeout_ms, char *why,
                              size_t why_size)
{
    (void)client, (void)timeout_ms;
    snprintf(why, why_size, "from the controllers");
    return mock_type(int);
}

int __wrap_gateway_open_client(const char *token, struct skv_client **out,
                               char why[SKV_ERROR_TEXT_BYTES])
{
    (void)token;
    *out = NULL;
    snprintf(why, SKV_ERROR_TEXT_BYTES, "from the controllers");
    return mock_type(int);
}

int __wrap_skv_get(struct skv_client *client, const void *key, size_t key_size, uint32_t timeout_ms,
                   struct skv_result *result)
{
    (void)client, (void)key, (void)key_size, (void)timeout_ms;
    *result = (struct skv_result){0};
    return mock_type(int);
}

void __wrap_skv_close(struct skv_client *client)
{
    (void)client;
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* The controllers accept the token, and then answer the probe with an invalid token with `probe`. */
static int verify_known_token(int probe)
{
    static char client;
    struct credentials_check check = {.client = (struct skv_client *)&client,
                                      .require_authorization = true};
    will_return(__wrap_client_check_login, SKV_OK);
    will_return(__wrap_gateway_open_client, probe);
    credentials_verify(&check);
    return check.code;
}

static void test_known_token_survives_a_failover_during_the_probe(void **state)
{
    (void)state;
    will_return(__wrap_skv_get, SKV_NOT_FOUND);
    assert_int_equal(verify_known_token(SKV_TIMEOUT), SKV_OK);
}

static void test_known_token_fails_if_its_group_is_down_too(void **state)
{
    (void)state;
    will_return(__wrap_skv_get, SKV_TIMEOUT);
    assert_int_equal(verify_known_token(SKV_TIMEOUT), SKV_TIMEOUT);
}

static void test_no_group_is_asked_if_authorization_is_disabled(void **state)
{
    (void)state;
    assert_int_equal(verify_known_token(SKV_OK), SKV_UNSUPPORTED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_known_token_survives_a_failover_during_the_probe),
        cmocka_unit_test(test_known_token_fails_if_its_group_is_down_too),
        cmocka_unit_test(test_no_group_is_asked_if_authorization_is_disabled),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
