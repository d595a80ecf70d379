/* Whom the driver of moves believes: configs of controllers that lost their disks, of another group
 * under this one's id, and what the controllers are told of the group. */
#include "support/kv_fixture.h"

#include "base/clock.h"
#include "support/keywords.h"
#include "proto/config.h"
#include "shardkv/move/mover.h"
#include <string.h>

enum { SHARDS = 4, GROUP = 1, OTHER = 2 };

struct fixture {
    struct mover *mover;
    struct shard_record shards[SHARDS];
    bool deletes_numbered;
    bool rows_end;
    struct config *own; /* the group's */
    struct mover_action action;
    uint64_t now_ns;
};

/* The group owns shards 0 and 1 under config 5 of controllers 0xc1, and serves them. */
static int set_up(void **state)
{
    struct fixture *fixture = test_calloc(1, sizeof(*fixture));
    struct mover_options options = mover_options_default(GROUP, 7);
    const uint64_t owners[SHARDS] = {GROUP, GROUP, OTHER, OTHER};
    fixture->mover = mover_create(&options);
    fixture->now_ns = 1000 * NS_PER_MS;
    fixture->own = test_config(5, SHARDS, owners, owners);
    fixture->own->foundation = 0xc1;
    fixture->shards[0] = (struct shard_record){.state = SHARD_SERVING, .number = 1};
    fixture->shards[1] = fixture->shards[0];
    mover_set_leader(fixture->mover, true);
    mover_set_group(fixture->mover, 0xf1, 0);
    fixture->deletes_numbered = true;
    fixture->rows_end = true;
    struct raft_membership members = {.position = {1, 1}};
    mover_set_members(fixture->mover, &members);
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    mover_action_deinit(&fixture->action);
    mover_destroy(fixture->mover);
    config_free(fixture->own);
    test_free(fixture);
    return 0;
}

static void newest(struct fixture *fixture, const struct config *config)
{
    struct config_share *share = config_share_create(config_clone(config));
    mover_set_newest(fixture->mover, share);
    config_share_unref(share);
}

/* The next action of this kind, after the driver has looked; false: there is none. */
static bool next(struct fixture *fixture, enum mover_action_kind kind)
{
    struct config_share *share = config_share_create(config_clone(fixture->own));
    struct kv_table *table = kv_table_create(GROUP, share, fixture->shards, NULL, 0);
    table->deletes_numbered = fixture->deletes_numbered;
    table->rows_end = fixture->rows_end;
    struct mover_action action;
    bool found = false;
    mover_set_table(fixture->mover, table);
    kv_table_unref(table);
    config_share_unref(share);
    mover_tick(fixture->mover, fixture->now_ns);
    while (mover_next(fixture->mover, &action)) {
        if (action.kind == kind && !found) {
            mover_action_deinit(&fixture->action);
            fixture->action = action;
            found = true;
        } else {
            mover_action_deinit(&action);
        }
    }
    return found;
}

/* Config 6 is `config`; whether the group takes it. *taken: as it does, when it does. */
static bool takes(struct fixture *fixture, struct config *config, struct config **taken)
{
    struct buf bytes = {0};
    config->number = 6;
    newest(fixture, config);
    fixture->now_ns += 10 * NS_PER_S;
    assert_true(next(fixture, MOVER_FETCH_CONFIG));
    assert_int_equal(fixture->action.number, 6);
    config_encode(config, &bytes);
    mover_fetched(fixture->mover, fixture->action.id, 0, buf_view(&bytes), fixture->now_ns);
    buf_deinit(&bytes);
    if (!next(fixture, MOVER_PROPOSE)) {
        return false;
    }
    struct kv_command command;
    assert_int_equal(kv_command_decode(buf_view(&fixture->action.payload), &command), 0);
    assert_int_equal(command.kind, KV_COMMAND_CONFIG_ON);
    if (taken != NULL) {
        assert_int_equal(config_decode(command.config, taken), 0);
    }
    mover_proposed(fixture->mover, fixture->action.id, 0, ERR_EXISTS, fixture->now_ns);
    return true;
}

static void attention(struct fixture *fixture, const char *part)
{
    char text[TEXT_BYTES_MAX];
    (void)next(fixture, MOVER_PROPOSE);
    mover_attention(fixture->mover, text, sizeof(text));
    if (part == NULL) {
        assert_string_equal(text, "");
    } else if (!has_keywords(text, part)) {
        fail_msg("'%s' does not say '%s'", text, part);
    }
}

static void test_config_that_takes_a_shard_from_us_is_followed(void **state)
{
    struct fixture *fixture = *state;
    struct config *config = config_clone(fixture->own);
    config->foundation = 0xc2; /* also when new controllers made it, from the right ones before */
    config->owners[0] = OTHER;
    assert_true(takes(fixture, config, NULL));
    attention(fixture, NULL);
    config_free(config);
}

