/* The syntax of the hosts file. */
#include "support/base_test.h"

#include "base/rpc/resolver/hosts_file.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static void test_hosts_file_name_of_one_family_is_resolved(void **state)
{
    (void)state;
    static const char *const cases[][2] = {
        {"a:1", "ipv4:///10.0.0.1:1,10.0.0.2:1"},
        {"A.Example:1", "ipv4:///10.0.0.1:1"},
        {"six:2", "ipv6:///%5B::1%5D:2"},
        {"both:1", ""},
        {"comment:1", ""},
        {"invalid:1", ""},
        {"si:1", ""},
    };
    char path[64];
    int fd = memfd_create("hosts", 0);
    (void)dprintf(fd, "\n#10.0.0.9 a\n 10.0.0.1\ta.example a# comment\n10.0.0.2 both a\r\n"
                      "10.0.0 invalid\n10.0.0.3\n::1 both six");
    (void)snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char *target = rpc__hosts_file_target(path, cases[i][0]);
        assert_string_equal(target != NULL ? target : "", cases[i][1]);
        free(target);
    }
    (void)close(fd);
    assert_null(rpc__hosts_file_target(path, "a:1"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_hosts_file_name_of_one_family_is_resolved),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
