/* What OpenSSL's verifier makes of the built-in CA's certificates. */
#include "cluster/control/issuer.h"

#include "support/base_test.h"

#include <openssl/pem.h>
#include <openssl/x509v3.h>

#define NOW_S INT64_C(1800000000)
enum { HOUR_S = 3600, DAY_S = 24 * HOUR_S };

struct fixture {
    struct buf ca;
    struct buf ca_key;
    struct buf public_key;
    struct buf issued;
};

static int setup(void **state)
{
    static struct fixture fixture;
    struct buf key = {0};
    issuer_create_ca(NOW_S * 1000, &fixture.ca, &fixture.ca_key);
    issuer_create_key(&key);
    assert_int_equal(issuer_public_key(buf_view(&key), &fixture.public_key), 0);
    buf_deinit(&key);
    *state = &fixture;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    buf_deinit(&fixture->ca);
    buf_deinit(&fixture->ca_key);
    buf_deinit(&fixture->public_key);
    buf_deinit(&fixture->issued);
    return 0;
}

static int issue(struct fixture *fixture, const char *user, const char *host)
{
    const struct issuer issuer = {buf_view(&fixture->ca), buf_view(&fixture->ca_key)};
    const struct issuer_subject subject = {
        user, host, buf_view(&fixture->public_key), ISSUER_DAY_MS, NULL, 1, 1};
    buf_clear(&fixture->issued);
    return issuer_sign(&issuer, &subject, NOW_S * 1000, &fixture->issued);
}

static X509 *parse(const struct buf *pem)
{
    BIO *bio = BIO_new_mem_buf(pem->data, (int)pem->size);
    X509 *certificate = PEM_read_bio_X509(bio, NULL, NULL, NULL);
    BIO_free(bio);
    assert_non_null(certificate);
    return certificate;
}

/* As the certificate of a server at `host`, or of a client if that is NULL. */
static int verify(const struct fixture *fixture, const char *host, int64_t time_s)
{
    X509 *ca = parse(&fixture->ca);
    X509 *certificate = parse(&fixture->issued);
    X509_STORE *store = X509_STORE_new();
    X509_STORE_CTX *context = X509_STORE_CTX_new();
    assert_true(X509_STORE_add_cert(store, ca));
    assert_true(X509_STORE_CTX_init(context, store, certificate, NULL));
    X509_VERIFY_PARAM *options = X509_STORE_CTX_get0_param(context);
    X509_VERIFY_PARAM_set_time(options, (time_t)time_s);
    assert_true(X509_VERIFY_PARAM_set_flags(options, X509_V_FLAG_X509_STRICT));
    assert_true(X509_VERIFY_PARAM_set_purpose(options, host != NULL ? X509_PURPOSE_SSL_SERVER
                                                                    : X509_PURPOSE_SSL_CLIENT));
    if (host != NULL && X509_VERIFY_PARAM_set1_ip_asc(options, host) != 1) {
        assert_true(X509_VERIFY_PARAM_set1_host(options, host, 0));
    }
    int result = X509_verify_cert(context) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(context);
    X509_STORE_CTX_free(context);
    X509_STORE_free(store);
    X509_free(certificate);
    X509_free(ca);
    return result;
}

static void test_node_certificate_names_only_its_host(void **state)
{
    const char *const hosts[] = {
        "10.0.0.1", "fd00::1", "a.example",
        "shardkv-0.shardkv.a-namespace-with-a-rather-long-name.svc.cluster.local"};
    for (size_t i = 0; i < 4; i++) {
        assert_int_equal(issue(*state, NULL, hosts[i]), 0);
        assert_int_equal(verify(*state, NULL, NOW_S), X509_V_OK);
        for (size_t j = 0; j < 4; j++) {
            assert_int_equal(verify(*state, hosts[j], NOW_S) == X509_V_OK, i == j);
        }
    }
}

static void test_user_named_like_a_host_cannot_serve(void **state)
{
    assert_int_equal(issue(*state, "a.example", NULL), 0);
    assert_int_equal(verify(*state, NULL, NOW_S), X509_V_OK);
    assert_int_equal(verify(*state, "a.example", NOW_S), X509_V_ERR_INVALID_PURPOSE);
}

static void test_validity_spans_1970_to_the_ttl(void **state)
{
    assert_int_equal(issue(*state, "ann", NULL), 0);
    assert_int_equal(verify(*state, NULL, 1), X509_V_OK);
    assert_int_equal(verify(*state, NULL, NOW_S + DAY_S - 1), X509_V_OK);
    assert_int_equal(verify(*state, NULL, NOW_S + DAY_S + 1), X509_V_ERR_CERT_HAS_EXPIRED);
}

static void test_moved_node_with_unset_clock_gets_a_usable_certificate(void **state)
{
    struct fixture *fixture = *state;
    const struct issuer issuer = {buf_view(&fixture->ca), buf_view(&fixture->ca_key)};
    const struct issuer_subject subject = {
        NULL,          "fd00::1",   buf_view(&fixture->public_key),
        ISSUER_DAY_MS, "a.example", ISSUER_EPOCH_MAX,
        UINT64_MAX};
    assert_int_equal(issuer_sign(&issuer, &subject, 0, &fixture->issued), 0);
    assert_int_equal(verify(fixture, "fd00::1", NOW_S), X509_V_OK);
    assert_int_equal(verify(fixture, "a.example", NOW_S), X509_V_OK);
    const struct issuer_summary summary = issuer_summarize(buf_view(&fixture->issued));
    assert_string_equal(summary.host, "fd00::1");
    assert_string_equal(summary.former_host, "a.example");
    assert_int_equal(issuer_summarize(buf_view(&fixture->ca_key)).expires_ms, 0);
}

static void test_bad_name_or_key_is_refused(void **state)
{
    struct fixture *fixture = *state;
    char name[66] = {0};
    memset(name, 'a', 65);
    assert_int_equal(issue(fixture, name, NULL), ERR_INVALID);
    assert_int_equal(issue(fixture, name + 1, NULL), 0);
    assert_int_equal(issuer_public_key(buf_view(&fixture->public_key), &fixture->issued),
                     ERR_INVALID);
    fixture->public_key.size /= 2;
    assert_int_equal(issue(fixture, "ann", NULL), ERR_INVALID);
    assert_int_equal(fixture->issued.size, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_node_certificate_names_only_its_host, setup, teardown),
        cmocka_unit_test_setup_teardown(test_user_named_like_a_host_cannot_serve, setup, teardown),
        cmocka_unit_test_setup_teardown(test_validity_spans_1970_to_the_ttl, setup, teardown),
        cmocka_unit_test_setup_teardown(test_moved_node_with_unset_clock_gets_a_usable_certificate,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(test_bad_name_or_key_is_refused, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
