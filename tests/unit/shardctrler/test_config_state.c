#include "base/codec.h"
#include "base/crc32c.h"
#include "config_test.h"

#include "proto/messages/messages.h"
#include "shardctrler/config_machine.h"
#include "shardctrler/config_state.h"
#include <string.h>

enum { SHARDS = 10 };

struct fixture {
    struct config_state state;
    uint64_t index;
    uint64_t time_ms;
};

/* Applies one command and gives its decoded answer. */
static struct msg_change_response run(struct fixture *fixture, enum config_command kind,
                                      struct bytes body)
{
    struct buf payload, result;
    buf_init(&payload);
    buf_init(&result);
    put_u8(&payload, (uint8_t)kind);
    buf_append_bytes(&payload, body);
    struct sm_command command = {.position = {++fixture->index, 1},
                                 .time_ms = fixture->time_ms,
                                 .payload = buf_view(&payload),
                                 .result = &result};
    config_state_apply(&fixture->state, &command);
    fixture->state.applied = command.position;
    struct msg_change_response response = {0};
    if (kind != CONFIG_COMMAND_CREATE) {
        assert_int_equal(msg_change_response_decode(buf_view(&result), &response), 0);
    }
    buf_deinit(&payload);
    buf_deinit(&result);
    return response;
}

static struct msg_change_response run_join(struct fixture *fixture,
                                           struct msg_request_header header, uint64_t group)
{
    struct config_group joining = test_group(group);
    struct msg_join_request request = {.header = header, .group_count = 1, .groups = &joining};
    struct buf body;
    buf_init(&body);
    msg_join_request_encode(&request, &body);
    struct msg_change_response response = run(fixture, CONFIG_COMMAND_JOIN, buf_view(&body));
    buf_deinit(&body);
    return response;
}

/* Group `group` consists of one replica with this id, since this index of its log. */
static struct msg_change_response run_update(struct fixture *fixture,
                                             struct msg_request_header header, uint64_t group,
                                             uint64_t index, uint64_t replica)
{
    struct msg_update_members_request request = {
        .header = header, .group = {.id = group, .members_index = index, .replica_count = 1}};
    request.group.replicas[0].id = replica;
    snprintf(request.group.replicas[0].address, sizeof(request.group.replicas[0].address),
             "10.9.%u.%u:7000", (unsigned)group, (unsigned)replica);
    struct buf body;
    buf_init(&body);
    msg_update_members_request_encode(&request, &body);
    struct msg_change_response response =
        run(fixture, CONFIG_COMMAND_UPDATE_MEMBERS, buf_view(&body));
    buf_deinit(&body);
    return response;
}

static void create(struct fixture *fixture, uint32_t shards)
{
    struct buf body;
    buf_init(&body);
    put_varint(&body, shards);
    run(fixture, CONFIG_COMMAND_CREATE, buf_view(&body));
    buf_deinit(&body);
}

static void raise_level(struct fixture *fixture, enum config_level level)
{
    struct buf body;
    buf_init(&body);
    put_varint(&body, level);
    struct buf payload;
    buf_init(&payload);
    put_u8(&payload, CONFIG_COMMAND_RAISE);
    buf_append_bytes(&payload, buf_view(&body));
    struct sm_command command = {.position = {++fixture->index, 1}, .payload = buf_view(&payload)};
    assert_false(config_state_apply(&fixture->state, &command));
    buf_deinit(&payload);
    buf_deinit(&body);
}

/* Config `number` of one group that owns all, as saved. */
static void saved_config(uint64_t number, uint32_t shards, struct buf *out)
{
    struct config *config = config_create(number, shards);
    config->groups = mem_calloc(1, sizeof(*config->groups));
    config->groups[0] = test_group(1);
    config->groups[0].foundation = 0xf00d;
    config->group_count = 1;
    config->foundation = 0x01d; /* of the controllers that are gone */
    for (uint32_t i = 0; i < shards; i++) {
        config->owners[i] = 1;
        config->sources[i] = 1;
    }
    buf_init(out);
    config_encode(config, out);
    config_free(config);
}

static struct msg_change_response run_restore(struct fixture *fixture, uint64_t replaces,
                                              const struct buf *configs, uint32_t count)
{
    struct bytes views[8];
    for (uint32_t i = 0; i < count; i++) {
        views[i] = buf_view(&configs[i]);
    }
    struct msg_restore_request request = {
        .replaces = replaces, .config_count = count, .configs = views};
    struct buf body;
    buf_init(&body);
    msg_restore_request_encode(&request, &body);
    struct msg_change_response response = run(fixture, CONFIG_COMMAND_RESTORE, buf_view(&body));
    buf_deinit(&body);
    return response;
}

