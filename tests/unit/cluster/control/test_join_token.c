/* Join tokens, and the MACs of an enrollment. */
#include "cluster/control/join_token.h"

#include "support/base_test.h"

static struct join_key key_of(const char *token)
{
    struct join_key key;
    assert_int_equal(join_token_derive(token, &key), 0);
    return key;
}

/* Keys are stored in the topology, so the derivation must never change. The expected value is from
 * Python's hashlib.pbkdf2_hmac(). */
static void test_derive_matches_pbkdf2_and_ignores_white_space(void **state)
{
    (void)state;
    const char *const tokens[] = {"0123456789abcdef", " \t0123456789abcdef\r\n"};
    for (size_t i = 0; i < 2; i++) {
        struct join_key key = key_of(tokens[i]);
        char text[2 * JOIN_KEY_BYTES + 1];
        join_key_format(&key, text);
        assert_string_equal(text,
                            "baf2d4463d8f1086f2a397a5c0ab11c1f3a33c5cfe3c898eb1833c156f92e45e");
        struct join_key parsed;
        assert_true(join_key_parse(text, &parsed));
        assert_memory_equal(&parsed, &key, sizeof(key));
        text[strlen(text) - 1] = '\0';
        assert_false(join_key_parse(text, &parsed));
    }
}

static void test_derive_short_token_is_refused(void **state)
{
    (void)state;
    struct join_key key;
    assert_int_equal(join_token_derive("", &key), ERR_INVALID);
    assert_int_equal(join_token_derive("  0123456789abcde  ", &key), ERR_INVALID);
}

static void test_guessable_tokens_are_recognized(void **state)
{
    (void)state;
    const char *const guessable[] = {
        "aaaaaaaaaaaaaaaa",
        "abababababababababababababababababababababababababababababababab",
        "0123456789abcdef0123456789abcdef",
        "qwertyuiopasdfghjklzxcvbnm123456",
        "my-shardkv-join-token",
        "P@ssw0rdP@ssw0rd2027!",
        "correct horse battery staple",
    };
    for (size_t i = 0; i < sizeof(guessable) / sizeof(guessable[0]); i++) {
        assert_true(join_token_is_guessable(guessable[i]));
    }
    assert_false(join_token_is_guessable("7e367894af7a5f1971afae1a1b99c610\n"));
    assert_false(join_token_is_guessable("u0Xq5Zr+9vKc1LwT8mYb3A=="));
}

static void test_mac_depends_on_key_request_and_text(void **state)
{
    (void)state;
    char tokens[2][JOIN_TOKEN_BYTES];
    join_token_create(tokens[0]);
    join_token_create(tokens[1]);
    const struct join_key key = key_of(tokens[0]);
    const struct join_key other = key_of(tokens[1]);
    const struct bytes none = {0};
    const struct bytes json = bytes_of_string("{}");
    uint8_t macs[2][JOIN_MAC_BYTES];
    const struct bytes request = bytes_of(macs[0], JOIN_MAC_BYTES);
    const struct bytes response = bytes_of(macs[1], JOIN_MAC_BYTES);
    join_mac(&key, none, json, macs[0]);
    join_mac(&key, request, json, macs[1]);

    assert_true(join_mac_matches(&key, none, json, request));
    assert_true(join_mac_matches(&key, request, json, response));
    assert_false(join_mac_matches(&other, none, json, request));
    assert_false(join_mac_matches(&key, none, bytes_of_string("[]"), request));
    assert_false(join_mac_matches(&key, request, json, request));
    assert_false(join_mac_matches(&key, response, json, response));
    for (size_t size = 0; size < JOIN_MAC_BYTES; size++) {
        assert_false(join_mac_matches(&key, none, json, bytes_of(macs[0], size)));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_derive_matches_pbkdf2_and_ignores_white_space),
        cmocka_unit_test(test_derive_short_token_is_refused),
        cmocka_unit_test(test_guessable_tokens_are_recognized),
        cmocka_unit_test(test_mac_depends_on_key_request_and_text),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
