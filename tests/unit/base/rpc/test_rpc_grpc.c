/* Behavior that differs between versions of gRPC: clocks, peer names, fork, shutdown, logging. */
#include "base/log.h"
#include "base/rpc/rpc_internal.h"
#include "support/rpc/world.h"

#include <dlfcn.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

static void test_deadline_to_grpc_keeps_the_remaining_time(void **state)
{
    (void)state;
    const gpr_timespec second = gpr_time_from_seconds(1, GPR_TIMESPAN);
    gpr_timespec earliest = gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC), second);
    gpr_timespec deadline = rpc__deadline_to_core(now_ns() + NS_PER_S);
    gpr_timespec latest = gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC), second);
    assert_true(gpr_time_cmp(earliest, deadline) <= 0);
    assert_true(gpr_time_cmp(deadline, latest) <= 0);
}

static void test_deadline_from_grpc_keeps_the_remaining_time(void **state)
{
    (void)state;
    uint64_t earliest_ns = now_ns() + NS_PER_S;
    uint64_t deadline_ns = rpc__deadline_of_core(
        gpr_time_add(gpr_now(GPR_CLOCK_MONOTONIC), gpr_time_from_seconds(1, GPR_TIMESPAN)));
    assert_in_range(deadline_ns, earliest_ns, now_ns() + NS_PER_S);
}

static void test_deadline_extremes_do_not_overflow(void **state)
{
    (void)state;
    assert_int_equal(rpc__deadline_of_core(rpc__deadline_to_core(UINT64_MAX)), UINT64_MAX);
    assert_int_equal(rpc__deadline_of_core(rpc__deadline_to_core(INT64_MAX - 1)), UINT64_MAX);
    assert_int_equal(rpc__deadline_of_core(gpr_inf_future(GPR_CLOCK_REALTIME)), UINT64_MAX);
    assert_int_equal(rpc__deadline_of_core(gpr_inf_past(GPR_CLOCK_MONOTONIC)), 0);
    assert_int_equal(rpc__deadline_of_core(gpr_time_0(GPR_CLOCK_REALTIME)), 0);
    gpr_timespec expired = rpc__deadline_to_core(0);
    assert_true(gpr_time_cmp(expired, gpr_now(GPR_CLOCK_MONOTONIC)) < 0);
}

struct held_call {
    struct gate arrived;
    struct rpc_call *call;
};

static void hold_call(void *context, struct rpc_call *call, struct bytes request,
                      struct blob *owner)
{
    (void)request;
    (void)owner;
    struct held_call *held = context;
    held->call = call;
    gate_pass(&held->arrived);
}

static void test_call_that_has_expired_keeps_its_peer(void **state)
{
    (void)state;
    struct world world;
    struct held_call held = {0};
    struct outcome outcome;
    gate_init(&held.arrived);
    outcome_init(&outcome);
    world_init(&world, 1, NULL);
    world_server(&world);
    assert_int_equal(rpc_server_add_unary(world.server, "/t.T/Hold", hold_call, &held), 0);
    world_start(&world);
    call_start(world.channel, "/t.T/Hold", now_ns() + 3 * NS_PER_S, &outcome);
    gate_wait(&held.arrived, 1);
    gate_wait(&outcome.done, 1);
    assert_int_equal(outcome.error, ERR_TIMEOUT);
    (void)usleep(300 * 1000); /* nothing reports the expiry on the server's side */
    assert_non_null(strstr(rpc_call_peer(held.call), "ipv4:127.0.0.1:"));
    rpc_call_fail(held.call, ERR_TIMEOUT, NULL);
    world_deinit(&world);
    outcome_deinit(&outcome);
    gate_deinit(&held.arrived);
}

static void call_own_server(void)
{
    struct world world;
    world_init(&world, 1, NULL);
    world_server(&world);
    assert_int_equal(rpc_server_add_unary(world.server, "/t.T/Echo", handle_echo, NULL), 0);
    world_start(&world);
    call_pattern(world.channel, 100);
    world_deinit(&world);
}

