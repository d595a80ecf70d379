/* The gateway's table of logins at its limit, with a fake cluster and fake stores. */
#include "support/base_test.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/server/credentials.h"
#include "gateway/redis/server/login.h"
#include "gateway/redis/server/options.h"

enum { UNUSED_TIMEOUT_MS = 15 * 60 * 1000 };

static uint64_t now_ms;
static int cluster_code;
static size_t open_count;
static size_t offered_count; /* to the sweeper */
static struct login *held[LOGINS_MAX];

/* The linker chooses these names. */
/* NOLINTBEGIN(bugprone-reserved-identifier) */
const struct gateway_options *__wrap_gateway_options(void);
uint64_t __wrap_loop_monotonic_ms(void);
void __wrap_fiber_offload(fiber_fn run, void *context);
void __wrap_fiber_start(fiber_fn run, void *context);
bool __wrap_cluster_time_is_synchronized(void);
struct store *__wrap_store_create(struct skv_client *client, uint32_t timeout_ms);
struct store *__wrap_store_ref(struct store *store);
void __wrap_store_unref(struct store *store);
struct skv_client *__wrap_store_client(const struct store *store);
void __wrap_sweeper_add_store(struct store *store);
void __wrap_sweeper_remove_store(struct store *store);

const struct gateway_options *__wrap_gateway_options(void)
{
    static const struct gateway_options options = {0};
    return &options;
}

uint64_t __wrap_loop_monotonic_ms(void)
{
    return now_ms;
}

void __wrap_fiber_offload(fiber_fn run, void *context)
{
    assert_true(run == credentials_verify);
    ((struct credentials_check *)context)->code = cluster_code;
}

/* Only the synchronization of the clock starts a fiber here. Its reference is not counted. */
void __wrap_fiber_start(fiber_fn run, void *context)
{
    (void)run, (void)context;
}

struct store *__wrap_store_ref(struct store *store)
{
    return store;
}

bool __wrap_cluster_time_is_synchronized(void)
{
    return true;
}

struct store *__wrap_store_create(struct skv_client *client, uint32_t timeout_ms)
{
    (void)client, (void)timeout_ms;
    open_count++;
    return malloc(1);
}

void __wrap_store_unref(struct store *store)
{
    open_count--;
    free(store);
}

struct skv_client *__wrap_store_client(const struct store *store)
{
    assert_non_null(store);
    return NULL;
}

void __wrap_sweeper_add_store(struct store *store)
{
    assert_non_null(store);
    offered_count++;
}

void __wrap_sweeper_remove_store(struct store *store)
{
    assert_non_null(store);
    offered_count--;
}
/* NOLINTEND(bugprone-reserved-identifier) */

static const char *acquire(unsigned number, struct login **out)
{
    char token[128];
    (void)snprintf(token, sizeof(token), "alice.%064x", number);
    return login_acquire((struct login_origin){0}, bytes_of_string("alice"), bytes_of_string(token),
                         out);
}

static void assert_stores(size_t count)
{
    assert_int_equal(open_count, count);
    assert_int_equal(offered_count, count);
}

static void release(size_t index)
{
    login_release(held[index]);
    held[index] = NULL;
}

static void release_all(void)
{
    for (size_t i = 0; i < LOGINS_MAX; i++) {
        release(i);
    }
}

static int fill_table(void **state)
{
    (void)state;
    cluster_code = SKV_OK;
    for (unsigned i = 0; i < LOGINS_MAX; i++) {
        assert_null(acquire(i, &held[i]));
    }
    assert_stores(LOGINS_MAX);
    return 0;
}

static int empty_table(void **state)
{
    (void)state;
    release_all();
    now_ms += UNUSED_TIMEOUT_MS;
    for (size_t i = 0; i < LOGINS_MAX; i++) {
        logins_tick();
    }
    assert_stores(0);
    return 0;
}

static void test_full_table_refuses_only_new_tokens(void **state)
{
    (void)state;
    struct login *login = NULL;
    for (int i = 0; i < 2; i++) {
        assert_string_equal(acquire(LOGINS_MAX, &login),
                            "ERR max number of users on this gateway reached");
        assert_null(login);
        assert_stores(LOGINS_MAX);
    }
    assert_null(acquire(0, &login));
    assert_ptr_equal(login, held[0]);
    login_release(login);
}

static void test_new_token_replaces_the_longest_unused(void **state)
{
    (void)state;
    release(1);
    now_ms++;
    release(0);
    assert_null(acquire(LOGINS_MAX, &held[1]));
    assert_stores(LOGINS_MAX);
    /* A login that was opened again would be newer than the others, and could manage them. */
    assert_null(acquire(0, &held[0]));
    assert_false(login_may_manage(held[0], held[2]));
}

static void test_wrong_token_replaces_nothing(void **state)
{
    (void)state;
    release(0);
    cluster_code = SKV_DENIED;
    assert_string_equal(acquire(LOGINS_MAX, &held[0]), ERROR_WRONG_PASSWORD);
    assert_null(held[0]);
    assert_stores(LOGINS_MAX);
}

static void test_unused_login_admits_no_revoked_token(void **state)
{
    (void)state;
    release(0);
    cluster_code = SKV_DENIED;
    assert_string_equal(acquire(0, &held[0]), ERROR_WRONG_PASSWORD);
    assert_null(held[0]);
    assert_stores(LOGINS_MAX - 1);
}

static void test_unused_logins_close_after_the_timeout(void **state)
{
    (void)state;
    release_all();
    now_ms += UNUSED_TIMEOUT_MS - 1;
    logins_tick();
    assert_stores(LOGINS_MAX);
    now_ms++;
    logins_tick();
    assert_stores(LOGINS_MAX - 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, fill_table, empty_table)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_full_table_refuses_only_new_tokens),
        TEST(test_new_token_replaces_the_longest_unused),
        TEST(test_wrong_token_replaces_nothing),
        TEST(test_unused_login_admits_no_revoked_token),
        TEST(test_unused_logins_close_after_the_timeout),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
