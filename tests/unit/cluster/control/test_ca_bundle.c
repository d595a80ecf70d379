/* Handovers between CAs, and the recognition of what they issue. */
#include "cluster/control/ca_bundle.h"

#include "base/rpc/tls/user_certificate.h"
#include "support/base_test.h"

#define NOW_MS UINT64_C(1800000000000)
enum { CA_COUNT = 3 };

static struct buf texts[CA_COUNT][2];
static struct issuer cas[CA_COUNT];

static int setup(void **state)
{
    (void)state;
    for (size_t i = 0; i < CA_COUNT; i++) {
        issuer_create_ca(NOW_MS, &texts[i][0], &texts[i][1]);
        *buf_reserve(&texts[i][0], 1) = '\0';
        cas[i] = (struct issuer){buf_view(&texts[i][0]), buf_view(&texts[i][1])};
    }
    return 0;
}

static const char *pem_of(size_t index)
{
    return (const char *)cas[index].certificate.data;
}

static bool leads(const json_t *handovers, size_t from, size_t to)
{
    return bytes_equal(ca_follow_handovers(cas[from].certificate, handovers), cas[to].certificate);
}

static void test_handovers_lead_only_to_signed_successors(void **state)
{
    (void)state;
    json_t *handovers = json_pack("[o, o]", ca_sign_handover(&cas[0], pem_of(1)),
                                  ca_sign_handover(&cas[1], pem_of(2)));
    for (size_t i = 0; i < CA_COUNT; i++) {
        assert_true(leads(handovers, i, 2));
    }
    (void)json_object_set_new(json_array_get(handovers, 0), "ca", json_string(pem_of(2)));
    assert_true(leads(handovers, 0, 0));
    (void)json_object_del(json_array_get(handovers, 1), "signature");
    assert_true(leads(handovers, 1, 1));
    json_decref(handovers);
}

static void test_ca_with_another_key_is_unusable(void **state)
{
    (void)state;
    assert_true(ca_is_usable(&cas[0]));
    assert_false(ca_is_usable(&(struct issuer){cas[0].certificate, cas[1].key}));
    assert_false(ca_is_usable(&(struct issuer){0}));
}

static void test_worker_certificate_is_a_users_and_node_certificate_is_not(void **state)
{
    (void)state;
    const char *const users[] = {NULL, "worker", "node"};
    json_t *key = ca_certified_key(cas[1].certificate);
    for (size_t i = 0; i < sizeof(users) / sizeof(users[0]); i++) {
        struct buf pem = {0};
        const struct issuer_subject subject = {
            .user = users[i], .host = "a", .public_key = bytes_of_string(json_string_value(key))};
        assert_int_equal(issuer_sign(&cas[0], &subject, NOW_MS, &pem), 0);
        buf_append(&pem, "", 1);
        assert_int_equal(tls_is_user_certificate((const char *)pem.data), users[i] != NULL);
        for (size_t size = pem.size / 2; size-- > 0;) {
            pem.data[size] = '\0';
            assert_false(tls_is_user_certificate((const char *)pem.data));
        }
        buf_deinit(&pem);
    }
    json_decref(key);
    assert_false(tls_is_user_certificate(pem_of(0)));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_handovers_lead_only_to_signed_successors),
        cmocka_unit_test(test_ca_with_another_key_is_unusable),
        cmocka_unit_test(test_worker_certificate_is_a_users_and_node_certificate_is_not),
    };
    return cmocka_run_group_tests(tests, setup, NULL);
}
