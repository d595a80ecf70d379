/* Memory that a burst has left behind goes back to the system (server/server_limits.c). */
#include "server/server_limits.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

enum { MIB = 1024 * 1024, PIECE_BYTES = 64 * 1024, PIECES = 256 * MIB / PIECE_BYTES };

static size_t resident_bytes(void)
{
    size_t pages = 0;
    FILE *file = fopen("/proc/self/statm", "re");
    assert_non_null(file);
    assert_int_equal(fscanf(file, "%*u %zu", &pages), 1);
    (void)fclose(file);
    return pages * (size_t)sysconf(_SC_PAGESIZE);
}

/* Allocates and frees `mib` MiB. The block `left` follows them in the heap, so that the C library
 * does not return them by itself. */
static void burst(int mib, void **left)
{
    static void *pieces[PIECES];
    int count = mib * MIB / PIECE_BYTES;
    for (int i = 0; i < count; i++) {
        pieces[i] = malloc(PIECE_BYTES);
        assert_non_null(pieces[i]);
        memset(pieces[i], i, PIECE_BYTES);
    }
    if (*left == NULL) {
        *left = malloc(PIECE_BYTES);
        assert_non_null(*left);
    }
    for (int i = 0; i < count; i++) {
        free(pieces[i]);
    }
}

/* Otherwise the resident memory of a small replica only ever rises, to its highest peak. */
static void test_a_small_process_returns_small_bursts(void **state)
{
    (void)state;
    void *left = NULL;
    server_limits_trim();
    size_t before_bytes = resident_bytes();
    for (int i = 0; i < 3; i++) {
        burst(8, &left);
        assert_in_range(resident_bytes(), before_bytes + 6 * MIB, SIZE_MAX);
        server_limits_trim();
        assert_in_range(resident_bytes(), 0, before_bytes + 2 * MIB);
    }
    free(left);
}

/* Also when it came and went between two looks, and took what an earlier one had left. */
static void test_every_burst_is_given_back(void **state)
{
    (void)state;
    void *left = NULL;
    server_limits_trim();
    size_t before_bytes = resident_bytes();
    for (int i = 0; i < 3; i++) {
        burst(256, &left);
        assert_in_range(resident_bytes(), before_bytes + 200 * MIB, SIZE_MAX);
        server_limits_trim();
        assert_in_range(resident_bytes(), 0, before_bytes + 32 * MIB);
    }
    free(left);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_small_process_returns_small_bursts),
        cmocka_unit_test(test_every_burst_is_given_back),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
