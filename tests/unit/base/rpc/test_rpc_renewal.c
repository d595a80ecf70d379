/* Certificates that are replaced while servers and clients run: files that are written anew, and
 * links that are switched. Renewals are told by what a new connection ends with. */
#include "base/log.h"
#include "base/vfs/vfs.h"
#include "support/rpc/certificates.h"
#include "support/rpc/world.h"
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { LOOK_MS = 20, PATH_BYTES = 256 };

static const struct rpc_tls node = {ca_pem, node_pem, node_key};
static const struct rpc_tls elsewhere = {ca_pem, elsewhere_pem, elsewhere_key};
static const struct rpc_tls stranger = {ca_pem, stranger_pem, stranger_key};

/* A directory that the three files are read in, through a link, as a cluster's secrets are. */
struct place {
    char directory[PATH_BYTES / 4];
    char paths[3][PATH_BYTES / 2];
    struct rpc_tls_files files;
    int version;
};

struct fixture {
    struct place place;
    struct rpc *rpc; /* with the place's certificates */
    struct world world;
};

static struct {
    struct gate renewed;
    struct gate refused;
    char line[512]; /* of a refusal; read behind the gate */
} heard;

static void on_line(void *context, const char *line)
{
    (void)context;
    if (strstr(line, "tls.renewed") != NULL) {
        gate_pass(&heard.renewed);
    } else if (strstr(line, "tls.not_renewed") != NULL) {
        snprintf(heard.line, sizeof(heard.line), "%s", line);
        gate_pass(&heard.refused);
    }
}

static void file_write(const char *directory, const char *name, const char *text)
{
    struct bytes bytes = {(const uint8_t *)text, strlen(text)};
    assert_int_equal(vfs_write_atomic(vfs_system(), directory, name, bytes), 0);
}

/* All three at one moment: into a new directory, to which the link is switched. */
static void place_switch(struct place *place, const struct rpc_tls *tls)
{
    char target[PATH_BYTES];
    char link[PATH_BYTES];
    char next[PATH_BYTES];
    place->version++;
    snprintf(target, sizeof(target), "%s/%d", place->directory, place->version);
    snprintf(link, sizeof(link), "%s/live", place->directory);
    snprintf(next, sizeof(next), "%s/next", place->directory);
    assert_int_equal(vfs_make_dirs(vfs_system(), target), 0);
    file_write(target, "ca", tls->ca_pem);
    file_write(target, "certificate", tls->certificate_pem);
    file_write(target, "key", tls->key_pem);
    assert_int_equal(symlink(target, next), 0);
    assert_int_equal(rename(next, link), 0);
}

static void place_init(struct place *place, const struct rpc_tls *tls)
{
    static const char *const names[] = {"ca", "certificate", "key"};
    memset(place, 0, sizeof(*place));
    snprintf(place->directory, sizeof(place->directory), "/tmp/shardkv-renewal-XXXXXX");
    assert_non_null(mkdtemp(place->directory));
    for (int i = 0; i < 3; i++) {
        snprintf(place->paths[i], sizeof(place->paths[i]), "%s/live/%s", place->directory,
                 names[i]);
    }
    place->files = (struct rpc_tls_files){place->paths[0], place->paths[1], place->paths[2]};
    place_switch(place, tls);
}

static void place_deinit(struct place *place)
{
    static const char *const names[] = {"ca", "certificate", "key"};
    char path[PATH_BYTES];
    for (; place->version > 0; place->version--) {
        for (int i = 0; i < 3; i++) {
            snprintf(path, sizeof(path), "%s/%d/%s", place->directory, place->version, names[i]);
            (void)unlink(path);
        }
        snprintf(path, sizeof(path), "%s/%d", place->directory, place->version);
        assert_int_equal(rmdir(path), 0);
    }
    snprintf(path, sizeof(path), "%s/live", place->directory);
    assert_int_equal(unlink(path), 0);
    assert_int_equal(rmdir(place->directory), 0);
}

static struct rpc *rpc_of_place(const struct place *place, const struct rpc_tls *tls)
{
    struct rpc_options options = rpc_options_default();
    struct rpc *rpc = NULL;
    options.tls = tls;
    options.tls_files = &place->files;
    options.tls_look_ns = LOOK_MS * NS_PER_MS;
    assert_int_equal(rpc_create(&options, &rpc), 0);
    return rpc;
}

/* A server with the place's certificates, which are `elsewhere` at first: nobody trusts it. */
static int setup_server(void **state)
{
    struct fixture *fixture = calloc(1, sizeof(*fixture));
    assert_non_null(fixture);
    gate_init(&heard.renewed);
    gate_init(&heard.refused);
    log_set_sink(on_line, NULL);
    place_init(&fixture->place, &elsewhere);
    world_init(&fixture->world, 1, &node);
    fixture->rpc = fixture->world.server_rpc; /* given back at the end */
    fixture->world.server_rpc = rpc_of_place(&fixture->place, &elsewhere);
    world_server(&fixture->world);
    assert_int_equal(rpc_server_add_unary(fixture->world.server, "/t.T/Echo", handle_echo, NULL),
                     0);
    world_start(&fixture->world);
    *state = fixture;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    world_deinit(&fixture->world);
    rpc_destroy(fixture->rpc);
    place_deinit(&fixture->place);
    log_set_sink(NULL, NULL);
    gate_deinit(&heard.renewed);
    gate_deinit(&heard.refused);
    free(fixture);
    return 0;
}

