/* The stored form of a topology, and node addresses. */
#include "cluster/placement/topology.h"

#include "support/base_test.h"

static void encode_sample(struct buf *out)
{
    struct topology topology;
    topology_init(&topology);
    buf_printf(&topology.sections[TOPOLOGY_SECTION_CERTIFICATES], "{}");
    topology.cluster_uid = UINT64_MAX;
    topology.settings.replicas = 5;
    topology.settings.adopts = true;
    topology.last_replica_id = 300;
    (void)topology_add_node(&topology,
                            &(struct topology_node){9, "[::1]:7500", "b", 8, 1 << 30,
                                                    TOPOLOGY_DRAINED, 77, true, 5, false});
    (void)topology_add_node(&topology, &(struct topology_node){.id = 8, .address = "a:7400"});
    topology_add_replica(&topology, &(struct topology_replica){1, 300, 9, 49});
    topology_add_replica(&topology, &(struct topology_replica){0, 1, 8, 2});
    struct topology_job job = {4,
                               JOB_REPLACE,
                               JOB_STEP_CATCH_UP,
                               JOB_NODE_UNFIT,
                               JOB_CANCEL_TIMED_OUT,
                               1,
                               2,
                               300,
                               "a:7400",
                               "b:7400",
                               true,
                               true,
                               5,
                               6};
    ARRAY_PUSH(&topology.jobs, job);
    job.step = JOB_STEP_DONE;
    ARRAY_PUSH(&topology.history, job);
    ARRAY_PUSH(&topology.retired, 7);
    ARRAY_PUSH(&topology.removed, 6);
    topology.instance_id = 5;
    ARRAY_PUSH(&topology.tokens, (struct topology_token){{1, 2, 3}, 1000, true, 0});
    buf_printf(&topology.ca_certificate, "certificate");
    buf_printf(&topology.ca_key, "key");
    topology_encode(&topology, out);
    topology_deinit(&topology);
}

static void test_codec_round_trip_keeps_the_fields(void **state)
{
    (void)state;
    struct buf stored = {0};
    struct buf again = {0};
    struct topology topology;
    encode_sample(&stored);
    assert_int_equal(topology_decode(buf_view(&stored), &topology), 0);
    assert_int_equal(topology.cluster_uid, UINT64_MAX);
    assert_int_equal(topology.settings.replicas, 5);
    assert_string_equal(topology_find_node(&topology, 9)->address, "[::1]:7500");
    assert_int_equal(topology_find_node(&topology, 9)->drained_run_id, 77);
    assert_int_equal(topology_find_replica(&topology, 1, 300)->port_offset, 49);
    assert_int_equal(topology.jobs.items[0].step_ms, 6);
    assert_string_equal(topology.history.items[0].to, "b:7400");
    assert_true(topology_is_retired(&topology, 7));
    assert_int_equal(topology.tokens.items[0].key[2], 3);
    assert_int_equal(topology_find_node(&topology, 9)->unfit_signals, 5);
    assert_int_equal(topology.history.items[0].cancel, JOB_CANCEL_TIMED_OUT);
    assert_int_equal(topology.sections[TOPOLOGY_SECTION_CERTIFICATES].size, 2);
    topology_encode(&topology, &again);
    assert_int_equal(again.size, stored.size);
    assert_memory_equal(again.data, stored.data, stored.size);
    topology_deinit(&topology);
    buf_deinit(&stored);
    buf_deinit(&again);
}

static void test_codec_reads_format_1(void **state)
{
    (void)state;
    /* encode_sample in the format of 0.3.0. */
    static const uint8_t stored[] = {
        0x01, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01, 0x05, 0x00, 0xe0, 0xa7,
        0x12, 0x80, 0x80, 0x80, 0x80, 0x01, 0x80, 0xd8, 0xc4, 0xbd, 0x75, 0x00, 0x01, 0x00, 0xac,
        0x02, 0x00, 0x02, 0x08, 0x06, 0x61, 0x3a, 0x37, 0x34, 0x30, 0x30, 0x00, 0x00, 0x00, 0x00,
        0x00, 0x00, 0x09, 0x0a, 0x5b, 0x3a, 0x3a, 0x31, 0x5d, 0x3a, 0x37, 0x35, 0x30, 0x30, 0x01,
        0x62, 0x08, 0x80, 0x80, 0x80, 0x80, 0x04, 0x01, 0x4d, 0x01, 0x02, 0x00, 0x01, 0x08, 0x02,
        0x01, 0xac, 0x02, 0x09, 0x31, 0x01, 0x04, 0x01, 0x03, 0x06, 0x01, 0x02, 0xac, 0x02, 0x01,
        0x01, 0x05, 0x06, 0x06, 0x61, 0x3a, 0x37, 0x34, 0x30, 0x30, 0x06, 0x62, 0x3a, 0x37, 0x34,
        0x30, 0x30, 0x01, 0x04, 0x01, 0x0a, 0x06, 0x01, 0x02, 0xac, 0x02, 0x01, 0x01, 0x05, 0x06,
        0x06, 0x61, 0x3a, 0x37, 0x34, 0x30, 0x30, 0x06, 0x62, 0x3a, 0x37, 0x34, 0x30, 0x30, 0x01,
        0x07, 0x01, 0x06, 0x05, 0x01, 0x01, 0x02, 0x03, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
        0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00,
        0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0x00, 0xe8, 0x07, 0x01, 0x0b, 0x63, 0x65, 0x72, 0x74,
        0x69, 0x66, 0x69, 0x63, 0x61, 0x74, 0x65, 0x03, 0x6b, 0x65, 0x79};
    struct topology topology;
    struct buf again = {0};
    assert_int_equal(topology_decode(bytes_of(stored, sizeof(stored)), &topology), 0);
    topology_encode(&topology, &again);
    topology_deinit(&topology);
    assert_int_equal(again.data[0], 2);
    assert_int_equal(topology_decode(buf_view(&again), &topology), 0);
    assert_int_equal(topology_find_node(&topology, 9)->drained_run_id, 77);
    assert_int_equal(topology_find_node(&topology, 9)->unfit_signals, 0);
    assert_int_equal(topology_find_replica(&topology, 1, 300)->port_offset, 49);
    assert_int_equal(topology.jobs.items[0].reason, JOB_BALANCE);
    assert_int_equal(topology.history.items[0].cancel, JOB_CANCEL_NONE);
    assert_int_equal(topology.tokens.items[0].expires_ms, 1000);
    assert_true(bytes_equal(buf_view(&topology.ca_key), bytes_of_string("key")));
    topology_deinit(&topology);
    buf_deinit(&again);
}

