/* Shard maps: lookups, changes and their encoding. */
#include "unit/proto/proto_test.h"

#include "base/rng.h"
#include "proto/config.h"
#include "proto/ranges/map_change.h"
#include "proto/ranges/map_view.h"
#include "proto/shard_hash.h"

enum { HASH_COUNT = 8, FIRST_RANGE = HASH_COUNT, MODEL_KEYS = 40 };

static struct key_interval keys_of(const char *start, const char *end)
{
    return (struct key_interval){bytes_of_string(start), bytes_of_string(end)};
}

/* takes `map` */
static const struct shard_map *with_prefix(const struct shard_map *map, const char *prefix)
{
    const struct shard_map *fenced = NULL;
    assert_int_equal(shard_map_fence(map, bytes_of_string(prefix), &fenced), 0);
    shard_map_unref(map);
    assert_int_equal(shard_map_add_prefix(fenced, 77, &map), 0);
    shard_map_unref(fenced);
    return map;
}

static void test_only_the_prefix_is_routed_by_range(void **state)
{
    (void)state;
    const struct shard_map *map =
        with_prefix(with_prefix(shard_map_create(HASH_COUNT), "t/"), "\xff");
    static const char *const hashed[] = {"t", "t.", "t0", "a{t/}", "\xfe\xff"};
    for (size_t i = 0; i < sizeof(hashed) / sizeof(*hashed); i++) {
        struct bytes key = bytes_of_string(hashed[i]);
        assert_int_equal(shard_map_find(map, key), shard_of_key(key, HASH_COUNT));
    }
    assert_int_equal(shard_map_find(map, bytes_of_string("t/")), FIRST_RANGE);
    assert_int_equal(shard_map_find(map, bytes_of_string("t/\xff{a}")), FIRST_RANGE);
    assert_int_equal(shard_map_find(map, bytes_of_string("\xff\xff")), FIRST_RANGE + 1);
    uint32_t first = 0;
    assert_int_equal(shard_map_overlap(map, KEY_INTERVAL_ALL, &first), 2);
    assert_int_equal(shard_map_overlap(map, keys_of("a", "t/"), &first), 0);
    assert_int_equal(shard_map_overlap(map, keys_of("t/a", "t0"), &first), 1);
    shard_map_unref(map);
}

static void test_invalid_changes_are_refused(void **state)
{
    (void)state;
    const struct shard_map *map =
        with_prefix(with_prefix(shard_map_create(HASH_COUNT), "t/"), "t0");
    const struct shard_map *next = NULL;
    assert_int_equal(shard_map_fence(map, bytes_of_string("t"), &next), ERR_INVALID);
    assert_int_equal(shard_map_fence(map, bytes_of_string("t/a"), &next), ERR_INVALID);
    assert_int_equal(shard_map_add_prefix(map, 1, &next), ERR_INVALID);
    const struct key_transfer transfers[] = {
        {FIRST_RANGE, FIRST_RANGE + 1, keys_of("t/", "t0")},   /* a merge across prefixes */
        {FIRST_RANGE, FIRST_RANGE + 1, keys_of("t/a", "t0")},  /* not a spare */
        {FIRST_RANGE, FIRST_RANGE + 2, keys_of("t/a", "t/b")}, /* the middle */
        {FIRST_RANGE, FIRST_RANGE + 3, keys_of("t/a", "t0")},  /* skips a number */
        {FIRST_RANGE, FIRST_RANGE, keys_of("t/", "t0")},
        {0, FIRST_RANGE + 2, keys_of("u", "")},
    };
    for (size_t i = 0; i < sizeof(transfers) / sizeof(*transfers); i++) {
        assert_int_equal(shard_map_transfer(map, &transfers[i], &next), ERR_INVALID);
    }
    shard_map_unref(map);
}

