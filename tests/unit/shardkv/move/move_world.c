/* See move_world.h. */
#include "unit/shardkv/move/move_world.h"

#include "base/assert.h"
#include "base/crc32c.h"
#include "shardctrler/jobs.h"
#include "shardkv/machine/ranges/range_config.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

uint64_t ms(uint64_t count)
{
    return count * NS_PER_MS;
}

struct event *post(struct world *world, uint64_t delay_ns, enum event_kind kind, uint32_t group)
{
    if (world->event_count == world->event_capacity) {
        world->event_capacity = world->event_capacity == 0 ? 64 : world->event_capacity * 2;
        world->events = mem_realloc(world->events, world->event_capacity * sizeof(*world->events));
    }
    struct event *event = &world->events[world->event_count++];
    *event = (struct event){
        .at_ns = world->now_ns + delay_ns,
        .order = ++world->order,
        .kind = kind,
        .group = group,
        .epoch = world->groups[group].epoch,
    };
    return event;
}

static bool take_next(struct world *world, struct event *out)
{
    size_t best = 0;
    if (world->event_count == 0) {
        return false;
    }
    for (size_t i = 1; i < world->event_count; i++) {
        const struct event *a = &world->events[i];
        const struct event *b = &world->events[best];
        if (a->at_ns < b->at_ns || (a->at_ns == b->at_ns && a->order < b->order)) {
            best = i;
        }
    }
    *out = world->events[best];
    world->events[best] = world->events[--world->event_count];
    world->now_ns = out->at_ns;
    return true;
}

static void event_deinit(struct event *event)
{
    mover_action_deinit(&event->action);
    buf_deinit(&event->rows.rows);
    buf_deinit(&event->rows.last_row);
    buf_deinit(&event->bytes);
}

static bool fault(struct world *world, uint32_t one_in)
{
    return !world->quiet && rng_chance(&world->rng, 1, one_in);
}

static uint64_t delay(struct world *world)
{
    return fault(world, 20) ? ms(rng_between(&world->rng, 500, 8000))
                            : ms(rng_between(&world->rng, 1, 10));
}

/* ---- what must always hold ---- */

static void check_owners(struct world *world)
{
    for (uint32_t shard = 0; shard < SHARDS; shard++) {
        uint32_t serving = 0;
        for (uint32_t g = 0; g < GROUPS; g++) {
            struct kv_table *table = kv_machine_table(world->groups[g].single.replica.machine);
            serving += kv_table_serves(table, shard) == 0;
            kv_table_unref(table);
        }
        assert_true(serving <= 1);
    }
}

/* Puts a command into a group's log and applies it; the answer is in single.result. */
static void into_log(struct world *world, uint32_t group, struct bytes payload)
{
    struct kv_single *single = &world->groups[group].single;
    struct buf copy = {0};
    buf_append_bytes(&copy, payload);
    uint64_t now_ms = world->now_ns / NS_PER_MS;
    kv_log_entry(&single->log, now_ms > single->log.time_ms ? now_ms - single->log.time_ms : 1);
    kv_log_add(&single->log, &copy);
    buf_clear(&single->result);
    kv_replica_apply(&single->replica, &single->log, single->log.last_index, &single->result);
    check_owners(world);
}

/* ---- drivers ---- */

void run_mover(struct world *world, uint32_t group)
{
    struct group *g = &world->groups[group];
    if (g->is_down) {
        return;
    }
    struct kv_table *table = kv_machine_table(g->single.replica.machine);
    mover_set_table(g->mover, table);
    kv_table_unref(table);
    if (world->config_count > 0) {
        struct config_share *newest =
            config_share_create(config_clone(world->configs[world->config_count - 1]));
        mover_set_newest(g->mover, newest);
        config_share_unref(newest);
    }
    mover_set_log_time(g->mover, g->single.log.time_ms, world->now_ns);
    mover_set_forgettable(g->mover, kv_live_forgettable(g->single.replica.machine, true));
    mover_tick(g->mover, world->now_ns);
    struct mover_action action;
    while (mover_next(g->mover, &action)) {
        enum event_kind kind = action.kind == MOVER_PROPOSE        ? EVENT_COMMAND
                               : action.kind == MOVER_CALL         ? EVENT_REQUEST
                               : action.kind == MOVER_FETCH_CONFIG ? EVENT_FETCHED
                               : action.kind == MOVER_FETCH_STATUS ? EVENT_STATUS
                                                                   : EVENT_UPDATED;
        post(world, delay(world), kind, group)->action = action;
    }
    uint64_t wake_ns = mover_wake_ns(g->mover);
    if (wake_ns != UINT64_MAX) {
        post(world, wake_ns > world->now_ns ? wake_ns - world->now_ns : 1, EVENT_TICK, group);
    }
}

