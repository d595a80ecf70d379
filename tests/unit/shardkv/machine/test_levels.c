/* Pins the numbers of feature levels and log commands, which released versions store and send.
 * A number that no release uses must be rejected like any other unknown number. */
#include "support/kv_fixture.h"

#include "base/codec.h"
#include "base/crc32c.h"
#include "proto/config.h"
#include "proto/node_level.h"
#include "shardctrler/config_state.h"

enum { GROUP = 1, UNKNOWN_OPCODE = 0x60 };

static const struct {
    enum kv_command_kind kind;
    uint8_t number;
} OPCODES[] = {
    /* 0.1.0 */
    {KV_COMMAND_BLOCK, 0x01},
    {KV_COMMAND_CONFIG, 0x41},
    {KV_COMMAND_CHUNK, 0x42},
    {KV_COMMAND_INSTALL, 0x43},
    {KV_COMMAND_DROP, 0x44},
    {KV_COMMAND_STEP, 0x45},
    {KV_COMMAND_DROP_CONFIRMED, 0x46},
    {KV_COMMAND_EXPIRE, 0x47},
    /* 0.2.0 */
    {KV_COMMAND_MARK, 0x48},
    {KV_COMMAND_JUDGE, 0x49},
    {KV_COMMAND_HOLD, 0x4a},
    {KV_COMMAND_RELEASE, 0x52},
    {KV_COMMAND_TAKE_BACK, 0x53},
    {KV_COMMAND_GIVE_UP, 0x54},
    {KV_COMMAND_NOTE, 0x55},
    {KV_COMMAND_HAND_OVER, 0x56},
    {KV_COMMAND_PULL_LIVE, 0x57},
    {KV_COMMAND_CHANGES, 0x58},
    {KV_COMMAND_NUMBER_DELETES, 0x61},
    {KV_COMMAND_TIME, 0x62},
    {KV_COMMAND_REMOVE_ENDED, 0x63},
    {KV_COMMAND_HAND_OVER_ENDS, 0x64},
    {KV_COMMAND_KEEP, 0x70},
    {KV_COMMAND_HAND_OVER_PARTS, 0x78},
    {KV_COMMAND_FORGET, 0x94},
    {KV_COMMAND_PULL_BEHIND, 0x95},
    {KV_COMMAND_PULL_ANEW, 0x96},
    {KV_COMMAND_CONFIG_ON, 0xa8},
    {KV_COMMAND_SHORT_STEP, 0xb0},
    {KV_COMMAND_FILL, 0xc0},
    /* 0.3.0 */
    {KV_COMMAND_PIN, 0xd0},
    {KV_COMMAND_RENEW, 0xd1},
    {KV_COMMAND_UNPIN, 0xd2},
    {KV_COMMAND_SAMPLE_ENABLE, 0xd4},
    {KV_COMMAND_SAMPLE_MISMATCH, 0xd5},
    {KV_COMMAND_SAMPLE_RESET, 0xd6},
    {KV_COMMAND_FILL_SAMPLED, 0xd7},
    {KV_COMMAND_RAISE_VERSIONS, 0xd8},
    {KV_COMMAND_RECOVERED, 0xd9},
    {KV_COMMAND_INSTALL_CLOCK, 0xdc},
    {KV_COMMAND_HISTORY, 0xdd},
    {KV_COMMAND_CHUNK_SST, 0xf4},
    {KV_COMMAND_PRUNE_ENDS, 0xde},
    {KV_COMMAND_DROP_STALE_ENDS, 0xdf},
    {KV_COMMAND_EXPIRE_REQUESTS, 0xe8},
    {KV_COMMAND_HAND_OVER_REQUESTS, 0xe9},
    {KV_COMMAND_HAND_OVER_LARGE, 0xea},
    {KV_COMMAND_RECOVERY_BEGIN, 0xeb},
    {KV_COMMAND_RECOVERY_VERDICTS, 0xec},
    {KV_COMMAND_CONFIG_SKIP, 0xa9},
    {KV_COMMAND_INHERIT, 0xb1},
    {KV_COMMAND_SWEEP, 0xb7},
};

static void test_levels_keep_their_numbers(void **state)
{
    (void)state;
    assert_int_equal(NODE_LEVEL_V0_1, 0);
    assert_int_equal(NODE_LEVEL_V0_2, 9);
    assert_int_equal(NODE_LEVEL_V0_3, 10);
    assert_int_equal(NODE_LEVEL_V0_4, 11);
    assert_int_equal(NODE_LEVEL_V0_5, 12);
    assert_int_equal(NODE_LEVEL_NEWEST, 12);
    assert_int_equal(CONFIG_LEVEL_V0_1, 0);
    assert_int_equal(CONFIG_LEVEL_V0_2, 4);
    assert_int_equal(CONFIG_LEVEL, 4);
    assert_int_equal(CONFIG_GROUP_LEVEL_JOBS, 5);
}

static void test_operations_need_the_level_of_their_release(void **state)
{
    (void)state;
    for (int kind = OP_GET; kind <= OP_TXN_PART; kind++) {
        assert_int_equal(op_level((enum op_kind)kind),
                         kind <= OP_CAS ? NODE_LEVEL_V0_1 : NODE_LEVEL_V0_2);
    }
}

