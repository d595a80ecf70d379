/* An export that loses its snapshot and cannot take another one. The linker replaces the cluster
 * (--wrap). In the snapshot, shard 0 is empty and shard 1 is lost. Afterwards shard 0 has a row. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/write/moment.h"
#include "client/client_internal.h"
#include "shardctl/import_export/export_snapshot.h"

#include <stdlib.h>

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

enum { SHARD_COUNT = 2 };

__typeof__(pin_take) __wrap_pin_take;
__typeof__(pin_release) __wrap_pin_release;
__typeof__(moment_open_pinned) __wrap_moment_open_pinned;
__typeof__(moment_read) __wrap_moment_read;
__typeof__(moment_close) __wrap_moment_close;
__typeof__(client__scan_shard) __wrap_client__scan_shard;
__typeof__(skv_scan_next) __wrap_skv_scan_next;
__typeof__(skv_scan_close) __wrap_skv_scan_close;

static uint32_t snapshot_count;
static bool scan_has_row;

int __wrap_pin_take(struct pin *pin, struct skv_client *client, const struct config *config,
                    struct bytes prefix, uint64_t timeout_ns)
{
    (void)client;
    (void)prefix;
    (void)timeout_ns;
    static struct snapshot_shard shards[SHARD_COUNT] = {{.group = 1}, {.group = 1}};
    pin->snapshot.shards = shards;
    pin->snapshot.map = config->map;
    pin->held = snapshot_count++ == 0;
    return pin->held ? 0 : ERR_NO_SPACE;
}

void __wrap_pin_release(struct pin *pin)
{
    pin->held = false;
}

int __wrap_moment_open_pinned(struct moment *moment, struct skv_client *client,
                              const struct cluster_snapshot *snapshot, uint32_t shard,
                              uint64_t timeout_ns)
{
    (void)client;
    (void)snapshot;
    (void)timeout_ns;
    *moment = (struct moment){.shard = shard, .pinned = true, .rows.end = true};
    return 0;
}

int __wrap_moment_read(struct moment *moment)
{
    return moment->shard == 0 ? 0 : ERR_NOT_FOUND;
}

void __wrap_moment_close(struct moment *moment)
{
    (void)moment;
}

int __wrap_client__scan_shard(struct skv_client *client, uint32_t shard,
                              const struct skv_scan_options *options, struct skv_scan **out,
                              char *why, size_t why_size)
{
    (void)client;
    (void)options;
    (void)why;
    (void)why_size;
    scan_has_row = shard == 0;
    *out = NULL;
    return SKV_OK;
}

const struct skv_row *__wrap_skv_scan_next(struct skv_scan *scan, uint32_t timeout_ms)
{
    (void)scan;
    (void)timeout_ms;
    static struct skv_row row = {.key = "new", .key_size = 3, .value = "row", .value_size = 3};
    row.code = scan_has_row ? SKV_OK : SKV_NOT_FOUND;
    scan_has_row = false;
    return &row;
}

void __wrap_skv_scan_close(struct skv_scan *scan)
{
    (void)scan;
}

/* The output is like a pipe: the export cannot truncate it. */
static void test_fallback_prints_a_shard_that_was_empty_in_the_lost_snapshot(void **state)
{
    (void)state;
    uint64_t owners[SHARD_COUNT] = {1, 1};
    bool without_moment[SHARD_COUNT] = {0};
    struct shard_output shards[SHARD_COUNT + 1] = {0};
    struct config config = {.map = shard_map_create(SHARD_COUNT),
                            .shard_count = SHARD_COUNT,
                            .owners = owners,
                            .sources = owners};
    struct ctl ctl = {.clock = clock_system(), .timeout_ns = NS_PER_S};
    char *text = NULL;
    size_t size = 0;
    struct exporter exporter = {.ctl = &ctl,
                                .config = &config,
                                .out = open_memstream(&text, &size),
                                .confirm = EXPORT_CONFIRM_NEVER,
                                .without_moment = without_moment,
                                .shards = shards};
    assert_int_equal(export_snapshot(&exporter), CTL_DONE);
    assert_int_equal(snapshot_count, 2);
    assert_string_not_equal(exporter.no_snapshot_why, "");
    assert_int_equal(export_shards(&exporter), CTL_DONE);
    assert_int_equal(fclose(exporter.out), 0);
    assert_string_equal(text, "{\"key\":\"new\",\"value\":\"row\"}\n");
    free(text);
    shard_map_unref(config.map);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_fallback_prints_a_shard_that_was_empty_in_the_lost_snapshot),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* NOLINTEND(bugprone-reserved-identifier) */