static uint64_t steps_of(void *context, uint32_t shard)
{
    return kv_live_steps(((struct group *)context)->single.replica.machine, shard);
}

void new_leader(struct world *world, uint32_t group)
{
    struct group *g = &world->groups[group];
    struct mover_options options = mover_options_default(group + 1, rng_next(&world->rng));
    options.chunk_bytes = (uint32_t)rng_between(&world->rng, 20, 400);
    options.live_chunk_bytes = options.chunk_bytes;
    options.steps = steps_of;
    options.context = g;
    mover_destroy(g->mover);
    g->mover = mover_create(&options);
    mover_set_group(g->mover, 0, NODE_LEVEL_NEWEST);
    g->epoch++;
    g->leader_replica = (uint32_t)rng_between(&world->rng, 1, 2);
    mover_set_leader(g->mover, true);
    run_mover(world, group);
}

static bool is_current(const struct world *world, const struct event *event)
{
    return world->groups[event->group].epoch == event->epoch;
}

/* Turns a proposal into the entry that 0.1.0 logged for it. The shards then pass through that release's
 * states, and the mover must finish what it finds after the upgrade. */
static void log_as_first_release(struct buf *payload)
{
    struct kv_command command;
    assert_int_equal(kv_command_decode(buf_view(payload), &command), 0);
    command.clock_us = 0;
    command.kind = command.kind == KV_COMMAND_CONFIG_ON       ? KV_COMMAND_CONFIG
                   : command.kind == KV_COMMAND_SHORT_STEP    ? KV_COMMAND_STEP
                   : command.kind == KV_COMMAND_INSTALL_CLOCK ? KV_COMMAND_INSTALL
                                                              : command.kind;
    struct buf old = {0};
    kv_command_encode(&command, &old);
    buf_deinit(payload);
    *payload = old;
}

static void on_command(struct world *world, struct event *event)
{
    if (world->groups[event->group].level == NODE_LEVEL_V0_1) {
        log_as_first_release(&event->action.payload);
    }
    if (event->epoch < world->groups[event->group].recovered_epoch) {
        return;
    }
    /* The entry of a deposed leader may get in or not; the driver that proposed it may be gone. */
    bool lost = fault(world, 15);
    bool applied = !lost || fault(world, 2);
    struct event *answer = NULL;
    int code = 0;
    if (applied) {
        into_log(world, event->group, buf_view(&event->action.payload));
        code = kv_command_result(buf_view(&world->groups[event->group].single.result));
        struct kv_command command;
        assert_int_equal(kv_command_decode(buf_view(&event->action.payload), &command), 0);
        world->seen->again += command.kind == KV_COMMAND_PULL_ANEW && code == 0;
        world->copied_again += code == ERR_CORRUPT;
        if (fault(world, 10)) {
            into_log(world, event->group, buf_view(&event->action.payload)); /* and once more */
        }
    }
    answer = post(world, ms(1), EVENT_ANSWER, event->group);
    answer->epoch = event->epoch;
    answer->action.id = event->action.id;
    answer->error = lost ? ERR_LEADER_LOST : 0;
    answer->answer = code;
    run_mover(world, event->group);
}

static int log_verb(struct world *world, uint32_t source, const struct mover_action *action,
                    enum kv_command_kind kind)
{
    struct buf payload = {0};
    kv_command_encode(&(struct kv_command){.kind = kind,
                                           .shard = action->shard,
                                           .number = action->number,
                                           .group = action->to_group},
                      &payload);
    into_log(world, source, buf_view(&payload));
    buf_deinit(&payload);
    return kv_command_result(buf_view(&world->groups[source].single.result));
}