/* gRPC's detached threads exit shortly after its shutdown. ThreadSanitizer kills a child that was
 * forked before then. Other builds fork at once. */
static void wait_until_the_sanitizer_allows_fork(void)
{
    enum { LINKS_IDLE = 4 }; /* ".", "..", this thread and the sanitizer's */
    if (dlsym(RTLD_DEFAULT, "__tsan_init") == NULL) {
        return;
    }
    uint64_t deadline_ns = now_ns() + WORLD_WAIT_S * NS_PER_S;
    struct stat tasks;
    while (stat("/proc/self/task", &tasks) != 0 || tasks.st_nlink > LINKS_IDLE) {
        assert_true(now_ns() < deadline_ns);
        (void)usleep(1000);
    }
}

static void test_fork_after_the_last_destroy_leaves_grpc_usable(void **state)
{
    (void)state;
    for (int round = 0; round < 10; round++) {
        call_own_server();
        wait_until_the_sanitizer_allows_fork();
        pid_t child = fork();
        assert_true(child >= 0);
        if (child == 0) {
            (void)setenv("CMOCKA_TEST_ABORT", "1", 1);
            (void)alarm(WORLD_WAIT_S);
            call_own_server();
            _exit(0);
        }
        int status = 0;
        assert_int_equal(waitpid(child, &status, 0), child);
        assert_int_equal(status, 0);
    }
}

static _Atomic(struct gate *) shutdown_gate;

/* Replaces gRPC's function, and delays it while `shutdown_gate` is set and closed. */
void grpc_shutdown(void)
{
    struct gate *gate = atomic_exchange(&shutdown_gate, NULL);
    if (gate != NULL) {
        gate_wait(gate, 1);
    }
    void (*real)(void);
    void *symbol = dlsym(RTLD_NEXT, "grpc_shutdown");
    memcpy((void *)&real, (const void *)&symbol, sizeof(real));
    real();
    if (gate != NULL) {
        gate_pass(gate);
    }
}

static void test_destroy_returns_while_grpc_shutdown_blocks(void **state)
{
    (void)state;
    static struct gate gate;
    struct rpc_options options = rpc_options_default();
    struct rpc *rpc = NULL;
    gate_init(&gate);
    assert_int_equal(rpc_create(&options, &rpc), 0);
    atomic_store(&shutdown_gate, &gate);
    rpc_destroy(rpc);
    gate_pass(&gate);
    gate_wait(&gate, 2);
}

static void count_key_errors(void *context, const char *line)
{
    if (strstr(line, "grpc") != NULL && strstr(line, "Invalid cert chain") != NULL) {
        gate_pass(context);
    }
}

static void test_grpc_error_reaches_the_log(void **state)
{
    (void)state;
    static struct gate lines;
    gate_init(&lines);
    log_set_level(LOG_WARN);
    log_set_sink(count_key_errors, &lines);
    rpc_take_core_log();
    grpc_init();
    grpc_ssl_pem_key_cert_pair pair = {"not a key", "not a certificate"};
    grpc_server_credentials *credentials = grpc_ssl_server_credentials_create_ex(
        NULL, &pair, 1, GRPC_SSL_DONT_REQUEST_CLIENT_CERTIFICATE, NULL);
    grpc_server *server = grpc_server_create(NULL, NULL);
    assert_int_equal(grpc_server_add_http2_port(server, "127.0.0.1:0", credentials), 0);
    gate_wait(&lines, 1);
    grpc_server_destroy(server);
    grpc_server_credentials_release(credentials);
    grpc_shutdown();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_deadline_to_grpc_keeps_the_remaining_time),
        cmocka_unit_test(test_deadline_from_grpc_keeps_the_remaining_time),
        cmocka_unit_test(test_deadline_extremes_do_not_overflow),
        cmocka_unit_test(test_call_that_has_expired_keeps_its_peer),
        cmocka_unit_test(test_fork_after_the_last_destroy_leaves_grpc_usable),
        cmocka_unit_test(test_destroy_returns_while_grpc_shutdown_blocks),
        cmocka_unit_test(test_grpc_error_reaches_the_log),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