static void test_codec_truncation_is_refused(void **state)
{
    (void)state;
    struct buf stored = {0};
    encode_sample(&stored);
    for (size_t size = 0; size < stored.size; size++) {
        struct topology topology;
        assert_int_equal(topology_decode((struct bytes){stored.data, size}, &topology),
                         size == 0 ? 0 : ERR_CORRUPT);
        topology_deinit(&topology);
    }
    buf_deinit(&stored);
}

static void assert_refused_or_usable(struct bytes bytes)
{
    struct topology topology;
    if (topology_decode(bytes, &topology) == 0) {
        for (size_t i = 0; i < topology.replicas.count; i++) {
            const struct topology_replica *replica = &topology.replicas.items[i];
            char address[ADDRESS_BYTES_MAX];
            topology_address(topology_find_node(&topology, replica->node_id)->address,
                             replica->port_offset, address);
        }
        for (size_t i = 0; i < topology.jobs.count; i++) {
            assert_non_null(job_kind_name(topology.jobs.items[i].kind));
            assert_non_null(job_step_name(topology.jobs.items[i].step));
            assert_non_null(job_reason_text(topology.jobs.items[i].reason));
        }
        struct buf again = {0};
        topology_encode(&topology, &again);
        topology_deinit(&topology);
        assert_int_equal(topology_decode(buf_view(&again), &topology), 0);
        buf_deinit(&again);
    }
    topology_deinit(&topology);
}

static void test_codec_changed_byte_is_refused_or_usable(void **state)
{
    (void)state;
    struct buf stored = {0};
    encode_sample(&stored);
    for (size_t at = 0; at < stored.size; at++) {
        for (int i = 0; i < 256; i++) {
            stored.data[at]++;
            assert_refused_or_usable(buf_view(&stored));
        }
    }
    buf_deinit(&stored);
}

static void test_address_valid_is_normalized(void **state)
{
    (void)state;
    static const char *const cases[][4] = {
        /* input, address, host, address of the first replica */
        {"DB-1.Example", "db-1.example:7400", "db-1.example", "db-1.example:7402"},
        {"10.0.0.1:65436", "10.0.0.1:65436", "10.0.0.1", "10.0.0.1:65438"},
        {"[::1]", "[::1]:7400", "::1", "[::1]:7402"},
        {"[::1]:9998", "[::1]:9998", "::1", "[::1]:10000"},
        {"a:07400", "a:7400", "a", "a:7402"},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char address[ADDRESS_BYTES_MAX];
        char text[ADDRESS_BYTES_MAX];
        assert_int_equal(topology_parse_address(bytes_of_string(cases[i][0]), address), 0);
        assert_string_equal(address, cases[i][1]);
        topology_host(address, text);
        assert_string_equal(text, cases[i][2]);
        topology_address(address, TOPOLOGY_PORT_FIRST, text);
        assert_string_equal(text, cases[i][3]);
    }
}

static void test_address_invalid_is_refused(void **state)
{
    (void)state;
    static const char *const cases[] = {"",    ":7400", "a:",  "a:0",  "a:65437",
                                        "a:x", "::1",   "a b", "a,b",  "a\n",
                                        "a]",  "[::1",  "[]",  "a[b]", "[[::1]]"};
    char address[ADDRESS_BYTES_MAX];
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        if (topology_parse_address(bytes_of_string(cases[i]), address) != ERR_INVALID) {
            fail_msg("'%s' is accepted", cases[i]);
        }
    }
    uint8_t text[ADDRESS_BYTES_MAX];
    memset(text, 'a', sizeof(text));
    assert_int_equal(topology_parse_address((struct bytes){text, sizeof(text)}, address),
                     ERR_INVALID);
    text[1] = 0;
    assert_int_equal(topology_parse_address((struct bytes){text, 3}, address), ERR_INVALID);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_codec_round_trip_keeps_the_fields),
        cmocka_unit_test(test_codec_reads_format_1),
        cmocka_unit_test(test_codec_truncation_is_refused),
        cmocka_unit_test(test_codec_changed_byte_is_refused_or_usable),
        cmocka_unit_test(test_address_valid_is_normalized),
        cmocka_unit_test(test_address_invalid_is_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