static void flip_now_and_then(struct world *world, struct mover_reply *reply, struct bytes rows)
{
    reply->rows_crc32c = crc32c_extend(fault(world, 20) ? 1 : 0, rows.data, rows.size);
}

/* Serves a live copy. Sometimes the source replies that the shard must be frozen first. */
static int serve_live(struct world *world, uint32_t source, const struct mover_action *action,
                      struct mover_reply *reply, struct kv_move_rows *rows)
{
    struct kv_machine *machine = world->groups[source].single.replica.machine;
    struct kv_live_state state =
        kv_live_state(machine, action->shard, action->number, action->to_group);
    struct kv_live_changes changes = {0};
    bool is_old = world->groups[action->to_group - 1].level == NODE_LEVEL_V0_1;
    enum kv_command_kind hand_over = is_old ? KV_COMMAND_HAND_OVER : KV_COMMAND_HAND_OVER_LARGE;
    int error = kv_live_check(machine, action->shard, action->number, action->to_group);
    if (error != 0) {
        return error;
    }
    switch (action->verb) {
    case MOVER_OPEN:
        reply->live = state.leaving && !is_old && !fault(world, 5);
        if (state.leaving && !reply->live && state.noted_from == 0) {
            return log_verb(world, source, action, hand_over);
        }
        reply->live = state.leaving || state.ahead;
        reply->to_change = state.given_up_to;
        return reply->live && (state.noted_from == 0 || fault(world, 3))
                   ? log_verb(world, source, action, KV_COMMAND_NOTE)
                   : 0;
    case MOVER_READ_LIVE:
        error = kv_live_read(machine, action->shard, action->number, action->to_group,
                             buf_view(&action->after_row), action->bytes_max, rows);
        flip_now_and_then(world, reply, buf_view(&rows->rows));
        reply->end = rows->end;
        return error;
    case MOVER_CHANGES:
        error = kv_live_changes(machine, action->shard, action->number, action->to_group,
                                action->after_change, action->bytes_max, &changes);
        rows->rows = changes.rows;
        flip_now_and_then(world, reply, buf_view(&rows->rows));
        reply->end = changes.end;
        reply->to_change = changes.to;
        reply->frozen = changes.frozen;
        return error;
    case MOVER_HAND_OVER:
        while (kv_live_count(machine, action->shard, state.noted_from, 64) == 0) {
        }
        return fault(world, 3) ? ERR_BUSY
               : state.ahead   ? 0 /* it could be done at once */
                               : log_verb(world, source, action, hand_over);
    case MOVER_READ:
    case MOVER_TOTALS:
    case MOVER_DROP:
    case MOVER_HISTORY:
        break;
    }
    fail();
    return 0;
}

static int serve_verb(struct world *world, uint32_t source, const struct mover_action *action,
                      struct mover_reply *reply, struct kv_move_rows *rows)
{
    struct kv_machine *machine = world->groups[source].single.replica.machine;
    int error = kv_move_check(machine, action->shard, action->number, action->to_group);
    struct kv_move_scan scan;
    switch (action->verb) {
    case MOVER_OPEN:
    case MOVER_READ_LIVE:
    case MOVER_CHANGES:
    case MOVER_HAND_OVER:
        return serve_live(world, source, action, reply, rows);
    case MOVER_READ:
        error = kv_move_read(machine, action->shard, action->number, action->to_group,
                             buf_view(&action->after_row), action->bytes_max, rows);
        flip_now_and_then(world, reply, buf_view(&rows->rows));
        reply->end = rows->end;
        return error;
    case MOVER_TOTALS:
        if (error == 0 && kv_move_is_held(machine, action->shard, action->number)) {
            error = log_verb(world, source, action, KV_COMMAND_RELEASE);
        }
        kv_move_scan_init(&scan, action->shard, action->number, action->to_group);
        while (error == 0 && !scan.done) {
            error = kv_move_scan_step(machine, &scan, 5);
        }
        reply->row_count = scan.sums.rows;
        reply->row_bytes = scan.sums.bytes;
        reply->checksum = scan.sums.checksum;
        if (!world->honest && fault(world, 10)) { /* as if a row had been lost on the way */
            reply->checksum++;
            world->lies++;
        }
        kv_move_scan_deinit(&scan);
        return error;
    case MOVER_DROP:
    case MOVER_HISTORY:
        break;
    }
    fail();
    return 0;
}