static int setup(void **state)
{
    struct fixture *fixture = mem_calloc(1, sizeof(*fixture));
    config_state_init(&fixture->state);
    create(fixture, SHARDS);
    *state = fixture;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    config_state_deinit(&fixture->state);
    free(fixture);
    return 0;
}

static void test_create_twice_keeps_the_first_shard_count(void **state)
{
    struct fixture *fixture = *state;
    create(fixture, 99);
    assert_int_equal(history_latest(fixture->state.history)->shard_count, SHARDS);
}

static void test_command_before_create_is_not_executed(void **state)
{
    (void)state;
    struct fixture fixture = {0};
    config_state_init(&fixture.state);
    struct msg_change_response response = run_join(&fixture, (struct msg_request_header){0}, 1);
    assert_int_equal(response.header.error, ERR_BUSY);
    config_state_deinit(&fixture.state);
}

static void test_retry_is_answered_with_the_first_result(void **state)
{
    struct fixture *fixture = *state;
    struct msg_request_header header = {.client_id = 5, .sequence = 1, .acked_below = 1};
    assert_int_equal(run_join(fixture, header, 1).config_number, 1);
    header.age_ms = 700; /* the retry is older, and is the same command */
    header.config_number = 1;
    struct msg_change_response again = run_join(fixture, header, 1);
    assert_int_equal(again.header.error, 0);
    assert_int_equal(again.config_number, 1);
    assert_int_equal(history_latest(fixture->state.history)->number, 1);
}

static void test_retry_after_a_restart_is_answered_with_the_first_result(void **state)
{
    struct fixture *fixture = *state;
    struct msg_request_header header = {.client_id = 5, .sequence = 1, .acked_below = 1};
    assert_int_equal(run_join(fixture, header, 1).config_number, 1);
    struct buf stored;
    buf_init(&stored);
    config_state_encode(&fixture->state, &stored);
    config_state_deinit(&fixture->state);
    config_state_init(&fixture->state);
    assert_int_equal(config_state_decode(buf_view(&stored), &fixture->state), 0);
    buf_deinit(&stored);
    struct msg_change_response again = run_join(fixture, header, 1);
    assert_int_equal(again.header.error, 0);
    assert_int_equal(again.config_number, 1);
}

static void test_retry_of_a_refusal_is_refused_again_though_it_would_now_pass(void **state)
{
    struct fixture *fixture = *state;
    struct msg_request_header one = {.client_id = 5, .sequence = 1, .acked_below = 1};
    struct msg_request_header two = {.client_id = 6, .sequence = 1, .acked_below = 1};
    assert_int_equal(run_join(fixture, one, 1).header.error, 0);
    assert_int_equal(run_join(fixture, two, 1).header.error, ERR_GROUP_EXISTS);
    uint64_t id = 1;
    struct msg_leave_request leave = {.force = true, .group_count = 1, .group_ids = {id}};
    struct buf body;
    buf_init(&body);
    msg_leave_request_encode(&leave, &body);
    assert_int_equal(run(fixture, CONFIG_COMMAND_LEAVE, buf_view(&body)).header.error, 0);
    buf_deinit(&body);
    struct msg_change_response retry = run_join(fixture, two, 1);
    assert_int_equal(retry.header.error, ERR_GROUP_EXISTS);
    assert_string_equal(retry.header.message, "group 1 is already in the config");
}

static void test_sequence_reused_or_stale_or_too_old_is_an_error(void **state)
{
    struct fixture *fixture = *state;
    struct msg_request_header header = {.client_id = 5, .sequence = 3, .acked_below = 3};
    assert_int_equal(run_join(fixture, header, 1).header.error, 0);
    assert_int_equal(run_join(fixture, header, 2).header.error, ERR_SEQUENCE_REUSED);
    header.sequence = 2;
    assert_int_equal(run_join(fixture, header, 2).header.error, ERR_SEQUENCE_STALE);
    header.sequence = 4;
    header.age_ms = COMMAND_AGE_MS_MAX + 1;
    assert_int_equal(run_join(fixture, header, 2).header.error, ERR_SESSION_EXPIRED);
    assert_int_equal(history_latest(fixture->state.history)->number, 1);
}