static void test_config_that_says_our_data_was_elsewhere_is_not_followed(void **state)
{
    struct fixture *fixture = *state;
    struct config *config = config_clone(fixture->own);
    config->foundation = 0xc2;
    config->owners[0] = OTHER;
    config->sources[0] = OTHER;
    assert_false(takes(fixture, config, NULL));
    attention(fixture, "config 6 & shard 0 & to group 2 & from an unexpected group, 2");
    config->owners[0] = GROUP;
    assert_true(takes(fixture, config, NULL)); /* set right */
    attention(fixture, NULL);
    config_free(config);
}

static void test_config_that_does_not_list_us_is_not_followed(void **state)
{
    struct fixture *fixture = *state;
    const uint64_t owners[SHARDS] = {OTHER, OTHER, OTHER, OTHER};
    const uint64_t none[SHARDS] = {0};
    struct config *config = test_config(6, SHARDS, owners, none);
    config->foundation = 0xc2;
    assert_false(takes(fixture, config, NULL));
    attention(fixture, "is rejected");
    config_free(config);
}

/* Somebody had it. Who began with nothing would answer 'not found' for all of it. */
static void test_config_that_gives_another_groups_shard_as_a_new_one_is_not_followed(void **state)
{
    struct fixture *fixture = *state;
    struct config *config = config_clone(fixture->own);
    config->foundation = 0xc2;
    config->owners[2] = GROUP;
    config->sources[2] = 0;
    assert_false(takes(fixture, config, NULL));
    attention(fixture, "shard 2");
    config_free(config);
}

static void test_controllers_founded_anew_are_told_to_people(void **state)
{
    struct fixture *fixture = *state;
    newest(fixture, fixture->own);
    attention(fixture, NULL);
    struct config *empty = config_create(0, SHARDS);
    empty->foundation = 0xc2;
    newest(fixture, empty); /* though its number is lower */
    attention(fixture, "controllers & config 0 & group has 5 & 2 shards & config restore");
    struct raft_membership members = {.position = {7, 1}, .count = 1};
    members.members[0] = (struct raft_member){.id = 3, .role = RAFT_VOTER, .address = "g1-3:1"};
    mover_set_members(fixture->mover, &members);
    assert_false(next(fixture, MOVER_UPDATE_MEMBERS)); /* they are not to begin with us alone */
    struct config *again = config_clone(fixture->own); /* brought back under its number */
    again->foundation = 0xc2;
    newest(fixture, again);
    attention(fixture, NULL);
    again->foundation = 0xc3; /* or somebody else was given our shards in one of the same number */
    again->owners[1] = OTHER;
    newest(fixture, again);
    attention(fixture, "controllers & config 5 & group has 5 & config restore");
    config_free(again);
    config_free(empty);
}

/* Config 6 tells of a group 1 that was founded as 0xf2. */
static void test_shards_of_another_group_under_our_id_are_not_ours(void **state)
{
    struct fixture *fixture = *state;
    struct config *config = config_clone(fixture->own);
    struct config *taken = NULL;
    config->groups[0].foundation = 0xf2;
    assert_false(takes(fixture, config, NULL)); /* we have rows: a person must look */
    attention(fixture, "group 1 & another group & 00000000000000f2");
    fixture->shards[0] = (struct shard_record){0};
    fixture->shards[1] = (struct shard_record){0};
    assert_true(takes(fixture, config, &taken)); /* we came later, and go through the past */
    assert_int_equal(taken->owners[0], 0);
    assert_int_equal(taken->owners[2], OTHER);
    config_free(taken);
    config_free(config);
}

/* All disks of the group but one were lost: what is left has a foundation of its own, and all that the one
 * in the config had. */
static void test_group_made_of_the_last_disk_takes_the_place_of_the_listed_one(void **state)
{
    struct fixture *fixture = *state;
    struct raft_membership members = {
        .position = {7, 1}, .foundation = 0xf1, .former = 0xf0, .count = 1};
    members.members[0] = (struct raft_member){.id = 1, .role = RAFT_VOTER, .address = "g1-1:1"};
    struct config *config = config_clone(fixture->own);
    config->groups[0].foundation = 0xf0;
    mover_set_members(fixture->mover, &members);
    assert_true(takes(fixture, config, NULL));
    attention(fixture, NULL);
    mover_set_leader(fixture->mover, false);
    mover_set_leader(fixture->mover, true);
    assert_true(next(fixture, MOVER_UPDATE_MEMBERS));
    assert_int_equal(fixture->action.members->foundation, 0xf1);
    assert_int_equal(fixture->action.former, 0xf0);
    config_free(config);
}