void upgrade(struct world *world, uint32_t group)
{
    struct group *g = &world->groups[group];
    struct kv_table *table = kv_machine_table(g->single.replica.machine);
    for (uint32_t s = 0; s < table->shard_count && g->level == 0; s++) {
        world->seen->in_state[table->shards[s].state]++;
    }
    kv_table_unref(table);
    g->level = NODE_LEVEL_NEWEST;
}

static int serve_drop(struct world *world, uint32_t source, const struct mover_action *action)
{
    int answer = log_verb(world, source, action, KV_COMMAND_DROP);
    if (world->upgrades && fault(world, 4)) {
        upgrade(world, source); /* when nothing of the shard is deleted yet */
        new_leader(world, source);
    }
    run_mover(world, source);
    return answer;
}

static void on_request(struct world *world, struct event *event)
{
    struct event reply = {0};
    uint32_t source = (uint32_t)event->action.from_group - 1;
    struct group *g = &world->groups[source];
    char leader[ADDRESS_BYTES_MAX];
    snprintf(leader, sizeof(leader), "g%u-%u:1", (unsigned)source + 1, (unsigned)g->leader_replica);
    if (g->is_down || fault(world, 10)) {
        reply.error = ERR_UNAVAILABLE;
    } else if (strcmp(leader, event->action.address) != 0) {
        reply.error = ERR_NOT_LEADER;
    } else if (event->action.verb == MOVER_DROP) {
        reply.error = serve_drop(world, source, &event->action);
    } else {
        reply.error = serve_verb(world, source, &event->action, &reply.reply, &reply.rows);
        run_mover(world, source);
    }
    if (fault(world, 10)) {
        reply.error = ERR_TIMEOUT; /* done, but the answer is lost */
    }
    struct event *posted = post(world, delay(world), EVENT_REPLY, event->group);
    posted->epoch = event->epoch;
    posted->action.id = event->action.id;
    posted->reply = reply.reply;
    posted->rows = reply.rows;
    posted->error = reply.error;
    const char *hint = fault(world, 3) ? "" : leader;
    buf_append(&posted->bytes, hint, strlen(hint) + 1);
    if (fault(world, 15)) { /* the request arrives twice */
        struct event *again = post(world, delay(world), EVENT_REQUEST, event->group);
        again->epoch = event->epoch;
        again->action = event->action;
        event->action = (struct mover_action){0};
    }
}

static void on_reply(struct world *world, struct event *event)
{
    if (!is_current(world, event)) {
        return;
    }
    event->reply.error = event->error;
    event->reply.leader_address = (const char *)event->bytes.data;
    event->reply.rows = buf_view(&event->rows.rows);
    event->reply.last_row = buf_view(&event->rows.last_row);
    mover_replied(world->groups[event->group].mover, event->action.id, &event->reply,
                  world->now_ns);
    run_mover(world, event->group);
}

static void on_answer(struct world *world, struct event *event)
{
    if (is_current(world, event)) {
        mover_proposed(world->groups[event->group].mover, event->action.id, event->error,
                       event->answer, world->now_ns);
        run_mover(world, event->group);
    }
}

static void on_fetched(struct world *world, struct event *event)
{
    if (!is_current(world, event)) {
        return;
    }
    struct buf bytes = {0};
    int error = event->action.number > world->config_count ? ERR_CONFIG_UNKNOWN
                : fault(world, 10)                         ? ERR_TIMEOUT
                                                           : 0;
    if (error == 0) {
        config_encode(world->configs[event->action.number - 1], &bytes);
    }
    mover_fetched(world->groups[event->group].mover, event->action.id, error, buf_view(&bytes),
                  world->now_ns);
    buf_deinit(&bytes);
    run_mover(world, event->group);
}