static uint64_t first_replica(const struct fixture *fixture, uint64_t group)
{
    return config_find_group(history_latest(fixture->state.history), group)->replicas[0].id;
}

static void test_members_that_are_not_newer_are_done_and_make_no_config(void **state)
{
    struct fixture *fixture = *state;
    const struct msg_request_header nobody = {0};
    assert_int_equal(run_update(fixture, nobody, 1, 5, 4).header.error, ERR_GROUP_UNKNOWN);
    run_join(fixture, nobody, 1);
    struct msg_change_response response = run_update(fixture, nobody, 1, 5, 4);
    assert_int_equal(response.header.error, 0);
    assert_int_equal(response.config_number, 2);
    assert_int_equal(first_replica(fixture, 1), 4);
    for (uint64_t index = 5; index >= 1; index--) { /* again, and by leaders of former times */
        response = run_update(fixture, nobody, 1, index, 9);
        assert_int_equal(response.header.error, 0);
        assert_int_equal(response.config_number, 2);
        assert_int_equal(first_replica(fixture, 1), 4);
    }
    response = run_update(fixture, nobody, 1, 8, 4); /* newer, and the same */
    assert_int_equal(response.header.error, 0);
    assert_int_equal(history_latest(fixture->state.history)->number, 2);
    assert_int_equal(run_update(fixture, nobody, 1, 7, 6).config_number, 3);
}

static void test_members_are_answered_once_to_a_client_that_repeats_itself(void **state)
{
    struct fixture *fixture = *state;
    run_join(fixture, (struct msg_request_header){0}, 1);
    struct msg_request_header header = {.client_id = 5, .sequence = 1, .acked_below = 1};
    assert_int_equal(run_update(fixture, header, 1, 5, 4).config_number, 2);
    assert_int_equal(run_update(fixture, header, 1, 5, 4).config_number, 2);
    assert_int_equal(run_update(fixture, header, 1, 6, 7).header.error, ERR_SEQUENCE_REUSED);
}

/* A replica that has replayed the log and one that was given the state are equal, and go on so. */
static void test_members_survive_a_snapshot_and_old_ones_stay_refused(void **state)
{
    struct fixture *fixture = *state;
    const struct msg_request_header nobody = {0};
    run_join(fixture, nobody, 1);
    run_join(fixture, nobody, 2);
    run_update(fixture, nobody, 1, 30, 4);
    struct buf bytes, first, second;
    buf_init(&bytes);
    buf_init(&first);
    buf_init(&second);
    struct fixture other = {.index = fixture->index};
    config_state_init(&other.state);
    config_state_encode(&fixture->state, &bytes);
    assert_int_equal(config_state_decode(buf_view(&bytes), &other.state), 0);
    struct fixture *both[] = {fixture, &other};
    for (size_t i = 0; i < 2; i++) {
        assert_int_equal(run_update(both[i], nobody, 1, 29, 9).config_number, 3);
        assert_int_equal(first_replica(both[i], 1), 4);
        assert_int_equal(run_update(both[i], nobody, 1, 31, 5).config_number, 4);
    }
    config_state_encode(&fixture->state, &first);
    config_state_encode(&other.state, &second);
    assert_true(bytes_equal(buf_view(&first), buf_view(&second)));
    struct config *config = NULL;
    assert_int_equal(history_get(other.state.history, 3, &config), 0);
    assert_int_equal(config_find_group(config, 1)->members_index, 30);
    config_free(config);
    config_state_deinit(&other.state);
    buf_deinit(&bytes);
    buf_deinit(&first);
    buf_deinit(&second);
}

static void test_sessions_full_refuses_until_idle_ones_expire(void **state)
{
    struct fixture *fixture = *state;
    for (uint64_t client = 1; client <= CONFIG_SESSIONS_MAX; client++) {
        struct msg_request_header header = {.client_id = client, .sequence = 1, .acked_below = 1};
        run_join(fixture, header, 1);
    }
    struct msg_request_header late = {.client_id = UINT64_MAX, .sequence = 1, .acked_below = 1};
    assert_int_equal(run_join(fixture, late, 2).header.error, ERR_SESSIONS_FULL);
    fixture->time_ms += SESSION_TTL_MS + 1;
    assert_int_equal(run_join(fixture, late, 2).header.error, 0);
    assert_int_equal(fixture->state.sessions.count, 1);
}