static void test_controller_opcodes_keep_their_numbers(void **state)
{
    (void)state;
    assert_int_equal(CONFIG_COMMAND_CREATE, 1);
    assert_int_equal(CONFIG_COMMAND_JOIN, 2);
    assert_int_equal(CONFIG_COMMAND_LEAVE, 3);
    assert_int_equal(CONFIG_COMMAND_MOVE, 4);
    assert_int_equal(CONFIG_COMMAND_UPDATE_MEMBERS, 5);
    assert_int_equal(CONFIG_COMMAND_RAISE, 6);
    assert_int_equal(CONFIG_COMMAND_RESTORE, 7);
    assert_int_equal(CONFIG_COMMAND_CHANGE_JOBS, 16);
    assert_int_equal(CONFIG_COMMAND_CHANGE_ROLES, 32);
    assert_int_equal(CONFIG_COMMAND_CHANGE_ROLES_V0_5, 33);
    assert_int_equal(CONFIG_COMMAND_SET_TOPOLOGY_V0_5, 49);
}

static void test_kv_opcodes_keep_their_numbers_and_no_others_are_decoded(void **state)
{
    (void)state;
    bool listed[UINT8_MAX + 1] = {false};
    for (size_t i = 0; i < sizeof(OPCODES) / sizeof(OPCODES[0]); i++) {
        assert_int_equal(OPCODES[i].kind, OPCODES[i].number);
        listed[OPCODES[i].number] = true;
    }
    assert_int_equal(KV_COMMAND_CLOCK_PREFIX, 0xda);
    listed[KV_COMMAND_CLOCK_PREFIX] = true;
    for (unsigned number = 0; number <= UINT8_MAX; number++) {
        const uint8_t opcode = (uint8_t)number;
        struct kv_command command;
        bool known = kv_command_decode(bytes_of(&opcode, 1), &command) != ERR_UNSUPPORTED;
        if (known != listed[number]) {
            fail_msg("opcode 0x%02x is %s", number, known ? "not in OPCODES" : "not decoded");
        }
    }
}

/* Applies a valid config command that assigns shard 0 to the group, with `opcode` as its first byte. */
static int apply_config_as(struct kv_single *single, uint8_t opcode)
{
    const uint64_t owner = GROUP;
    const uint64_t source = 0;
    struct config *config = test_config(1, 1, &owner, &source);
    struct buf payload = {0};
    put_u8(&payload, opcode);
    put_varint(&payload, config->number);
    config_encode(config, &payload);
    config_free(config);
    kv_log_entry(&single->log, 1);
    kv_log_add(&single->log, &payload);
    buf_clear(&single->result);
    kv_replica_apply(&single->replica, &single->log, single->log.last_index, &single->result);
    return kv_command_result(buf_view(&single->result));
}

static void test_unreleased_kv_opcodes_are_rejected_like_unknown_ones(void **state)
{
    (void)state;
    const uint8_t rejected[] = {UNKNOWN_OPCODE, 0x51, 0x88};
    struct kv_single single = {0};
    kv_single_open(&single, GROUP);
    uint64_t hash = kv_replica_hash(&single.replica);
    for (size_t i = 0; i < sizeof(rejected); i++) {
        assert_int_equal(apply_config_as(&single, rejected[i]), ERR_UNSUPPORTED);
        assert_int_equal(kv_replica_hash(&single.replica), hash);
    }
    assert_int_equal(apply_config_as(&single, KV_COMMAND_CONFIG_ON), 0);
    assert_int_equal(kv_single_state(&single, 0), SHARD_SERVING);
    assert_int_not_equal(kv_replica_hash(&single.replica), hash);
    kv_single_close(&single);
}

static void raise_to(struct config_state *controller, uint8_t level)
{
    const uint8_t payload[] = {CONFIG_COMMAND_RAISE, level};
    const struct sm_command command = {.payload = bytes_of(payload, sizeof(payload))};
    assert_false(config_state_apply(controller, &command));
}

/* Decodes a stored controller state after replacing its level. */
static int decode_with_level(struct buf *stored, uint8_t level)
{
    enum { LEVEL_OFFSET = 5 }; /* after the magic number and the version */
    size_t body_size = stored->size - sizeof(uint32_t);
    stored->data[LEVEL_OFFSET] = level;
    store_u32(stored->data + body_size, crc32c_extend(0, stored->data, body_size));
    struct config_state decoded;
    config_state_init(&decoded);
    int error = config_state_decode(buf_view(stored), &decoded);
    config_state_deinit(&decoded);
    return error;
}

static void test_unreleased_controller_levels_are_rejected_like_unknown_ones(void **state)
{
    (void)state;
    const uint8_t rejected[] = {CONFIG_LEVEL + 1, 1, 2, 3};
    struct config_state controller;
    config_state_init(&controller);
    for (size_t i = 0; i < sizeof(rejected); i++) {
        raise_to(&controller, rejected[i]);
        assert_int_equal(controller.level, CONFIG_LEVEL_V0_1);
    }
    raise_to(&controller, CONFIG_LEVEL_V0_2);
    assert_int_equal(controller.level, CONFIG_LEVEL_V0_2);

    struct buf stored = {0};
    config_state_encode(&controller, &stored);
    for (size_t i = 0; i < sizeof(rejected); i++) {
        assert_int_equal(decode_with_level(&stored, rejected[i]), ERR_UNSUPPORTED);
    }
    assert_int_equal(decode_with_level(&stored, CONFIG_LEVEL_V0_2), 0);
    buf_deinit(&stored);
    config_state_deinit(&controller);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_levels_keep_their_numbers),
        cmocka_unit_test(test_operations_need_the_level_of_their_release),
        cmocka_unit_test(test_controller_opcodes_keep_their_numbers),
        cmocka_unit_test(test_kv_opcodes_keep_their_numbers_and_no_others_are_decoded),
        cmocka_unit_test(test_unreleased_kv_opcodes_are_rejected_like_unknown_ones),
        cmocka_unit_test(test_unreleased_controller_levels_are_rejected_like_unknown_ones),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