static void test_group_recovered_twice_replaces_only_its_ancestor(void **state)
{
    struct fixture *fixture = *state;
    const uint64_t first = 0x1000000f1;
    const uint64_t from_another_disk = 0x3000000f1;
    struct raft_membership members = {
        .position = {7, 1}, .foundation = 0xf1, .former = 0x2000000f1, .count = 1};
    members.members[0] = (struct raft_member){.id = 1, .role = RAFT_VOTER, .address = "g1-1:1"};
    fixture->own->groups[0].foundation = first;
    mover_set_members(fixture->mover, &members);
    newest(fixture, fixture->own);
    assert_true(next(fixture, MOVER_UPDATE_MEMBERS));
    assert_int_equal(fixture->action.former, first);
    attention(fixture, NULL);

    struct config *config = config_clone(fixture->own);
    config->groups[0].foundation = from_another_disk;
    mover_set_leader(fixture->mover, false); /* abandons the unanswered calls */
    mover_set_leader(fixture->mover, true);
    assert_false(takes(fixture, config, NULL));
    attention(fixture, "another group & config rebuild");
    mover_set_leader(fixture->mover, false);
    mover_set_leader(fixture->mover, true);
    assert_false(next(fixture, MOVER_UPDATE_MEMBERS));
    config_free(config);
}

static void test_foundation_is_told_until_the_config_has_it(void **state)
{
    struct fixture *fixture = *state;
    struct raft_membership members = {.position = {7, 1}, .count = 1};
    members.members[0] = (struct raft_member){.id = 1, .role = RAFT_VOTER, .address = "g1-1:1"};
    newest(fixture, fixture->own);
    mover_set_members(fixture->mover, &members);
    assert_true(next(fixture, MOVER_UPDATE_MEMBERS));
    assert_int_equal(fixture->action.members->foundation, 0xf1);
    /* Done, and nothing came of it: some controller does not know foundations yet. */
    mover_updated(fixture->mover, fixture->action.id, 0, 5, fixture->now_ns);
    fixture->now_ns += 10 * NS_PER_S;
    assert_false(next(fixture, MOVER_UPDATE_MEMBERS));
    fixture->now_ns += 30 * NS_PER_S;
    assert_true(next(fixture, MOVER_UPDATE_MEMBERS));
    mover_updated(fixture->mover, fixture->action.id, 0, 6, fixture->now_ns);
    struct config *config = config_clone(fixture->own);
    config->number = 6;
    config->groups[0].foundation = 0xf1;
    config->groups[0].members_index = 7;
    newest(fixture, config);
    fixture->now_ns += 60 * NS_PER_S;
    assert_false(next(fixture, MOVER_UPDATE_MEMBERS));
    config_free(config);
}

static void test_first_leader_enables_numbered_deletes_and_ttls(void **state)
{
    struct fixture *fixture = *state;
    struct kv_command command;
    fixture->deletes_numbered = false;
    fixture->rows_end = false;
    assert_true(next(fixture, MOVER_PROPOSE));
    assert_int_equal(kv_command_decode(buf_view(&fixture->action.payload), &command), 0);
    assert_int_equal(command.kind, KV_COMMAND_NUMBER_DELETES);
    fixture->deletes_numbered = true;
    mover_proposed(fixture->mover, fixture->action.id, 0, 0, fixture->now_ns);
    assert_true(next(fixture, MOVER_PROPOSE));
    assert_int_equal(kv_command_decode(buf_view(&fixture->action.payload), &command), 0);
    assert_int_equal(command.kind, KV_COMMAND_TIME);
    fixture->rows_end = true;
    mover_proposed(fixture->mover, fixture->action.id, 0, 0, fixture->now_ns);
    assert_false(next(fixture, MOVER_PROPOSE));
}

#define CONTROLLERS_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        CONTROLLERS_TEST(test_config_that_takes_a_shard_from_us_is_followed),
        CONTROLLERS_TEST(test_config_that_says_our_data_was_elsewhere_is_not_followed),
        CONTROLLERS_TEST(test_config_that_does_not_list_us_is_not_followed),
        CONTROLLERS_TEST(test_config_that_gives_another_groups_shard_as_a_new_one_is_not_followed),
        CONTROLLERS_TEST(test_controllers_founded_anew_are_told_to_people),
        CONTROLLERS_TEST(test_shards_of_another_group_under_our_id_are_not_ours),
        CONTROLLERS_TEST(test_group_made_of_the_last_disk_takes_the_place_of_the_listed_one),
        CONTROLLERS_TEST(test_group_recovered_twice_replaces_only_its_ancestor),
        CONTROLLERS_TEST(test_foundation_is_told_until_the_config_has_it),
        CONTROLLERS_TEST(test_first_leader_enables_numbered_deletes_and_ttls),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