static int call_on(struct rpc_channel *channel)
{
    struct buf reply;
    buf_init(&reply);
    int error = call_text(channel, "/t.T/Echo", "hello", &reply, NULL, 0);
    buf_deinit(&reply);
    return error;
}

/* What a new connection ends with. */
static int call_as(struct fixture *fixture, const struct rpc_tls *tls)
{
    struct rpc_options options = rpc_options_default();
    struct rpc *rpc = NULL;
    struct rpc_channel *channel = NULL;
    options.tls = tls;
    assert_int_equal(rpc_create(&options, &rpc), 0);
    assert_int_equal(rpc_channel_create(rpc, fixture->world.address, &channel), 0);
    int error = call_on(channel);
    rpc_channel_destroy(channel);
    rpc_destroy(rpc);
    return error;
}

static void test_server_shows_what_a_link_was_switched_to(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(call_as(fixture, &node), ERR_UNAVAILABLE);
    place_switch(&fixture->place, &node);
    gate_wait(&heard.renewed, 1);
    assert_int_equal(call_as(fixture, &node), 0);
}

/* One file after the other, as who copies them does: between the two the pair is none. */
static void test_server_shows_files_that_were_written_anew(void **state)
{
    struct fixture *fixture = *state;
    char live[PATH_BYTES];
    snprintf(live, sizeof(live), "%s/live", fixture->place.directory);
    file_write(live, "certificate", node_pem);
    gate_wait(&heard.refused, 1);
    assert_int_equal(gate_count(&heard.renewed), 0);
    file_write(live, "key", node_key);
    gate_wait(&heard.renewed, 1);
    assert_int_equal(call_as(fixture, &node), 0);
}

static void test_server_trusts_another_ca_once_it_is_told(void **state)
{
    struct fixture *fixture = *state;
    const struct rpc_tls trusting = {other_ca_pem, node_pem, node_key};
    place_switch(&fixture->place, &node);
    gate_wait(&heard.renewed, 1);
    assert_int_equal(call_as(fixture, &stranger), ERR_UNAVAILABLE);
    place_switch(&fixture->place, &trusting);
    gate_wait(&heard.renewed, 2);
    assert_int_equal(call_as(fixture, &stranger), 0);
    assert_int_equal(call_as(fixture, &node), ERR_UNAVAILABLE);
}

static void test_connections_outlive_a_renewal(void **state)
{
    struct fixture *fixture = *state;
    place_switch(&fixture->place, &node);
    gate_wait(&heard.renewed, 1);
    assert_int_equal(call_on(fixture->world.channel), 0);
    place_switch(&fixture->place, &elsewhere);
    gate_wait(&heard.renewed, 2);
    assert_int_equal(call_on(fixture->world.channel), 0);
    assert_int_equal(call_as(fixture, &node), ERR_UNAVAILABLE);
}

static void test_what_cannot_be_used_is_refused_and_the_former_goes_on(void **state)
{
    const struct rpc_tls bad[] = {
        {ca_pem, "no certificate", node_key},
        {ca_pem, node_pem, elsewhere_key},
        {"no CA", node_pem, node_key},
        {ca_pem, expired_pem, expired_key},
        {ca_pem, "", ""},
    };
    struct fixture *fixture = *state;
    place_switch(&fixture->place, &node);
    gate_wait(&heard.renewed, 1);
    for (uint32_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        place_switch(&fixture->place, &bad[i]);
        gate_wait(&heard.refused, i + 1);
        assert_non_null(strstr(heard.line, fixture->place.files.certificate));
        assert_int_equal(call_as(fixture, &node), 0);
    }
    assert_int_equal(gate_count(&heard.renewed), 1);
    assert_int_equal(gate_count(&heard.refused), sizeof(bad) / sizeof(bad[0]));
}

/* A channel that is there already: it connected, or tried to, as a stranger. */
static void test_client_shows_what_was_renewed(void **state)
{
    struct fixture *fixture = *state;
    struct place own;
    struct rpc_channel *channel = NULL;
    place_switch(&fixture->place, &node);
    gate_wait(&heard.renewed, 1);
    place_init(&own, &stranger);
    struct rpc *rpc = rpc_of_place(&own, &stranger);
    assert_int_equal(rpc_channel_create(rpc, fixture->world.address, &channel), 0);
    assert_int_equal(call_on(channel), ERR_UNAVAILABLE);
    place_switch(&own, &node);
    gate_wait(&heard.renewed, 2);
    assert_int_equal(call_on(channel), 0);
    rpc_channel_destroy(channel);
    rpc_destroy(rpc);
    place_deinit(&own);
}

/* Registered first, so it runs behind all that libraries do at the exit. */
static void expect_openssl_to_work(void)
{
    int (*init)(uint64_t options, const void *settings);
    void *symbol = dlsym(RTLD_DEFAULT, "OPENSSL_init_crypto");
    memcpy(&init, &symbol, sizeof(init));
    if (symbol == NULL || init(0, NULL) != 1) {
        fprintf(stderr, "OpenSSL is gone while threads of the core may still use it\n");
        _exit(1);
    }
}

int main(void)
{
    if (atexit(expect_openssl_to_work) != 0) {
        return 1;
    }
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup_server, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_server_shows_what_a_link_was_switched_to),
        TEST(test_server_shows_files_that_were_written_anew),
        TEST(test_server_trusts_another_ca_once_it_is_told),
        TEST(test_connections_outlive_a_renewal),
        TEST(test_what_cannot_be_used_is_refused_and_the_former_goes_on),
        TEST(test_client_shows_what_was_renewed),
    };
#undef TEST
    return cmocka_run_group_tests(tests, NULL, NULL);
}