/* Until the log says so, a replica does with each entry what one of the first release does. */
/* Sent before all controllers read jobs, and once more after it: it is the same command. */
static void test_change_that_asks_for_jobs_is_known_again_at_another_level(void **state)
{
    struct fixture *fixture = *state;
    struct config_group joining = test_group(7);
    joining.level = CONFIG_GROUP_LEVEL_JOBS;
    struct msg_join_request request = {.header = {.client_id = 5, .sequence = 1},
                                       .group_count = 1,
                                       .groups = &joining,
                                       .ahead = true};
    struct buf body;
    buf_init(&body);
    create(fixture, SHARDS);
    msg_join_request_encode(&request, &body);
    struct msg_change_response first = run(fixture, CONFIG_COMMAND_JOIN, buf_view(&body));
    assert_int_equal(first.header.error, 0);
    assert_int_equal(history_latest(fixture->state.history)->groups[0].level, 0);
    raise_level(fixture, CONFIG_LEVEL_V0_2);
    struct msg_change_response again = run(fixture, CONFIG_COMMAND_JOIN, buf_view(&body));
    assert_int_equal(again.header.error, 0);
    assert_int_equal(again.config_number, first.config_number);
    buf_deinit(&body);
}

static void test_first_level_takes_no_foundation_and_no_restore(void **state)
{
    struct fixture *fixture = *state;
    struct config_group group = test_group(1);
    group.foundation = 0xf00d;
    struct msg_request_header header = {.client_id = 5, .sequence = 1, .acked_below = 1};
    struct msg_join_request request = {.header = header, .group_count = 1, .groups = &group};
    struct buf body, stored, saved;
    buf_init(&body);
    buf_init(&stored);
    msg_join_request_encode(&request, &body);
    assert_int_equal(run(fixture, CONFIG_COMMAND_JOIN, buf_view(&body)).config_number, 1);
    assert_int_equal(history_latest(fixture->state.history)->groups[0].foundation, 0);
    saved_config(5, SHARDS, &saved);
    assert_int_equal(run_restore(fixture, 1, &saved, 1).header.error, ERR_UNSUPPORTED);
    config_state_encode(&fixture->state, &stored);
    assert_int_equal(stored.data[4], 2); /* which that version reads */

    raise_level(fixture, CONFIG_LEVEL_V0_2);
    /* The retry of a command from before is the same command. */
    assert_int_equal(run(fixture, CONFIG_COMMAND_JOIN, buf_view(&body)).config_number, 1);
    buf_clear(&stored);
    config_state_encode(&fixture->state, &stored);
    assert_int_equal(stored.data[4], 3);
    struct config_state again;
    config_state_init(&again);
    assert_int_equal(config_state_decode(buf_view(&stored), &again), 0);
    assert_int_equal(again.level, CONFIG_LEVEL_V0_2);
    config_state_deinit(&again);

    raise_level(fixture, CONFIG_LEVEL_V0_1); /* an old leader's, or one that came twice */
    assert_int_equal(fixture->state.level, CONFIG_LEVEL_V0_2);
    group = test_group(2);
    group.foundation = 0xbeef;
    request = (struct msg_join_request){.group_count = 1, .groups = &group};
    buf_clear(&body);
    msg_join_request_encode(&request, &body);
    assert_int_equal(run(fixture, CONFIG_COMMAND_JOIN, buf_view(&body)).config_number, 2);
    assert_int_equal(config_find_group(history_latest(fixture->state.history), 2)->foundation,
                     0xbeef);
    buf_deinit(&body);
    buf_deinit(&stored);
    buf_deinit(&saved);
}

/* Groups 1 to 3 leave by force and come back together. Of 10 shards one of them gets 4. */
static const struct config *leave_and_return(struct fixture *fixture)
{
    struct msg_leave_request *leave = mem_calloc(1, sizeof(*leave));
    struct config_group groups[3] = {test_group(1), test_group(2), test_group(3)};
    struct msg_join_request join = {.group_count = 3, .groups = groups};
    struct buf body;
    buf_init(&body);
    leave->force = true;
    leave->group_count = 3;
    for (uint32_t i = 0; i < 3; i++) {
        leave->group_ids[i] = i + 1;
    }
    msg_leave_request_encode(leave, &body);
    (void)run(fixture, CONFIG_COMMAND_LEAVE, buf_view(&body));
    buf_clear(&body);
    msg_join_request_encode(&join, &body);
    assert_int_equal(run(fixture, CONFIG_COMMAND_JOIN, buf_view(&body)).header.error, 0);
    buf_deinit(&body);
    free(leave);
    return history_latest(fixture->state.history);
}