/* The result borrows `shards`, which must be zeroed. */
struct msg_status_response get_status(const struct group *asked, struct msg_shard_status *shards)
{
    struct kv_table *table = kv_machine_table(asked->single.replica.machine);
    const struct msg_status_response status = {.group_id = table->group_id,
                                               .role = "leader",
                                               .cluster_shards = table->map != NULL ? SHARDS : 0,
                                               .config_number = table->config_number,
                                               .shard_count = table->shard_count,
                                               .shards = shards};
    for (uint32_t s = 0; s < table->shard_count; s++) {
        const struct shard_record *record = &table->shards[s];
        if (record->number < KV_JOB_NAMES) {
            shards[s] =
                (struct msg_shard_status){.shard = s,
                                          .state = record->state,
                                          .config_number = record->number,
                                          .peer_group = record->peer_group,
                                          .delays = record->is_suspect ? MSG_DELAY_SUSPECT : 0};
        }
    }
    kv_table_unref(table);
    return status;
}

static void on_status(struct world *world, const struct event *event)
{
    if (!is_current(world, event)) {
        return;
    }
    const struct group *asked = &world->groups[event->action.from_group - 1];
    struct msg_shard_status shards[SHARDS_MAX] = {0};
    struct msg_status_response status = get_status(asked, shards);
    struct kv_table *table = kv_machine_table(asked->single.replica.machine);
    status.map = table->map;
    kv_table_put_other_bounds(table, &status.other_bounds);
    mover_status_fetched(world->groups[event->group].mover, event->action.id,
                         asked->is_down || fault(world, 10) ? NULL : &status);
    buf_deinit(&status.other_bounds);
    kv_table_unref(table);
    run_mover(world, event->group);
}

/* ---- the controller ---- */

/* What groups ask the controllers for: jobs.h */
static int change_jobs(struct world *world, const struct msg_change_jobs_request *request)
{
    const struct config *newest = world->configs[world->config_count - 1];
    struct config *made = NULL;
    char why[TEXT_BYTES_MAX];
    int error = 0;
    if (request->action == MSG_JOB_TAKE_BACK) {
        error = jobs_take_back(newest, request, CONFIG_JOB_MOVE, true, &made, why, sizeof(why));
    } else if (request->action != MSG_JOB_MOVED) {
        error = jobs_change(newest, request, &made, why, sizeof(why));
    }
    if (made != NULL) {
        ASSERT(world->config_count < CONFIGS_MAX);
        world->configs[world->config_count++] = made;
        world->seen->taken_back += request->action == MSG_JOB_TAKE_BACK;
    }
    return error;
}

static bool all_read_jobs(const struct world *world)
{
    bool all = true;
    for (uint32_t g = 0; g < GROUPS; g++) {
        all = all && world->groups[g].level != NODE_LEVEL_V0_1;
    }
    return all;
}

/* The same owners, but first as jobs, now and then; or what a person does with the jobs that there are. */
void make_jobs(struct world *world, const uint64_t *owners, bool ahead)
{
    struct config *empty = config_create(0, SHARDS);
    const struct config *before =
        world->config_count == 0 ? empty : world->configs[world->config_count - 1];
    struct config *next =
        test_config(before->number + 1, SHARDS, owners, (const uint64_t[SHARDS]){0});
    world->configs[world->config_count++] = jobs_defer(before, next, CONFIG_JOB_MOVE, ahead);
    config_free(next);
    config_free(empty);
}

