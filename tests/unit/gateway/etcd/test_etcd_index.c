/* Compares the index with a model that replays a log from which nothing is ever dropped. */
#include "support/base_test.h"

#include "base/containers/array.h"
#include "base/rng.h"
#include "gateway/etcd/index/index.h"
#include "gateway/etcd/index/key_changes.h"

#include <stdio.h>

enum { KEYS_MAX = 20000, LEASE_COUNT = 5 };
static const int64_t LEASE_IDS[LEASE_COUNT] = {INT64_MIN, -1, 1, 2, INT64_MAX};
static char names[KEYS_MAX][8];

struct logged {
    struct etcd_record record;
    size_t slot; /* of its key or lease */
    bool is_dropped;
};

struct model {
    struct rng rng;
    struct etcd_index *index;
    ARRAY(struct logged) log; /* by position */
    size_t committed, key_count;
    int64_t compacted;
};

struct positions {
    ARRAY(uint64_t) all;
    size_t limit;
};

static struct bytes key_at(size_t slot)
{
    snprintf(names[slot], sizeof(names[slot]), "%05u", (unsigned)(uint16_t)slot);
    return bytes_of_string(names[slot]);
}

static bool collect(void *context, const struct etcd_record *record)
{
    struct positions *positions = context;
    ARRAY_PUSH(&positions->all, record->position);
    return positions->all.count != positions->limit;
}

/* Empties both. */
static void assert_same(struct positions *found, struct positions *expected)
{
    assert_int_equal(found->all.count, expected->all.count);
    assert_memory_equal(found->all.items, expected->all.items, found->all.count * sizeof(uint64_t));
    ARRAY_DEINIT(&found->all);
    ARRAY_DEINIT(&expected->all);
}

static int64_t revision_before(const struct model *model, size_t position)
{
    return position == 0 ? 1 : model->log.items[position - 1].record.revision;
}

static int64_t pick_revision(struct model *model, size_t end)
{
    int64_t newest = revision_before(model, end);
    int64_t choices[] = {
        model->compacted, newest,
        (int64_t)rng_between(&model->rng, (uint64_t)model->compacted, (uint64_t)newest)};
    return choices[rng_below(&model->rng, 3)];
}

static void append_revision(struct model *model, size_t count)
{
    struct rng *rng = &model->rng;
    int64_t revision = revision_before(model, model->log.count) + 1;
    size_t first = rng_below(rng, model->key_count);
    uint32_t delete_share = (uint32_t)rng_below(rng, 4);
    for (size_t i = 0; i < count; i++) {
        size_t slot = rng_below(rng, LEASE_COUNT);
        struct etcd_record record = {model->log.count, revision, .lease = LEASE_IDS[slot]};
        if (rng_chance(rng, 1, 10)) {
            record.kind = rng_chance(rng, 1, 2) ? ETCD_RECORD_GRANT : ETCD_RECORD_REVOKE;
        } else {
            slot = rng_chance(rng, 1, 5) ? model->key_count / 2 : (first + i) % model->key_count;
            record.kind = rng_chance(rng, delete_share, 3) ? ETCD_RECORD_DELETE : ETCD_RECORD_PUT;
            record.key = key_at(slot);
            record.lease *= rng_chance(rng, 1, 2);
            record.value_size = (uint32_t)i;
        }
        ARRAY_PUSH(&model->log, (struct logged){record, slot, false});
        etcd_index_append(model->index, &record);
    }
}

static const struct etcd_record *keys[KEYS_MAX], *leases[LEASE_COUNT];

static void replay(const struct model *model, size_t end, int64_t revision)
{
    memset(keys, 0, sizeof(keys));
    memset(leases, 0, sizeof(leases));
    for (size_t i = 0; i < end && model->log.items[i].record.revision <= revision; i++) {
        const struct etcd_record *record = &model->log.items[i].record;
        bool exists = record->kind == ETCD_RECORD_PUT || record->kind == ETCD_RECORD_GRANT;
        (record->key.size > 0 ? keys : leases)[model->log.items[i].slot] = exists ? record : NULL;
    }
}

static void check_keys(struct model *model)
{
    int64_t revision = pick_revision(model, model->log.count);
    replay(model, model->log.count, revision);
    size_t first = rng_below(&model->rng, model->key_count);
    struct bytes ends[] = {BYTES_EMPTY, bytes_of("", 1),
                           key_at(rng_below(&model->rng, model->key_count))};
    struct etcd_keys range = {key_at(first), ends[rng_below(&model->rng, 3)]};
    struct positions expected = {0}, found = {0};
    for (size_t i = 0; i < model->key_count; i++) {
        if (keys[i] != NULL && etcd_keys_contain(range, keys[i]->key)) {
            collect(&expected, keys[i]);
        }
    }
    int64_t count = 0;
    for (struct etcd_keys rest = range; rest.key.size > 0;) {
        rest.key = etcd_index_count_step(model->index, rest, revision, &count);
    }
    for (struct etcd_keys rest = range; rest.key.size > 0;) {
        rest.key = etcd_index_range_step(model->index, rest, revision, collect, &found);
    }
    assert_int_equal(count, expected.all.count);
    assert_int_equal(etcd_index_count(model->index, range, revision), count);
    assert_same(&found, &expected);
    struct etcd_record record;
    bool exists = etcd_index_get(model->index, range.key, revision, &record);
    assert_int_equal(exists ? record.position : UINT64_MAX,
                     keys[first] != NULL ? keys[first]->position : UINT64_MAX);
}