/* A log says itself by which rules it is read: what was rebalanced once comes out the same for ever. */
static void test_shards_are_spread_by_the_rules_of_their_time(void **state)
{
    struct fixture *fixture = *state;
    struct buf body;
    (void)leave_and_return(fixture);
    for (int round = 0; round < 2; round++) {
        const struct config *config = history_latest(fixture->state.history);
        uint32_t shard = 0;
        while (config->owners[shard] != 1) {
            shard++;
        }
        assert_int_equal(test_count_owned(config, 1), 4);
        struct msg_move_request move = {.shard = shard, .group_id = 3};
        buf_init(&body);
        msg_move_request_encode(&move, &body); /* now 3 has four of them */
        assert_int_equal(run(fixture, CONFIG_COMMAND_MOVE, buf_view(&body)).header.error, 0);
        buf_deinit(&body);
        if (round == 1) {
            raise_level(fixture, CONFIG_LEVEL_V0_2);
        }
        config = leave_and_return(fixture);
        assert_int_equal(test_count_owned(config, round == 0 ? 1 : 3), 4);
    }
}

static void test_restore_fills_empty_controllers_and_goes_on(void **state)
{
    struct fixture *fixture = *state;
    struct buf saved[2];
    raise_level(fixture, CONFIG_LEVEL_V0_2);
    saved_config(3, 7, &saved[0]); /* another number of shards: the cluster's own */
    saved_config(70, 7, &saved[1]);
    assert_int_equal(run_restore(fixture, 0, saved, 2).config_number, 70);
    assert_int_equal(history_latest(fixture->state.history)->foundation, 0);
    struct buf stored;
    buf_init(&stored);
    config_state_encode(&fixture->state, &stored);
    struct config_state again;
    config_state_init(&again);
    assert_int_equal(config_state_decode(buf_view(&stored), &again), 0);
    for (uint64_t number = 0; number <= 70; number++) { /* a new group goes through all of them */
        struct config *config = NULL;
        assert_int_equal(history_get(again.history, number, &config), 0);
        assert_int_equal(config->number, number);
        assert_int_equal(config->owners[6], number < 3 ? 0 : 1);
        assert_int_equal(config->group_count, number < 3 ? 0 : 1);
        assert_int_equal(config->sources[6], number < 3 ? 0 : 1);
        config_free(config);
    }
    config_state_deinit(&again);
    assert_int_equal(run_join(fixture, (struct msg_request_header){0}, 2).config_number, 71);
    buf_deinit(&stored);
    buf_deinit(&saved[0]);
    buf_deinit(&saved[1]);
}

static void test_restore_gives_up_nothing_that_was_not_named_or_is_newer(void **state)
{
    struct fixture *fixture = *state;
    struct buf saved[2];
    raise_level(fixture, CONFIG_LEVEL_V0_2);
    saved_config(5, SHARDS, &saved[0]);
    saved_config(4, SHARDS, &saved[1]);
    assert_int_equal(run_restore(fixture, 0, saved, 2).header.error, ERR_INVALID); /* descending */
    assert_int_equal(run_restore(fixture, 0, saved, 0).header.error, ERR_INVALID);
    assert_int_equal(run_join(fixture, (struct msg_request_header){0}, 1).config_number, 1);
    assert_int_equal(run_restore(fixture, 0, saved, 1).header.error, ERR_EXISTS);
    assert_int_equal(run_restore(fixture, 2, saved, 1).header.error, ERR_EXISTS);
    assert_int_equal(history_latest(fixture->state.history)->number, 1);
    assert_int_equal(run_restore(fixture, 1, saved, 1).config_number, 5);
    assert_int_equal(run_restore(fixture, 5, &saved[1], 1).header.error, ERR_EXISTS); /* older */
    assert_int_equal(history_latest(fixture->state.history)->number, 5);
    buf_deinit(&saved[0]);
    buf_deinit(&saved[1]);
}