void make_config(struct world *world)
{
    uint64_t owners[SHARDS];
    uint64_t sources[SHARDS];
    const struct config *before =
        world->config_count == 0 ? NULL : world->configs[world->config_count - 1];
    if (before != NULL && before->job_count > 0 && rng_chance(&world->rng, 1, 4)) {
        const struct msg_change_jobs_request request = {
            .action =
                (enum msg_job_action)rng_between(&world->rng, MSG_JOB_CANCEL, MSG_JOB_RESUME)};
        assert_int_equal(change_jobs(world, &request), 0);
        return;
    }
    /* Which groups are in: any set, now and then none at all. */
    uint32_t active = (uint32_t)rng_below(&world->rng, 1u << GROUPS);
    for (uint32_t s = 0; s < SHARDS; s++) {
        uint64_t was = before == NULL ? 0 : before->owners[s];
        uint64_t had = before == NULL ? 0 : was != 0 ? was : before->sources[s];
        bool stays = was != 0 && (active & (1u << (was - 1))) != 0 && rng_chance(&world->rng, 2, 3);
        uint64_t owner = 0;
        while (owner == 0 && active != 0) {
            uint32_t g = (uint32_t)rng_below(&world->rng, GROUPS);
            owner = (active & (1u << g)) != 0 ? g + 1 : 0;
        }
        owners[s] = stays ? was : owner;
        sources[s] = had;
        world->seen->moved += owners[s] != had && had != 0 && owners[s] != 0;
    }
    if (all_read_jobs(world)) {
        make_jobs(world, owners, rng_chance(&world->rng, 2, 3));
        return;
    }
    world->config_count++;
    world->configs[world->config_count - 1] =
        test_config(world->config_count, SHARDS, owners, sources);
}

static int asked_by(struct world *world, const struct event *event)
{
    struct buf bytes = {0};
    struct msg_change_jobs_request request;
    mover_encode_change(&event->action, 1, event->group + 1, &bytes);
    assert_int_equal(msg_change_jobs_request_decode(buf_view(&bytes), &request), 0);
    int error = change_jobs(world, &request);
    msg_change_jobs_request_deinit(&request);
    buf_deinit(&bytes);
    return error;
}

static void on_updated(struct world *world, struct event *event)
{
    int error = fault(world, 10) ? ERR_TIMEOUT : asked_by(world, event);
    if (is_current(world, event)) {
        mover_updated(world->groups[event->group].mover, event->action.id,
                      fault(world, 10) ? ERR_TIMEOUT : error, world->config_count, world->now_ns);
        run_mover(world, event->group);
    }
}

/* ---- clients ---- */

void client_send(struct world *world, uint32_t index, uint64_t delay_ns)
{
    struct client *client = &world->clients[index];
    post(world, delay_ns, EVENT_CLIENT, client->guess)->client = index;
}

static void client_command(const struct client *client, uint32_t index, struct buf *payload)
{
    char value[16];
    snprintf(value, sizeof(value), "%u;", (unsigned)client->sequence);
    struct op op = {.kind = OP_APPEND,
                    .sequence = client->sequence,
                    .shard = client->shard,
                    .key = KEY(client->key),
                    .value = KEY(value)};
    block_put_header(payload, &(struct block_header){.client_id = 1000 + index,
                                                     .acked_below = client->sequence,
                                                     .count = 1});
    block_put_op(payload, &op);
}

/* The one result in a group's answer. */
static struct op_result result_of(const struct world *world, uint32_t group)
{
    const struct buf *answer = &world->groups[group].single.result;
    struct reader reader;
    struct op_result result;
    uint32_t count = 0;
    assert_int_equal(results_open(bytes_of(answer->data + 1, answer->size - 1), &reader, &count),
                     0);
    assert_int_equal(results_next(&reader, OP_APPEND, &result), 0);
    return result;
}

/* A command that is answered at once, and done if its group says so. */
void pass_by(struct world *world, uint32_t group)
{
    char key[16];
    char value[64];
    uint32_t shard = (uint32_t)rng_below(&world->rng, SHARDS);
    uint32_t number = (uint32_t)rng_below(&world->rng, PASSING_KEYS);
    const enum op_kind kinds[] = {OP_PUT, OP_APPEND, OP_DELETE};
    snprintf(key, sizeof(key), "passing%u", (unsigned)number);
    snprintf(value, sizeof(value), "%0*u;", (int)rng_between(&world->rng, 1, 50),
             (unsigned)world->order);
    struct op op = {.kind = kinds[rng_below(&world->rng, 3)], .shard = shard, .key = KEY(key)};
    op.value = op.kind == OP_DELETE ? BYTES_EMPTY : KEY(value);
    struct buf payload = {0};
    block_put_header(&payload, &(struct block_header){.count = 1});
    block_put_op(&payload, &op);
    into_log(world, group, buf_view(&payload));
    buf_deinit(&payload);
    if (result_of(world, group).error == 0) {
        struct buf *held = &world->passing[shard][number];
        if (op.kind != OP_APPEND) {
            buf_clear(held);
        }
        buf_append_bytes(held, op.value);
    }
}

