/* Pages over several shards, compared with a model while rows are written, deleted and expire. */
#include "support/kv_fixture.h"

#include "shardkv/machine/read/kv_group_scan.h"

#include <stdio.h>

enum { GROUP = 1, SHARDS = 8, KEYS = 200, KEY_BYTES = 16, VALUE_BYTES = 100 };

static const uint64_t owners[SHARDS] = {1, 1, 1, 1, 1, 1, 1, 1};

struct model {
    struct kv_single single;
    struct kv_scan_hints *hints;
    uint64_t end_ms[KEYS]; /* 0: no row */
};

static struct bytes key_of(uint32_t number, char out[KEY_BYTES])
{
    return bytes_of(out, (size_t)snprintf(out, KEY_BYTES, "%03u", number));
}

static void model_open(struct model *model)
{
    static const uint64_t sources[SHARDS] = {0};
    *model = (struct model){.hints = kv_scan_hints_create()};
    model->single.replica.buffer_bytes = 100000;
    model->single.replica.row_cache_bytes = 8000000;
    kv_single_open(&model->single, GROUP);
    assert_int_equal(kv_single_config(&model->single, 1, SHARDS, owners, sources), 0);
}

static void model_close(struct model *model)
{
    kv_scan_hints_destroy(model->hints);
    kv_single_close(&model->single);
}

static void write_row(struct model *model, uint32_t number, enum op_kind kind)
{
    static const uint8_t value[VALUE_BYTES];
    char key[KEY_BYTES];
    const struct op op = {.kind = kind,
                          .shard = number % SHARDS,
                          .key = key_of(number, key),
                          .value = bytes_of(value, kind == OP_DELETE ? 0 : number % VALUE_BYTES),
                          .ttl_ms = kind == OP_PUT_TTL ? 50 : 0};
    assert_int_equal(kv_single_op(&model->single, 0, &op).error, 0);
    uint64_t end_ms = kind == OP_PUT ? UINT64_MAX : model->single.log.time_ms + op.ttl_ms;
    model->end_ms[number] = kind == OP_DELETE ? 0 : end_ms;
}

static void flush(struct model *model)
{
    const struct kv_replica *replica = &model->single.replica;
    assert_int_equal(kv_machine_settle(replica->machine), 0);
    assert_int_equal(replica->store.ops->flush(replica->store.store), 0);
}

struct taken {
    struct buf keys;
    size_t count, bytes;
};

static bool take_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                     uint64_t end_ms)
{
    struct taken *taken = context;
    assert_true(version > 0 && end_ms > 0);
    buf_append_bytes(&taken->keys, key);
    taken->count++;
    taken->bytes += key.size + value.size;
    return true;
}

static void list_expected(const struct model *model, const struct msg_scan_request *request,
                          struct buf *keys)
{
    for (uint32_t i = 0; i < KEYS; i++) {
        char text[KEY_BYTES];
        uint32_t number = request->backward ? KEYS - 1 - i : i;
        struct bytes key = key_of(number, text);
        if (model->end_ms[number] > model->single.log.time_ms &&
            msg_scan_has_shard(request->shards, number % SHARDS) &&
            bytes_has_prefix(key, request->prefix) && bytes_compare(key, request->after_key) > 0 &&
            (request->before_key.size == 0 || bytes_compare(key, request->before_key) < 0)) {
            buf_append_bytes(keys, key);
        }
    }
}

static void check_page(struct model *model, const struct msg_scan_request *request)
{
    struct taken taken = {0};
    struct buf expected = {0};
    struct kv_group_page page;
    struct kv_group_scan *scan =
        kv_group_scan_create(model->single.replica.machine, model->hints, request);
    assert_true(kv_group_scan_step(scan));
    assert_int_equal(kv_group_scan_finish(scan, take_row, &taken, &page), 0);
    list_expected(model, request, &expected);
    assert_true(bytes_has_prefix(buf_view(&expected), buf_view(&taken.keys)));
    assert_true(page.end ? taken.keys.size == expected.size : taken.count > 0);
    assert_in_range(taken.count, 0, request->rows_max);
    assert_true(taken.count == 1 || taken.bytes <= request->bytes_max);
    kv_group_scan_destroy(scan);
    buf_deinit(&expected);
    buf_deinit(&taken.keys);
}