static void check_leases(struct model *model, enum etcd_view view)
{
    replay(model, view == ETCD_COMMITTED ? model->committed : model->log.count, INT64_MAX);
    struct positions expected = {0}, found = {0};
    for (size_t i = 0; i < LEASE_COUNT; i++) {
        struct etcd_record grant;
        assert_int_equal(etcd_index_lease(model->index, view, LEASE_IDS[i], &grant),
                         leases[i] != NULL);
        if (leases[i] != NULL) {
            collect(&expected, leases[i]);
        }
    }
    etcd_index_leases(model->index, view, collect, &found);
    assert_same(&found, &expected);
    int64_t id = LEASE_IDS[rng_below(&model->rng, LEASE_COUNT)];
    size_t first = rng_below(&model->rng, model->key_count);
    for (size_t i = first; i < model->key_count; i++) {
        if (keys[i] != NULL && keys[i]->lease == id) {
            collect(&expected, keys[i]);
        }
    }
    uint64_t position = view == ETCD_COMMITTED ? model->committed : model->log.count;
    etcd_index_lease_keys_from(model->index, position, id, key_at(first), collect, &found);
    assert_same(&found, &expected);
}

/* The query may decline a range, but not a single key. */
static void check_key_changes(struct model *model, int64_t revision)
{
    struct bytes ends[] = {BYTES_EMPTY, bytes_of("", 1),
                           key_at(rng_below(&model->rng, model->key_count))};
    struct etcd_keys range = {key_at(rng_below(&model->rng, model->key_count)),
                              ends[rng_below(&model->rng, 3)]};
    struct positions expected = {0}, found = {0};
    bool is_answered = etcd_index_key_changes(
        model->index, range, etcd_index_position_of(model->index, revision), collect, &found);
    assert_true(is_answered || range.end.size > 0);
    for (size_t i = 0; is_answered && i < model->committed; i++) {
        const struct etcd_record *record = &model->log.items[i].record;
        if (record->key.size > 0 && record->revision >= revision &&
            etcd_keys_contain(range, record->key)) {
            collect(&expected, record);
        }
    }
    assert_same(&found, &expected);
}

static void check_history(struct model *model)
{
    int64_t revision = pick_revision(model, model->committed);
    replay(model, model->committed, INT64_MAX);
    struct positions changes = {0}, grants = {0}, found = {0};
    for (size_t i = 0; i < model->committed; i++) {
        const struct etcd_record *record = &model->log.items[i].record;
        if (record->key.size > 0 && record->revision >= revision) {
            collect(&changes, record);
        } else if (record->key.size == 0 && leases[model->log.items[i].slot] == record) {
            collect(&grants, record);
        }
    }
    etcd_index_changes(model->index, etcd_index_position_of(model->index, revision), collect,
                       &found);
    assert_same(&found, &changes);
    check_key_changes(model, revision);
    etcd_index_grants(model->index, 0, collect, &found);
    assert_same(&found, &grants);
}

static void drop_garbage(struct model *model, uint64_t position, size_t limit)
{
    struct positions garbage = {.limit = limit};
    etcd_index_garbage(model->index, model->compacted, position, collect, &garbage);
    for (size_t i = 0; i < garbage.all.count; i++) {
        assert_false(model->log.items[garbage.all.items[i]].is_dropped);
        model->log.items[garbage.all.items[i]].is_dropped = true;
        etcd_index_drop(model->index, garbage.all.items[i]);
    }
    ARRAY_DEINIT(&garbage.all);
}

/* As after a crash in the middle of a sweep. */
static void reload(struct model *model)
{
    uint64_t stored_bytes = etcd_index_stored_bytes(model->index);
    etcd_index_destroy(model->index);
    model->index = etcd_index_create();
    for (size_t i = 0; i < model->log.count; i++) {
        if (!model->log.items[i].is_dropped) {
            etcd_index_append(model->index, &model->log.items[i].record);
        }
    }
    etcd_index_commit(model->index, model->committed);
    assert_int_equal(etcd_index_stored_bytes(model->index), stored_bytes);
}