static void on_client(struct world *world, const struct event *event)
{
    for (uint32_t i = (uint32_t)rng_below(&world->rng, 4); i > 0 && !world->quiet; i--) {
        pass_by(world, (uint32_t)rng_below(&world->rng, GROUPS));
    }
    struct client *client = &world->clients[event->client];
    if (client->acknowledged == APPENDS_MAX) {
        return;
    }
    struct buf payload = {0};
    client_command(client, event->client, &payload);
    into_log(world, event->group, buf_view(&payload));
    if (fault(world, 10)) {
        into_log(world, event->group, buf_view(&payload)); /* doubled on the way */
    }
    buf_deinit(&payload);
    struct op_result result = result_of(world, event->group);
    if (result.error == 0 &&
        !fault(world, 10)) { /* else the answer is lost, and the client tries again */
        client->acknowledged++;
        client->sequence++;
    } else if (result.error != 0) {
        assert_true(result.error == ERR_WRONG_GROUP || result.error == ERR_SHARD_MOVING);
        client->guess = (uint32_t)rng_below(&world->rng, GROUPS);
    }
    client_send(world, event->client, ms(rng_between(&world->rng, 1, 300)));
}

/* ---- running ---- */

void crash(struct world *world, uint32_t group)
{
    struct kv_single *single = &world->groups[group].single;
    kv_replica_crash(&single->replica,
                     rng_below(&world->rng, fake_store_unflushed(single->replica.fake) + 1));
    /* What the log holds is committed: it is applied again before anything else happens. */
    kv_replica_apply_random(&single->replica, &single->log, &world->rng);
    check_owners(world);
    new_leader(world, group);
}

static void on_event(struct world *world, struct event *event)
{
    switch (event->kind) {
    case EVENT_REQUEST:
        on_request(world, event);
        return;
    case EVENT_REPLY:
        on_reply(world, event);
        return;
    case EVENT_COMMAND:
        on_command(world, event);
        return;
    case EVENT_ANSWER:
        on_answer(world, event);
        return;
    case EVENT_FETCHED:
        on_fetched(world, event);
        return;
    case EVENT_STATUS:
        on_status(world, event);
        return;
    case EVENT_UPDATED:
        on_updated(world, event);
        return;
    case EVENT_CLIENT:
        on_client(world, event);
        return;
    case EVENT_TICK:
        if (is_current(world, event)) {
            run_mover(world, event->group);
        }
        return;
    case EVENT_CHANGE:
        if (!world->quiet && world->change_count < CHANGES_MAX) {
            world->change_count++;
            make_config(world);
            post(world, ms(rng_between(&world->rng, 50, 2000)), EVENT_CHANGE, 0);
            for (uint32_t g = 0; g < GROUPS; g++) {
                run_mover(world, g);
            }
        }
        return;
    case EVENT_LEADER:
        if (!world->quiet) {
            uint32_t group = (uint32_t)rng_below(&world->rng, GROUPS);
            if (world->upgrades && rng_chance(&world->rng, 1, 8)) {
                upgrade(world, group);
            }
            if (rng_chance(&world->rng, 1, 2)) {
                crash(world, group);
            } else {
                new_leader(world, group);
            }
            post(world, ms(rng_between(&world->rng, 100, 3000)), EVENT_LEADER, 0);
        }
        return;
    case EVENT_CRASH:
        break;
    }
    fail();
}

bool is_at_rest(struct world *world)
{
    bool rest = world->configs[world->config_count - 1]->job_count == 0;
    for (uint32_t g = 0; g < GROUPS; g++) {
        struct kv_table *table = kv_machine_table(world->groups[g].single.replica.machine);
        rest = rest && table->config_number == world->config_count && kv_table_is_settled(table) &&
               table->pending_count == 0 && !table->is_recovering;
        kv_table_unref(table);
    }
    for (uint32_t c = 0; c < CLIENTS; c++) {
        rest = rest && world->clients[c].acknowledged == APPENDS_MAX;
    }
    return rest;
}