static struct msg_change_response run_roles(struct fixture *fixture, uint64_t sequence,
                                            enum roles_change_kind kind, const char *user)
{
    struct msg_change_roles_request request = {
        .header = {.client_id = 9, .sequence = sequence, .acked_below = 1},
        .change = {.kind = kind,
                   .by = "root",
                   .at_ms = 1000 + fixture->index,
                   .operations = 7}}; /* of a quota */
    snprintf(request.change.user, sizeof(request.change.user), "%s", user);
    struct buf body;
    buf_init(&body);
    msg_change_roles_request_encode(&request, &body);
    struct msg_change_response response =
        run(fixture, CONFIG_COMMAND_CHANGE_ROLES, buf_view(&body));
    buf_deinit(&body);
    return response;
}

/* A state with roles, or a command about them, is nothing to a replica of an earlier version. */
static void test_roles_stand_in_the_log_and_the_state_from_their_level_on(void **state)
{
    struct fixture *fixture = *state;
    struct buf before;
    struct buf after;
    buf_init(&before);
    buf_init(&after);
    assert_int_equal(run_roles(fixture, 1, ROLES_USER_ADD, "bob").header.error, ERR_UNSUPPORTED);
    assert_int_equal(fixture->state.roles.version, 0);
    raise_level(fixture, CONFIG_LEVEL_V0_2);
    assert_int_equal(run_roles(fixture, 1, ROLES_USER_ADD, "bob").header.error, 0);
    uint64_t version = fixture->state.roles.version;
    assert_true(version >= 1000);
    /* The retry, later by the clock, is the same command; another one is not. */
    assert_int_equal(run_roles(fixture, 1, ROLES_USER_ADD, "bob").header.error, 0);
    assert_int_equal(run_roles(fixture, 1, ROLES_USER_ADD, "eve").header.error,
                     ERR_SEQUENCE_REUSED);
    assert_int_equal(run_roles(fixture, 2, ROLES_USER_ADD, "bob").header.error, ERR_EXISTS);
    assert_int_equal(fixture->state.roles.version, version);
    assert_int_equal(history_latest(fixture->state.history)->number, 0); /* no config for it */
    config_state_encode(&fixture->state, &before);
    struct config_state again;
    config_state_init(&again);
    assert_int_equal(config_state_decode(buf_view(&before), &again), 0);
    config_state_encode(&again, &after);
    assert_true(bytes_equal(buf_view(&before), buf_view(&after)));
    assert_non_null(roles_find_user(&again.roles, "bob"));
    config_state_deinit(&again);
    buf_deinit(&before);
    buf_deinit(&after);
}

static int run_jobs(struct fixture *fixture, const struct msg_change_jobs_request *request)
{
    struct buf body;
    buf_init(&body);
    msg_change_jobs_request_encode(request, &body);
    struct msg_change_response response = run(fixture, CONFIG_COMMAND_CHANGE_JOBS, buf_view(&body));
    buf_deinit(&body);
    return response.header.error;
}

/* How long commands waited is kept of the newest thousand, and nothing of it before all can read it. */
static void test_moved_shards_are_kept_from_their_level_on(void **state)
{
    struct fixture *fixture = *state;
    struct msg_change_jobs_request moved = {
        .action = MSG_JOB_MOVED, .shard = 3, .config_number = 1, .waited_ms = 12};
    struct msg_change_jobs_request balance = {.action = MSG_JOB_BALANCE, .on = true};
    struct buf before;
    struct buf after;
    buf_init(&before);
    buf_init(&after);
    create(fixture, SHARDS);
    assert_int_equal(run_jobs(fixture, &moved), ERR_UNSUPPORTED);
    assert_int_equal(run_jobs(fixture, &balance), ERR_UNSUPPORTED);
    assert_int_equal(fixture->state.moved_count, 0);
    assert_false(fixture->state.balances);
    raise_level(fixture, CONFIG_LEVEL_V0_2);
    for (uint64_t i = 0; i < MSG_MOVED_MAX + 5; i++) {
        moved.config_number = i + 1;
        assert_int_equal(run_jobs(fixture, &moved), 0);
    }
    moved.waited_ms = 13; /* the same again, with another word of it */
    assert_int_equal(run_jobs(fixture, &moved), 0);
    assert_int_equal(run_jobs(fixture, &balance), 0);
    assert_int_equal(fixture->state.moved_count, MSG_MOVED_MAX);
    assert_int_equal(fixture->state.moved[0].config_number, 6);
    assert_int_equal(fixture->state.moved[MSG_MOVED_MAX - 1].waited_ms, 13);
    assert_int_equal(history_latest(fixture->state.history)->number, 0); /* no config for it */
    config_state_encode(&fixture->state, &before);
    struct config_state again;
    config_state_init(&again);
    assert_int_equal(config_state_decode(buf_view(&before), &again), 0);
    config_state_encode(&again, &after);
    assert_true(bytes_equal(buf_view(&before), buf_view(&after)));
    assert_true(again.balances);
    assert_int_equal(again.moved[1].waited_ms, 12);
    config_state_deinit(&again);
    buf_deinit(&before);
    buf_deinit(&after);
}

