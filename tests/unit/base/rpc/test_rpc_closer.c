/* A channel that is destroyed while it waits for the server's SETTINGS frame leaks no descriptor. */
#include "support/rpc/certificates.h"
#include "support/rpc/world.h"

#include <dirent.h>
#include <openssl/ssl.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

static const struct rpc_tls node = {ca_pem, node_pem, node_key};
static const uint8_t settings_frame[9] = {0, 0, 0, 4};

static size_t count_files(void)
{
    size_t count = 0;
    DIR *directory = opendir("/proc/self/fd");
    assert_non_null(directory);
    while (directory != NULL && readdir(directory) != NULL) {
        count++;
    }
    assert_true(directory != NULL && closedir(directory) == 0);
    return count;
}

static bool has_file_count(void *context)
{
    return count_files() == *(const size_t *)context;
}

static int choose_http2(SSL *ssl, const unsigned char **out, unsigned char *out_size,
                        const unsigned char *offered, unsigned offered_size, void *context)
{
    (void)ssl;
    (void)offered;
    (void)offered_size;
    (void)context;
    *out = (const unsigned char *)"h2";
    *out_size = 2;
    return SSL_TLSEXT_ERR_OK;
}

/* gives */
static SSL *accept_tls(int socket)
{
    BIO *certificate_text = BIO_new_mem_buf(node_pem, -1);
    BIO *key_text = BIO_new_mem_buf(node_key, -1);
    X509 *certificate = PEM_read_bio_X509(certificate_text, NULL, NULL, NULL);
    EVP_PKEY *key = PEM_read_bio_PrivateKey(key_text, NULL, NULL, NULL);
    SSL_CTX *context = SSL_CTX_new(TLS_server_method());
    assert_int_equal(SSL_CTX_use_cert_and_key(context, certificate, key, NULL, 1), 1);
    SSL_CTX_set_alpn_select_cb(context, choose_http2, NULL);
    SSL *ssl = SSL_new(context);
    assert_int_equal(SSL_set_fd(ssl, socket), 1);
    assert_int_equal(SSL_accept(ssl), 1);
    SSL_CTX_free(context);
    EVP_PKEY_free(key);
    X509_free(certificate);
    BIO_free(key_text);
    BIO_free(certificate_text);
    return ssl;
}

struct late_settings {
    const struct rpc_tls *tls;
    bool fails_first;
    bool destroys_rpc; /* before the frame arrives */
};

static void check_late_settings(struct late_settings plan)
{
    const struct rpc_tls *tls = plan.tls;
    struct world world = {0};
    struct outcome outcome;
    struct rpc_channel *channel = NULL;
    char address[64];
    char preface[24];
    outcome_init(&outcome);
    world_init(&world, 1, tls);
    world_server(&world);
    assert_int_equal(rpc_server_add_unary(world.server, "/t.T/Echo", handle_echo, NULL), 0);
    world_start(&world);
    call_pattern(world.channel, 1);
    int listener = socket_listen(address);
    size_t expected_count = count_files() + 1; /* the accepted socket */

    struct rpc *rpc = world.client_rpc;
    if (plan.destroys_rpc) {
        struct rpc_options options = rpc_options_default();
        options.tls = tls;
        assert_int_equal(rpc_create(&options, &rpc), 0);
    }
    assert_int_equal(rpc_channel_create(rpc, address, &channel), 0);
    call_start(channel, "/t.T/Echo", soon_ns(), &outcome);
    if (plan.fails_first) {
        close(accept(listener, NULL, NULL));
        gate_wait(&outcome.done, 1);
    }
    int socket = accept(listener, NULL, NULL);
    SSL *ssl = tls != NULL ? accept_tls(socket) : NULL;
    assert_true(ssl != NULL ? SSL_read(ssl, preface, sizeof(preface)) > 0
                            : read(socket, preface, sizeof(preface)) > 0);

    rpc_channel_destroy(channel);
    gate_wait(&outcome.done, 1);
    assert_int_equal(outcome.error, plan.fails_first ? ERR_UNAVAILABLE : ERR_CANCELED);
    if (plan.destroys_rpc) {
        rpc_destroy(rpc);
    }
    call_pattern(world.channel, 1); /* the only queue has now released the first call */
    assert_int_equal(ssl != NULL ? SSL_write(ssl, settings_frame, sizeof(settings_frame))
                                 : write(socket, settings_frame, sizeof(settings_frame)),
                     sizeof(settings_frame));
    wait_for(has_file_count, &expected_count);

    SSL_free(ssl);
    close(socket);
    close(listener);
    world_deinit(&world);
    outcome_deinit(&outcome);
}

static void test_closer_plaintext_attempt_leaks_nothing(void **state)
{
    (void)state;
    check_late_settings((struct late_settings){});
}

static void test_closer_tls_attempt_leaks_nothing(void **state)
{
    (void)state;
    check_late_settings((struct late_settings){.tls = &node});
}

static void test_closer_tls_attempt_after_a_failure_leaks_nothing(void **state)
{
    (void)state;
    check_late_settings((struct late_settings){.tls = &node, .fails_first = true});
}

static void test_closer_plaintext_attempt_that_outlives_its_rpc_leaks_nothing(void **state)
{
    (void)state;
    check_late_settings((struct late_settings){.destroys_rpc = true});
}

static void test_closer_tls_attempt_that_outlives_its_rpc_leaks_nothing(void **state)
{
    (void)state;
    check_late_settings((struct late_settings){.tls = &node, .destroys_rpc = true});
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_closer_plaintext_attempt_leaks_nothing),
        cmocka_unit_test(test_closer_tls_attempt_leaks_nothing),
        cmocka_unit_test(test_closer_tls_attempt_after_a_failure_leaks_nothing),
        cmocka_unit_test(test_closer_plaintext_attempt_that_outlives_its_rpc_leaks_nothing),
        cmocka_unit_test(test_closer_tls_attempt_that_outlives_its_rpc_leaks_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