void run_until(struct world *world, uint64_t until_ns)
{
    struct event event;
    while (world->now_ns < until_ns && !(world->quiet && is_at_rest(world)) &&
           take_next(world, &event)) {
        on_event(world, &event);
        event_deinit(&event);
    }
}

/* Every append of the client once, in its order. */
void check_client(struct world *world, uint32_t index)
{
    struct client *client = &world->clients[index];
    const struct config *config = world->configs[world->config_count - 1];
    uint32_t owner = (uint32_t)config->owners[client->shard] - 1;
    struct buf wanted = {0};
    struct buf value = {0};
    for (uint32_t i = 1; i <= APPENDS_MAX; i++) {
        buf_printf(&wanted, "%u;", (unsigned)i);
    }
    buf_append(&wanted, "", 1);
    assert_int_equal(
        kv_single_get(&world->groups[owner].single, client->shard, client->key, &value).error, 0);
    assert_string_equal(value.data, wanted.data);
    buf_deinit(&wanted);
    buf_deinit(&value);
}

void check_passing(struct world *world, uint32_t shard)
{
    const struct config *config = world->configs[world->config_count - 1];
    struct kv_single *owner = &world->groups[config->owners[shard] - 1].single;
    for (uint32_t i = 0; i < PASSING_KEYS; i++) {
        char key[16];
        struct buf value = {0};
        struct buf *wanted = &world->passing[shard][i];
        snprintf(key, sizeof(key), "passing%u", (unsigned)i);
        struct op_result got = kv_single_get(owner, shard, key, &value);
        assert_int_equal(got.error, wanted->size == 0 ? ERR_NOT_FOUND : 0);
        if (wanted->size > 0) {
            buf_append(wanted, "", 1);
            assert_string_equal(value.data, wanted->data);
        }
        buf_deinit(&value);
    }
}

/* Rows of data and sessions of shards that are not served here: there must be none. */
void check_nothing_left(struct world *world)
{
    for (uint32_t g = 0; g < GROUPS; g++) {
        struct kv_replica *replica = &world->groups[g].single.replica;
        struct kv_table *table = kv_machine_table(replica->machine);
        const struct store_ops *ops = replica->store.ops;
        struct store_iterator *iterator =
            ops->iterator_create(replica->store.store, NULL, BYTES_EMPTY, BYTES_EMPTY);
        for (; ops->iterator_valid(iterator); ops->iterator_next(iterator)) {
            struct bytes key = ops->iterator_key(iterator);
            if (key.data[0] != 'm') {
                assert_int_equal(table->shards[key.data[2]].state, SHARD_SERVING);
            }
        }
        ops->iterator_destroy(iterator);
        kv_table_unref(table);
    }
}

void world_close(struct world *world)
{
    for (size_t i = 0; i < world->event_count; i++) {
        event_deinit(&world->events[i]);
    }
    free(world->events);
    for (uint32_t g = 0; g < GROUPS; g++) {
        mover_destroy(world->groups[g].mover);
        kv_single_close(&world->groups[g].single);
    }
    for (uint32_t i = 0; i < world->config_count; i++) {
        config_free(world->configs[i]);
    }
    for (uint32_t i = 0; i < SHARDS * PASSING_KEYS; i++) {
        buf_deinit(&world->passing[i / PASSING_KEYS][i % PASSING_KEYS]);
    }
    test_free(world);
}

void make_last_config(struct world *world)
{
    static const uint64_t owners[SHARDS] = {1, 2, 3, 1, 2, 3};
    const struct config *before = world->configs[world->config_count - 1];
    uint64_t sources[SHARDS];
    for (uint32_t s = 0; s < SHARDS; s++) {
        sources[s] = before->owners[s] != 0 ? before->owners[s] : before->sources[s];
    }
    if (all_read_jobs(world)) {
        const struct msg_change_jobs_request resume = {.action = MSG_JOB_RESUME};
        assert_int_equal(change_jobs(world, &resume), 0);
        make_jobs(world, owners, true);
        return;
    }
    world->configs[world->config_count] =
        test_config(world->config_count + 1, SHARDS, owners, sources);
    world->config_count++;
}