static void test_quotas_stand_among_the_roles_from_their_level_on(void **state)
{
    struct fixture *fixture = *state;
    struct buf stored;
    struct config_state again;
    buf_init(&stored);
    assert_int_equal(run_roles(fixture, 1, ROLES_QUOTA_SET, "").header.error, ERR_UNSUPPORTED);
    assert_int_equal(fixture->state.roles.version, 0);
    raise_level(fixture, CONFIG_LEVEL_V0_2);
    assert_int_equal(run_roles(fixture, 2, ROLES_QUOTA_SET, "").header.error, 0);
    assert_int_equal(run_roles(fixture, 3, ROLES_QUOTA_SET, "bob").header.error, ERR_NOT_FOUND);
    config_state_encode(&fixture->state, &stored);
    config_state_init(&again);
    assert_int_equal(config_state_decode(buf_view(&stored), &again), 0);
    assert_int_equal(again.roles.quotas.count, 1);
    assert_int_equal(again.roles.quotas.all[0].operations, 7);
    config_state_deinit(&again);
    buf_deinit(&stored);
}

static void test_encode_decode_keeps_everything_and_any_flip_is_found(void **state)
{
    struct fixture *fixture = *state;
    for (uint64_t i = 1; i <= 5; i++) {
        struct msg_request_header header = {.client_id = i * 7, .sequence = 1, .acked_below = 1};
        run_join(fixture, header, i);
    }
    struct buf bytes, again;
    buf_init(&bytes);
    buf_init(&again);
    config_state_encode(&fixture->state, &bytes);
    struct config_state decoded;
    config_state_init(&decoded);
    assert_int_equal(config_state_decode(buf_view(&bytes), &decoded), 0);
    config_state_encode(&decoded, &again);
    assert_int_equal(again.size, bytes.size);
    assert_memory_equal(again.data, bytes.data, bytes.size);
    for (size_t i = 0; i < bytes.size; i++) {
        bytes.data[i] ^= 0x10;
        assert_int_equal(config_state_decode(buf_view(&bytes), &decoded), ERR_CORRUPT);
        bytes.data[i] ^= 0x10;
    }
    enum { VERSION_AT = 4 }; /* behind the magic number */
    size_t body = bytes.size - sizeof(uint32_t);
    bytes.data[VERSION_AT]--;
    store_u32(bytes.data + body, crc32c_extend(0, bytes.data, body));
    assert_int_equal(config_state_decode(buf_view(&bytes), &decoded), ERR_UNSUPPORTED);
    assert_int_equal(decoded.applied.index, fixture->index); /* a refusal leaves it as it was */
    config_state_deinit(&decoded);
    buf_deinit(&bytes);
    buf_deinit(&again);
}

static int set_topology(struct fixture *fixture, uint64_t version, const char *topology)
{
    struct buf body = {0};
    put_varint(&body, version);
    buf_append_bytes(&body, bytes_of_string(topology));
    int error = run(fixture, CONFIG_COMMAND_SET_TOPOLOGY, buf_view(&body)).header.error;
    buf_deinit(&body);
    return error;
}

static void test_topology_is_swapped_by_version_and_survives_a_snapshot(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(set_topology(fixture, 0, "early"), ERR_INVALID);
    raise_level(fixture, CONFIG_LEVEL_V0_2);
    struct buf without = {0};
    config_state_encode(&fixture->state, &without);
    assert_int_equal(set_topology(fixture, 0, "first"), 0);
    assert_int_equal(set_topology(fixture, 0, "stale"), ERR_VERSION_MISMATCH);
    assert_int_equal(set_topology(fixture, 1, "second"), 0);
    assert_int_equal(set_topology(fixture, 3, "ahead"), ERR_VERSION_MISMATCH);

    struct buf with = {0};
    config_state_encode(&fixture->state, &with);
    assert_int_equal(config_state_decode(buf_view(&without), &fixture->state), 0);
    assert_int_equal(fixture->state.topology_version, 0);
    assert_int_equal(fixture->state.topology.size, 0);
    assert_int_equal(config_state_decode(buf_view(&with), &fixture->state), 0);
    assert_int_equal(fixture->state.topology_version, 2);
    assert_true(bytes_equal(buf_view(&fixture->state.topology), bytes_of_string("second")));
    buf_deinit(&with);
    buf_deinit(&without);
}