static void change(struct model *model, size_t batch_max)
{
    uint64_t choice = rng_below(&model->rng, 40);
    if (choice < 22) {
        append_revision(model, rng_between(&model->rng, 1, batch_max));
    } else if (choice < 28) {
        model->committed = model->log.count;
        etcd_index_commit(model->index, model->committed);
    } else if (choice < 32) {
        model->log.count = rng_between(&model->rng, model->committed, model->log.count);
        etcd_index_roll_back(model->index, model->log.count);
    } else if (choice < 34) {
        model->compacted = pick_revision(model, model->committed);
    } else if (choice < 39) {
        uint64_t position = rng_below(&model->rng, 2 * model->log.count + 1);
        drop_garbage(model, position, rng_below(&model->rng, 8 * batch_max));
    } else {
        reload(model);
    }
}

static void run_model(uint64_t seed, size_t key_count, size_t batch_max, int steps)
{
    struct model model = {.index = etcd_index_create(), .key_count = key_count};
    rng_init(&model.rng, seed);
    for (int i = 0; i < steps; i++) {
        change(&model, batch_max);
        check_keys(&model);
        check_leases(&model, i % 2 == 0 ? ETCD_COMMITTED : ETCD_TENTATIVE);
        check_history(&model);
    }
    etcd_index_commit(model.index, model.log.count);
    model.compacted = INT64_MAX;
    drop_garbage(&model, UINT64_MAX, 0);
    assert_int_equal(etcd_index_history_bytes(model.index), 0);
    assert_int_equal(etcd_index_history_middle(model.index), 0);
    replay(&model, model.log.count, INT64_MAX);
    for (size_t i = 0; i < model.log.count; i++) {
        const struct logged *logged = &model.log.items[i];
        bool is_live =
            (logged->record.key.size > 0 ? keys : leases)[logged->slot] == &logged->record;
        assert_int_equal(logged->is_dropped, !is_live);
    }
    etcd_index_destroy(model.index);
    ARRAY_DEINIT(&model.log);
}

static void test_random_histories_match_the_model(void **state)
{
    (void)state;
    run_model(1, 4, 3, 1500);
    run_model(2, 60, 20, 1000);
    run_model(3, 1500, 200, 500);
    run_model(4, KEYS_MAX, 3000, 100);
}

/* The even keys come first, so every leaf has later changes. One key has a long history. */
static void test_old_revision_is_read_in_steps_and_memory_is_returned(void **state)
{
    (void)state;
    struct etcd_index *index = etcd_index_create();
    uint64_t empty_bytes = etcd_index_memory_bytes(index);
    for (size_t i = 0; i < 2 * KEYS_MAX; i++) {
        size_t slot = i < KEYS_MAX ? 2 * i % KEYS_MAX + 2 * i / KEYS_MAX : 0;
        etcd_index_append(
            index, &(struct etcd_record){i, (int64_t)i + 1, key_at(slot), .kind = ETCD_RECORD_PUT});
    }
    assert_in_range(etcd_index_memory_bytes(index) / (2 * KEYS_MAX), 1, 128);
    struct etcd_keys rest = {key_at(0), bytes_of("", 1)};
    int64_t count = 0;
    assert_int_equal(etcd_index_count_step(index, rest, KEYS_MAX * 3 / 2, &count).size, 0);
    assert_int_equal(count, KEYS_MAX);
    int steps = 0;
    for (count = 0; rest.key.size > 0 && steps < 100; steps++) {
        rest.key = etcd_index_count_step(index, rest, KEYS_MAX / 2, &count);
    }
    assert_in_range(steps, 2, 10);
    assert_int_equal(count, KEYS_MAX / 2);
    etcd_index_roll_back(index, 0);
    assert_int_equal(etcd_index_memory_bytes(index), empty_bytes);
    etcd_index_destroy(index);
}

static void test_middle_of_the_history_ignores_live_and_tentative_records(void **state)
{
    (void)state;
    struct etcd_index *index = etcd_index_create();
    for (size_t i = 1; i <= 300; i++) {
        etcd_index_append(index, &(struct etcd_record){.position = i,
                                                       .revision = (int64_t)i,
                                                       .key = key_at(i < 100 ? i : 100),
                                                       .kind = ETCD_RECORD_PUT});
        assert_int_equal(etcd_index_history_bytes(index) > 0, i > 100);
    }
    etcd_index_commit(index, 101);
    assert_int_equal(etcd_index_history_middle(index), 0);
    etcd_index_commit(index, 202);
    assert_int_equal(etcd_index_history_middle(index), 151);
    etcd_index_destroy(index);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random_histories_match_the_model),
        cmocka_unit_test(test_old_revision_is_read_in_steps_and_memory_is_returned),
        cmocka_unit_test(test_middle_of_the_history_ignores_live_and_tentative_records),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