static struct bytes random_bound(struct rng *rng, char out[KEY_BYTES])
{
    return rng_below(rng, 2) == 0 ? BYTES_EMPTY : key_of((uint32_t)rng_below(rng, KEYS), out);
}

static void test_kv_group_scan_pages_match_a_model(void **state)
{
    (void)state;
    static const enum op_kind kinds[] = {OP_PUT, OP_DELETE, OP_DELETE, OP_PUT_TTL};
    struct model model;
    struct rng rng;
    rng_init(&rng, 1);
    model_open(&model);
    for (int round = 0; round < 3000; round++) {
        char after[KEY_BYTES];
        char before[KEY_BYTES];
        uint8_t shards = (uint8_t)rng_between(&rng, 1, 255);
        struct msg_scan_request request = {.shards = bytes_of(&shards, 1),
                                           .prefix = KEY(round % 7 == 0 ? "1" : ""),
                                           .bytes_max = round % 3 == 0 ? 90 : 100000};
        request.after_key = random_bound(&rng, after);
        request.before_key = random_bound(&rng, before);
        request.backward = rng_below(&rng, 2) == 0;
        request.rows_max = (uint32_t)rng_between(&rng, 1, 12);
        check_page(&model, &request);
        write_row(&model, (uint32_t)rng_below(&rng, KEYS), kinds[round % 4]);
        check_page(&model, &request); /* with the hints of the first page */
        if (round % 20 < 2) {
            flush(&model);
        }
    }
    model_close(&model);
}

static void test_kv_group_scan_near_an_earlier_page_reads_no_disk(void **state)
{
    (void)state;
    for (int backward = 0; backward < 2; backward++) {
        struct msg_scan_request request = {
            .shards = KEY("\xff"), .rows_max = 10, .bytes_max = 100000, .backward = backward};
        struct model model;
        char start[KEY_BYTES];
        model_open(&model);
        for (uint32_t i = 0; i < KEYS; i++) {
            write_row(&model, i, OP_PUT);
        }
        flush(&model);
        check_page(&model, &request);
        (void)fake_store_fail_read(model.single.replica.fake, 1);
        for (uint32_t i = 0; i < KEYS; i++) {
            *(backward ? &request.before_key : &request.after_key) = key_of(i, start);
            check_page(&model, &request);
        }
        assert_true(fake_store_fail_read(model.single.replica.fake, 0));
        model_close(&model);
    }
}

static void test_kv_group_scan_fails_if_a_shard_leaves_meanwhile(void **state)
{
    (void)state;
    static const uint64_t moved[SHARDS] = {1, 1, 1, 2, 1, 1, 1, 1};
    const struct msg_scan_request request = {.shards = KEY("\xff"), .rows_max = 1, .bytes_max = 1};
    struct model model;
    struct taken taken = {0};
    struct kv_group_page page;
    model_open(&model);
    struct kv_group_scan *scan =
        kv_group_scan_create(model.single.replica.machine, model.hints, &request);
    assert_int_equal(kv_single_config(&model.single, 2, SHARDS, moved, owners), 0);
    assert_true(kv_group_scan_step(scan));
    assert_int_equal(kv_group_scan_finish(scan, take_row, &taken, &page), ERR_SHARD_MOVING);
    kv_group_scan_destroy(scan);
    model_close(&model);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_kv_group_scan_pages_match_a_model),
        cmocka_unit_test(test_kv_group_scan_near_an_earlier_page_reads_no_disk),
        cmocka_unit_test(test_kv_group_scan_fails_if_a_shard_leaves_meanwhile),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