static void test_reads_that_could_miss_keys_are_refused(void **state)
{
    (void)state;
    const struct shard_map *added = with_prefix(shard_map_create(HASH_COUNT), "t/");
    const struct shard_map *map = NULL;
    assert_int_equal(shard_map_fence(added, bytes_of_string("x"), &map), 0);
    assert_int_equal(shard_map_check(map, 0, keys_of("a", "t/"), 0), 0);
    assert_int_equal(shard_map_check(map, 0, keys_of("a", "u"), 0), ERR_UNSUPPORTED);
    assert_int_equal(shard_map_check(map, 0, keys_of("a", "u"), added->version - 1),
                     ERR_SHARD_RANGE);
    assert_int_equal(shard_map_check(map, 0, keys_of("a", "u"), added->version), 0);
    assert_int_equal(shard_map_check(map, 0, keys_of("a", ""), map->version), ERR_SHARD_MOVING);
    assert_int_equal(shard_map_check(map, FIRST_RANGE, keys_of("t/a", "t0"), map->version), 0);
    assert_int_equal(shard_map_check(map, FIRST_RANGE, keys_of("t/a", "u"), map->version),
                     ERR_SHARD_RANGE);
    shard_map_unref(added);
    shard_map_unref(map);
}

/* Splits at `key`, or merges the two ranges that meet there. */
static struct key_transfer transfer_at(const struct shard_map *map, struct bytes key, bool upward)
{
    uint32_t at = 0;
    (void)shard_map_overlap(map, (struct key_interval){key, BYTES_EMPTY}, &at);
    struct key_interval keys = shard_map_keys(map, map->order[at]);
    if (bytes_equal(keys.start, key)) {
        uint32_t from = map->order[upward ? at - 1 : at];
        return (struct key_transfer){from, map->order[upward ? at : at - 1],
                                     shard_map_keys(map, from)};
    }
    uint32_t spare = FIRST_RANGE;
    while (!key_interval_is_empty(shard_map_keys(map, spare))) {
        spare++;
    }
    return (struct key_transfer){map->order[at], spare, {key, keys.end}};
}

static void check_transfer(const struct shard_map *before, const struct shard_map *after,
                           const struct key_transfer *transfer)
{
    for (uint32_t i = 0; i < MODEL_KEYS; i++) {
        const uint8_t text[] = {'t', (uint8_t)i};
        struct bytes key = bytes_of(text, sizeof(text));
        bool moves = key_interval_has(transfer->keys, key);
        assert_int_equal(shard_map_find(after, key),
                         moves ? transfer->to : shard_map_find(before, key));
    }
    struct key_transfer found;
    for (uint32_t shard = 0; shard < after->shard_count; shard++) {
        assert_int_equal(shard_map_find_transfer(before, after, shard, &found),
                         shard == transfer->to);
    }
    assert_int_equal(found.from, transfer->from);
    assert_true(key_interval_equal(found.keys, transfer->keys));
}

static void test_small_updates_follow_random_transfers(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 1);
    const struct shard_map *map = with_prefix(shard_map_create(HASH_COUNT), "t");
    for (int round = 0; round < 2000; round++) {
        const uint8_t key[] = {'t', (uint8_t)rng_below(&rng, MODEL_KEYS)};
        struct key_transfer transfer = transfer_at(map, bytes_of(key, sizeof(key)), round % 2 == 0);
        const struct shard_map *next = NULL;
        assert_int_equal(shard_map_transfer(map, &transfer, &next), 0);
        struct buf update = {0};
        shard_map_encode(next, map->version, &update);
        shard_map_unref(next);
        assert_in_range(update.size, 1, 40);
        assert_int_equal(shard_map_decode(NULL, buf_view(&update), &next), ERR_CONFIG_BEHIND);
        struct bytes cut = bytes_of(update.data, rng_below(&rng, update.size));
        assert_int_equal(shard_map_decode(map, cut, &next), ERR_PROTOCOL);
        assert_int_equal(shard_map_decode(map, buf_view(&update), &next), 0);
        buf_deinit(&update);
        check_transfer(map, next, &transfer);
        shard_map_unref(map);
        map = next;
    }
    shard_map_unref(map);
}

