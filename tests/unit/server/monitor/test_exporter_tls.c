/* The metrics over HTTPS: whose certificate is shown, and that a new one is used at once. */
#include "support/base_test.h"

#include "base/bytes.h"
#include "base/vfs/vfs.h"
#include "server/monitor/http/exporter.h"
#include "support/rpc/certificates.h"

#include <arpa/inet.h>
#include <gnutls/gnutls.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/socket.h>

enum { ANSWER_MS = 30000 };

struct files {
    char dir[64];
    char certificate[96];
    char key[96];
};

static void tell(void *context, struct buf *out)
{
    (void)context;
    buf_append(out, "told\n", 5);
}

static void write_file(const char *path, const char *text)
{
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    assert_int_equal(fclose(file), 0);
}

static int setup(void **state)
{
    struct files *files = mem_calloc(1, sizeof(*files));
    (void)snprintf(files->dir, sizeof(files->dir), "/tmp/shardkv-exporter-XXXXXX");
    assert_non_null(mkdtemp(files->dir));
    (void)snprintf(files->certificate, sizeof(files->certificate), "%s/cert", files->dir);
    (void)snprintf(files->key, sizeof(files->key), "%s/key", files->dir);
    write_file(files->certificate, node_pem);
    write_file(files->key, node_key);
    *state = files;
    return 0;
}

static int teardown(void **state)
{
    struct files *files = *state;
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, files->dir), 0);
    free(files);
    return 0;
}

/* What somebody who trusts `authority` is answered; "": the server is not who it says. */
static void scrape(const struct exporter *exporter, const char *authority, char answer[1024])
{
    static const char request[] =
        "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    const gnutls_datum_t trusted = {.data = (unsigned char *)(uintptr_t)authority,
                                    .size = (unsigned)strlen(authority)};
    const struct sockaddr_in address = {.sin_family = AF_INET,
                                        .sin_port = htons(exporter_port(exporter)),
                                        .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    gnutls_certificate_credentials_t credentials;
    gnutls_session_t session;
    int visitor = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    answer[0] = '\0';
    assert_int_equal(connect(visitor, (const struct sockaddr *)&address, sizeof(address)), 0);
    assert_int_equal(gnutls_certificate_allocate_credentials(&credentials), 0);
    assert_int_equal(
        gnutls_certificate_set_x509_trust_mem(credentials, &trusted, GNUTLS_X509_FMT_PEM), 1);
    assert_int_equal(gnutls_init(&session, GNUTLS_CLIENT), 0);
    assert_int_equal(gnutls_set_default_priority(session), 0);
    assert_int_equal(gnutls_credentials_set(session, GNUTLS_CRD_CERTIFICATE, credentials), 0);
    gnutls_session_set_verify_cert(session, "localhost", 0);
    gnutls_transport_set_int(session, visitor);
    gnutls_handshake_set_timeout(session, ANSWER_MS);
    if (gnutls_handshake(session) == 0) {
        size_t size = 0;
        ssize_t got = 1;
        assert_int_equal(gnutls_record_send(session, request, sizeof(request) - 1),
                         sizeof(request) - 1);
        while (got > 0 && size < 1023) {
            got = gnutls_record_recv(session, answer + size, 1023 - size);
            size += got > 0 ? (size_t)got : 0;
        }
        answer[size] = '\0';
    }
    gnutls_deinit(session);
    gnutls_certificate_free_credentials(credentials);
    close(visitor);
}

static void test_exporter_tls_shows_the_files_as_they_are_now(void **state)
{
    const struct files *files = *state;
    const struct exporter_security tls = {
        .tls = {.certificate = files->certificate, .key = files->key}, .wants_tls = true};
    struct exporter *exporter = NULL;
    char answer[1024];
    assert_int_equal(exporter_open("127.0.0.1:0", &tls, tell, NULL, &exporter), 0);
    scrape(exporter, ca_pem, answer);
    assert_non_null(strstr(answer, "HTTP/1.1 200"));
    assert_non_null(strstr(answer, "\r\n\r\ntold\n"));
    scrape(exporter, other_ca_pem, answer);
    assert_string_equal(answer, "");
    write_file(files->certificate, stranger_pem); /* its key is not there yet */
    scrape(exporter, ca_pem, answer);
    assert_non_null(strstr(answer, "told\n"));
    write_file(files->key, stranger_key);
    scrape(exporter, other_ca_pem, answer);
    assert_non_null(strstr(answer, "told\n"));
    scrape(exporter, ca_pem, answer);
    assert_string_equal(answer, "");
    write_file(files->key, "nonsense");
    scrape(exporter, other_ca_pem, answer);
    assert_non_null(strstr(answer, "told\n"));
    exporter_close(exporter);
}

static void test_exporter_tls_without_a_pair_does_not_open(void **state)
{
    const struct files *files = *state;
    struct exporter_security tls = {
        .tls = {.certificate = files->certificate, .key = files->certificate}, .wants_tls = true};
    struct exporter *exporter = NULL;
    assert_int_equal(exporter_open("127.0.0.1:0", &tls, tell, NULL, &exporter), ERR_UNSUPPORTED);
    tls.tls.key = "/nowhere";
    assert_int_equal(exporter_open("127.0.0.1:0", &tls, tell, NULL, &exporter), ERR_UNSUPPORTED);
    tls.tls.key = files->key;
    write_file(files->key, stranger_key);
    assert_int_equal(exporter_open("127.0.0.1:0", &tls, tell, NULL, &exporter), ERR_UNSUPPORTED);
    assert_null(exporter);
    assert_int_equal(exporter_open("127.0.0.1:0", NULL, tell, NULL, &exporter), 0);
    exporter_close(exporter);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_exporter_tls_shows_the_files_as_they_are_now, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_exporter_tls_without_a_pair_does_not_open, setup,
                                        teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
