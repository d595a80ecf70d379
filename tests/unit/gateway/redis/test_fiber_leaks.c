/* fiber_check_leaks, in child processes. Only a build with the address sanitizer finds leaks. */
#include "base/bytes.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "support/base_test.h"

#include <fcntl.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/common_interface_defs.h>
enum { FINDS_LEAKS = true };
#else
enum { FINDS_LEAKS = false };
#endif

enum { BLOCK_COUNT = 16 };

[[gnu::noinline]] static void allocate(void *blocks[BLOCK_COUNT])
{
    for (size_t i = 0; i < BLOCK_COUNT; i++) {
        blocks[i] = mem_alloc(100);
    }
}

static void hold_and_suspend(void *context)
{
    void *blocks[BLOCK_COUNT];
    allocate(blocks);
    if (*(const bool *)context) {
        explicit_bzero((void *)blocks, sizeof(blocks));
    }
    loop_stop();
    fiber_suspend();
    allocate(blocks); /* keeps the array alive */
}

static bool reports_a_leak(bool forgets_blocks)
{
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
#ifdef __SANITIZE_ADDRESS__
        /* The test runner would count an expected report as a failure. */
        __sanitizer_set_report_fd((void *)(intptr_t)open("/dev/null", O_WRONLY));
#endif
        loop_init();
        fiber_start(hold_and_suspend, &forgets_blocks);
        loop_run();
        fiber_check_leaks();
        _exit(0);
    }
    int status = 0;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_true(WIFEXITED(status));
    return WEXITSTATUS(status) != 0;
}

static void test_only_memory_that_a_suspended_fiber_has_lost_is_a_leak(void **state)
{
    (void)state;
    assert_false(reports_a_leak(false));
    assert_int_equal(reports_a_leak(true), FINDS_LEAKS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_memory_that_a_suspended_fiber_has_lost_is_a_leak),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