static void test_config_keeps_range_shards(void **state)
{
    (void)state;
    const struct shard_map *map = with_prefix(shard_map_create(HASH_COUNT), "t");
    struct config *config = config_create(5, HASH_COUNT);
    config_set_map(config, map);
    shard_map_unref(map);
    config->group_count = 2;
    config->groups = mem_calloc(2, sizeof(*config->groups));
    config->groups[0] =
        (struct config_group){.id = 1, .replica_count = 1, .replicas = {{1, "a:1"}}};
    config->groups[1] =
        (struct config_group){.id = 2, .replica_count = 1, .replicas = {{1, "b:1"}}};
    config->owners[FIRST_RANGE] = 2;
    config->jobs_made = 1;
    const struct config_job job = {
        .number = 1, .shard = FIRST_RANGE, .to = 1, .since = 5, .why = CONFIG_JOB_MERGE};
    config_set_jobs(config, &job, 1);
    struct buf encoded = {0};
    config_encode(config, &encoded);
    config_free(config);
    assert_int_equal(config_decode(buf_view(&encoded), &config), 0);
    buf_deinit(&encoded);
    assert_int_equal(config->owners[shard_map_find(config->map, bytes_of_string("t1"))], 2);
    assert_int_equal(config_find_job(config, FIRST_RANGE)->why, CONFIG_JOB_MERGE);
    assert_int_equal(config->map->first_row_version, 77);
    config_free(config);
}

/* takes `map` */
static const struct shard_map *with_bound(const struct shard_map *map, struct bytes key)
{
    uint32_t from = shard_map_find(map, key);
    const struct key_transfer split = {
        from, map->shard_count, {key, shard_map_keys(map, from).end}};
    const struct shard_map *next = NULL;
    assert_int_equal(shard_map_transfer(map, &split, &next), 0);
    shard_map_unref(map);
    return next;
}

static void test_redaction_hides_bounds_and_keeps_routes(void **state)
{
    (void)state;
    static const char *const bounds[] = {"ta!key", "tb!key", "tb!key2",   "tc",
                                         "td!key", "ua!key", "\377a!key", "\377z!key"};
    static const char *const grants[] = {"s",  "ta", "tb",    "tbz",     "tc",
                                         "te", "u",  "\377m", "\377\377"};
    enum { BOUNDS = sizeof(bounds) / sizeof(*bounds), GRANTS = sizeof(grants) / sizeof(*grants) };
    const struct shard_map *map =
        with_prefix(with_prefix(with_prefix(shard_map_create(HASH_COUNT), "u"), "t"), "\377");
    for (size_t i = 0; i < BOUNDS; i++) {
        map = with_bound(map, bytes_of_string(bounds[i]));
    }
    for (unsigned chosen = 0; chosen < 1U << GRANTS; chosen++) {
        struct map_view view = {0};
        for (size_t i = 0; i < GRANTS; i++) {
            if ((chosen >> i & 1) != 0) {
                map_view_add(&view, bytes_of_string(grants[i]), BYTES_EMPTY);
            }
        }
        map_view_finish(&view);
        const struct shard_map *redacted = map_view_redact(&view, map);
        struct buf encoded = {0};
        shard_map_encode(redacted, SHARD_MAP_FIRST_VERSION, &encoded);
        for (size_t i = 0; i < BOUNDS + GRANTS; i++) {
            struct bytes key = bytes_of_string(i < BOUNDS ? bounds[i] : grants[i - BOUNDS]);
            if (map_view_has(&view, key)) {
                assert_int_equal(shard_map_find(redacted, key), shard_map_find(map, key));
            } else if (i < BOUNDS) {
                assert_null(memmem(encoded.data, encoded.size, key.data, key.size));
            }
        }
        const struct shard_map *decoded = NULL;
        assert_int_equal(shard_map_decode(map, buf_view(&encoded), &decoded), ERR_CONFIG_BEHIND);
        assert_int_equal(shard_map_decode(redacted, buf_view(&encoded), &decoded), 0);
        shard_map_unref(decoded);
        shard_map_unref(redacted);
        buf_deinit(&encoded);
        map_view_deinit(&view);
    }
    shard_map_unref(map);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_the_prefix_is_routed_by_range),
        cmocka_unit_test(test_invalid_changes_are_refused),
        cmocka_unit_test(test_reads_that_could_miss_keys_are_refused),
        cmocka_unit_test(test_small_updates_follow_random_transfers),
        cmocka_unit_test(test_config_keeps_range_shards),
        cmocka_unit_test(test_redaction_hides_bounds_and_keeps_routes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