static int edit_certificates(struct fixture *fixture, uint64_t version, struct bytes edits)
{
    struct buf body = {0};
    put_varint(&body, version);
    put_sized(&body, edits);
    buf_append_bytes(&body, bytes_of_string("topology"));
    int error = run(fixture, CONFIG_COMMAND_SET_TOPOLOGY_V0_5, buf_view(&body)).header.error;
    buf_deinit(&body);
    return error;
}

static void test_certificates_change_with_the_topology_and_survive_a_snapshot(void **state)
{
    struct fixture *fixture = *state;
    raise_level(fixture, CONFIG_LEVEL_V0_2);
    assert_int_equal(edit_certificates(fixture, 0, bytes_of("\2\1b\1\1a\3\1c", 9)), 0);
    assert_int_equal(edit_certificates(fixture, 0, bytes_of("\1\0", 2)), ERR_VERSION_MISMATCH);
    assert_int_equal(edit_certificates(fixture, 1, bytes_of("\1\0\4\7d", 5)), ERR_INVALID);
    assert_int_equal(edit_certificates(fixture, 1, bytes_of("\2\0\4\1d", 5)), 0);
    assert_int_equal(set_topology(fixture, 2, "last"), 0);

    for (int has_ranges = 0; has_ranges < 2; has_ranges++) {
        struct buf bytes = {0};
        fixture->state.ranges = has_ranges ? range_state_create() : NULL;
        config_state_encode(&fixture->state, &bytes);
        assert_int_equal(config_state_decode(buf_view(&bytes), &fixture->state), 0);
        assert_int_equal(fixture->state.ranges != NULL, has_ranges);
        buf_clear(&bytes);
        record_table_encode(&fixture->state.certificates, &bytes);
        assert_true(bytes_equal(buf_view(&bytes), bytes_of("\1\1a\3\1c\4\1d", 9)));
        buf_deinit(&bytes);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_create_twice_keeps_the_first_shard_count, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(
            test_roles_stand_in_the_log_and_the_state_from_their_level_on, setup, teardown),
        cmocka_unit_test_setup_teardown(test_moved_shards_are_kept_from_their_level_on, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_quotas_stand_among_the_roles_from_their_level_on,
                                        setup, teardown),
        cmocka_unit_test(test_command_before_create_is_not_executed),
        cmocka_unit_test_setup_teardown(test_retry_is_answered_with_the_first_result, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(
            test_retry_after_a_restart_is_answered_with_the_first_result, setup, teardown),
        cmocka_unit_test_setup_teardown(
            test_retry_of_a_refusal_is_refused_again_though_it_would_now_pass, setup, teardown),
        cmocka_unit_test_setup_teardown(test_sequence_reused_or_stale_or_too_old_is_an_error, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_members_that_are_not_newer_are_done_and_make_no_config,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(
            test_members_are_answered_once_to_a_client_that_repeats_itself, setup, teardown),
        cmocka_unit_test_setup_teardown(test_members_survive_a_snapshot_and_old_ones_stay_refused,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(test_sessions_full_refuses_until_idle_ones_expire, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(
            test_change_that_asks_for_jobs_is_known_again_at_another_level, setup, teardown),
        cmocka_unit_test_setup_teardown(test_first_level_takes_no_foundation_and_no_restore, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_shards_are_spread_by_the_rules_of_their_time, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_restore_fills_empty_controllers_and_goes_on, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(
            test_restore_gives_up_nothing_that_was_not_named_or_is_newer, setup, teardown),
        cmocka_unit_test_setup_teardown(test_encode_decode_keeps_everything_and_any_flip_is_found,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(
            test_certificates_change_with_the_topology_and_survive_a_snapshot, setup, teardown),
        cmocka_unit_test_setup_teardown(test_topology_is_swapped_by_version_and_survives_a_snapshot,
                                        setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
