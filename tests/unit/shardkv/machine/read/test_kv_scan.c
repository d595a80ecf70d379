/* Scans a piece at a time beside a plain model: however many rows are in memory, deleted or over, and whatever is
 * written between the pieces, each piece has the next rows of its moment, and the last one says that it is the last. */
#include "support/kv_fixture.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { GROUP = 1, KEYS = 5000, KEY_BYTES = 8, RUN = 1500, PIECE_ROWS = 100 };

struct model_row {
    uint64_t value;  /* 0: there is none */
    uint64_t end_ms; /* 0: never */
};

struct fixture {
    struct kv_single single;
    struct rng rng;
    struct model_row model[KEYS];
    uint64_t written;
};

static const char *key_of(uint32_t number, char out[KEY_BYTES])
{
    (void)snprintf(out, KEY_BYTES, "k%05u", number);
    return out;
}

static void write_row(struct fixture *fixture, uint32_t number, enum op_kind kind)
{
    char key[KEY_BYTES], value[24];
    fixture->written++;
    (void)snprintf(value, sizeof(value), "%llu", (unsigned long long)fixture->written);
    struct op op = {.kind = kind, .shard = 0, .key = KEY(key_of(number, key))};
    op.value = kind != OP_DELETE ? KEY(value) : BYTES_EMPTY;
    op.ttl_ms = kind == OP_PUT_TTL ? rng_between(&fixture->rng, 1, 4000) : 0;
    assert_int_equal(kv_single_op(&fixture->single, 0, &op).error, 0);
    fixture->model[number] = (struct model_row){
        .value = kind != OP_DELETE ? fixture->written : 0,
        .end_ms = kind == OP_PUT_TTL ? fixture->single.log.time_ms + op.ttl_ms : 0};
}

static void write_some(struct fixture *fixture, uint32_t count)
{
    static const enum op_kind kinds[] = {OP_PUT, OP_PUT, OP_PUT, OP_DELETE, OP_PUT_TTL};
    for (uint32_t i = 0; i < count; i++) {
        write_row(fixture, (uint32_t)rng_below(&fixture->rng, KEYS),
                  kinds[rng_below(&fixture->rng, sizeof(kinds) / sizeof(kinds[0]))]);
    }
}

/* What a scan is to find. */
struct reading {
    const struct model_row *model;
    uint64_t time_ms;
    bool backward;
    uint32_t next; /* KEYS: none is left */
    uint32_t given, given_max;
    struct buf last;
};

/* To the model's next row from `next` on. */
static void find_next(struct reading *reading)
{
    while (reading->next < KEYS) { /* 0 - 1 is more, too */
        const struct model_row *row = &reading->model[reading->next];
        if (row->value != 0 && (row->end_ms == 0 || row->end_ms > reading->time_ms)) {
            return;
        }
        reading->next += reading->backward ? UINT32_MAX : 1;
    }
}

static bool take_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                     uint64_t end_ms)
{
    struct reading *reading = context;
    char wanted[KEY_BYTES], number[24];
    if (reading->given == reading->given_max) {
        return false;
    }
    find_next(reading);
    assert_true(reading->next < KEYS);
    const struct model_row *row = &reading->model[reading->next];
    (void)snprintf(number, sizeof(number), "%llu", (unsigned long long)row->value);
    assert_true(bytes_equal(key, KEY(key_of(reading->next, wanted))));
    assert_true(bytes_equal(value, KEY(number)));
    assert_true(version > 0);
    assert_int_equal(end_ms == UINT64_MAX, row->end_ms == 0);
    buf_clear(&reading->last);
    buf_append_bytes(&reading->last, key);
    reading->next += reading->backward ? UINT32_MAX : 1;
    reading->given++;
    return true;
}

/* To the end, with writes between the pieces. `moment` 0: each piece as it is then. */
static uint32_t read_all(struct fixture *fixture, uint64_t moment, struct reading *reading)
{
    uint32_t pieces = 0;
    bool end = false;
    reading->next = reading->backward ? KEYS - 1 : 0;
    for (; !end; pieces++) {
        uint64_t until_ms;
        struct bytes last = buf_view(&reading->last);
        const struct kv_range range = {.after_key = reading->backward ? BYTES_EMPTY : last,
                                       .before_key = reading->backward ? last : BYTES_EMPTY,
                                       .backward = reading->backward,
                                       .moment = moment,
                                       .rows = reading->given_max};
        reading->given = 0;
        reading->time_ms = moment == 0 ? fixture->single.log.time_ms : reading->time_ms;
        assert_int_equal(kv_machine_scan(fixture->single.replica.machine, 0, &range, take_row,
                                         reading, &end, &until_ms),
                         0);
        assert_true(end || reading->given > 0);
        if (!end) {
            write_some(fixture, (uint32_t)rng_below(&fixture->rng, 20));
        }
    }
    find_next(reading);
    assert_true(reading->next >= KEYS); /* it had all of them */
    buf_deinit(&reading->last);
    return pieces;
}

static void check_scans(struct fixture *fixture)
{
    static struct model_row then[KEYS];
    bool backward = rng_below(&fixture->rng, 2) == 0;
    assert_int_equal(
        kv_single_run(&fixture->single, &(struct kv_command){.kind = KV_COMMAND_HOLD, .shard = 0}),
        0);
    uint64_t moment = fixture->single.log.last_index;
    kv_hold_keep(fixture->single.replica.machine, moment);
    memcpy(then, fixture->model, sizeof(then));
    struct reading held = {.model = then,
                           .time_ms = fixture->single.log.time_ms,
                           .backward = backward,
                           .given_max = PIECE_ROWS};
    struct reading now = {
        .model = fixture->model, .backward = !backward, .given_max = 1 + PIECE_ROWS};
    assert_true(read_all(fixture, 0, &now) > 1);
    assert_true(read_all(fixture, moment, &held) > 1);
    kv_hold_release(fixture->single.replica.machine, 0, moment);
}

static void test_kv_scan_gives_the_rows_of_a_plain_model(void **state)
{
    (void)state;
    static const uint64_t buffers[] = {0, 100 * 1024, 400 * 1024, 64 * 1024 * 1024};
    static const uint64_t owners[] = {GROUP}, sources[] = {0};
    for (size_t i = 0; i < sizeof(buffers) / sizeof(buffers[0]); i++) {
        struct fixture *fixture = mem_calloc(1, sizeof(*fixture));
        rng_init(&fixture->rng, 20261223 + i);
        fixture->single.replica.buffer_bytes = buffers[i];
        kv_single_open(&fixture->single, GROUP);
        assert_int_equal(kv_single_config(&fixture->single, 1, 1, owners, sources), 0);
        write_some(fixture, 2 * KEYS);
        check_scans(fixture);
        uint32_t from = (uint32_t)rng_below(&fixture->rng, KEYS - RUN);
        for (uint32_t k = from; k < from + RUN; k++) { /* several pieces without a row */
            write_row(fixture, k, OP_DELETE);
        }
        check_scans(fixture);
        kv_single_close(&fixture->single);
        free(fixture);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_kv_scan_gives_the_rows_of_a_plain_model),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
