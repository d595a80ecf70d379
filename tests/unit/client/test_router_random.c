/* The router against a small model of a cluster that does everything a real one may do to it:
 * leaders change, shards move, servers are behind, busy or deaf, connections break with batches
 * executed, not executed or executed later. With most seeds, connections also change their carriers.
 *
 * The model keeps sessions per (shard, client) as real servers do. Every append adds its own number
 * to a key's value, so at the end the values say how often each was executed: once if DONE, never
 * if NOT_DONE, at most once if UNKNOWN. */
#include "router_fixture.h"

#include "base/rng.h"

enum {
    SHARDS = FIXTURE_SHARDS,
    GROUPS = 2,
    REPLICAS = 3,
    KEYS = 24,
    COMMANDS = 10000,
    EVENTS_MAX = 512,
    CLIENT_SEQUENCES = COMMANDS + 1,
};

struct session_row {
    bool executed;
    int error;
    uint64_t version;
};

struct model_key {
    uint64_t version;
    uint32_t count;
    uint32_t tags[COMMANDS]; /* whose appends are in the value, in order */
};

struct command_record {
    enum op_kind kind;
    uint32_t key;
    bool ended;
    enum err_outcome outcome;
    int error;
    uint64_t version;
    uint32_t seen_count; /* of a get: how many appends the value had */
    uint32_t floor;      /* ... and how many were acknowledged when it began */
    uint64_t started_ns;
    uint64_t ended_ns;
};

enum event_kind { EVENT_NONE, EVENT_ARRIVE, EVENT_ANSWER, EVENT_BREAK, EVENT_QUERY };

struct event {
    enum event_kind kind;
    uint64_t at_ns;
    uint64_t connection;
    struct buf bytes;
    char address[ADDRESS_BYTES_MAX];
};

struct model {
    struct fixture fixture;
    struct rng rng;
    uint64_t carrier_count; /* that connections choose from; 0: they have none */
    uint64_t owners[SHARDS];
    uint64_t serves_from_ns[SHARDS]; /* moving until then */
    uint64_t config_number;
    uint32_t leaders[GROUPS];
    uint64_t dead_until_ns[GROUPS];
    uint64_t acked_below[SHARDS];
    /* [sequence], of the one client: a sequence belongs to one shard */
    struct session_row *sessions;
    struct model_key *keys;
    struct command_record *commands;
    uint32_t submitted, ended;
    struct event events[EVENTS_MAX];
    uint64_t resets;
};

static struct event *add_event(struct model *model, enum event_kind kind, uint64_t delay_ns)
{
    for (uint32_t i = 0; i < EVENTS_MAX; i++) {
        if (model->events[i].kind == EVENT_NONE) {
            model->events[i] =
                (struct event){.kind = kind, .at_ns = model->fixture.now_ns + delay_ns};
            return &model->events[i];
        }
    }
    fail_msg("too many events at once");
    return NULL;
}

static uint32_t key_index(struct bytes key)
{
    char text[16] = "";
    memcpy(text, key.data, key.size < 15 ? key.size : 15);
    return (uint32_t)strtoul(text + 1, NULL, 10);
}

static int run_op(struct model *model, const struct op *op, uint64_t *version)
{
    struct model_key *key = &model->keys[key_index(op->key)];
    if (op->kind == OP_CAS && op->expected_version != key->version) {
        *version = key->version;
        return ERR_VERSION_MISMATCH;
    }
    uint32_t tag = 0;
    memcpy(&tag, op->value.data, sizeof(tag));
    assert_int_equal(op->value.size, sizeof(tag));
    key->tags[key->count++] = tag;
    *version = ++key->version;
    return 0;
}

static void execute(struct model *model, const struct op *op, uint64_t acked_below,
                    struct op_result *result)
{
    uint64_t now_ns = model->fixture.now_ns;
    if (now_ns < model->serves_from_ns[op->shard]) {
        result->error = ERR_SHARD_MOVING;
        return;
    }
    if (acked_below > model->acked_below[op->shard]) {
        model->acked_below[op->shard] = acked_below;
    }
    if (op->sequence < model->acked_below[op->shard]) {
        uint32_t number = 0;
        memcpy(&number, op->value.data, sizeof(number));
        assert_true(model->commands[number].ended); /* what is said to be over is over */
        result->error = ERR_SEQUENCE_STALE;
        return;
    }
    struct session_row *row = &model->sessions[op->sequence];
    if (!row->executed) {
        row->executed = true;
        row->error = run_op(model, op, &row->version);
    }
    result->error = row->error;
    result->version = row->version;
}

/* A block reaches its leader: the results, and routes for what is not this group's. */
static void serve(struct model *model, uint32_t group, const struct msg_batch_request *request,
                  struct buf *results, struct msg_route *routes, uint32_t *route_count)
{
    struct block_reader block;
    struct op op;
    assert_int_equal(block_open(request->operations, &block), 0);
    results_put_count(results, block.header.count);
    while (block_next(&block, &op) == 0) {
        struct op_result result = {0};
        uint32_t counts[1];
        if (model->owners[op.shard] != group + 1) {
            result.error = ERR_WRONG_GROUP;
            if (*route_count < 64 && rng_chance(&model->rng, 3, 4)) {
                routes[(*route_count)++] =
                    route_to(model->config_number, op.shard, model->owners[op.shard]);
            }
        } else if (op.kind == OP_GET) {
            struct model_key *key = &model->keys[key_index(op.key)];
            counts[0] = key->count;
            if (model->fixture.now_ns < model->serves_from_ns[op.shard]) {
                result.error = ERR_SHARD_MOVING;
            } else {
                result.version = key->version;
                result.value = bytes_of(counts, sizeof(counts));
            }
        } else {
            execute(model, &op, block.header.acked_below, &result);
        }
        results_put(results, op.kind, &result);
    }
}

static int refusal(struct model *model, uint32_t group, uint32_t replica)
{
    if (replica != model->leaders[group]) {
        return ERR_NOT_LEADER;
    }
    static const int errors[] = {ERR_BUSY, ERR_NO_QUORUM, ERR_LEADER_LOST, ERR_SHUTDOWN,
                                 ERR_CONFIG_BEHIND};
    return rng_chance(&model->rng, 1, 40) ? errors[rng_below(&model->rng, 5)] : 0;
}

static void arrive(struct model *model, const struct event *event)
{
    struct msg_batch_request request;
    struct msg_batch_response response = {0};
    struct msg_route routes[64];
    struct buf results = {0};
    uint32_t group = (uint32_t)(event->address[10] - '1');
    uint32_t replica = (uint32_t)(event->address[13] - '1');
    assert_int_equal(msg_batch_request_decode(buf_view(&event->bytes), &request), 0);
    if (model->fixture.now_ns < model->dead_until_ns[group]) {
        return; /* deaf: no answer, ever */
    }
    int error = refusal(model, group, replica);
    bool is_check = request.operations.size == 0;
    error = error == 0 && is_check ? ERR_SHARD_RANGE : error;
    response.batch_id = request.batch_id;
    if (!is_check && (error == 0 || (error == ERR_LEADER_LOST && rng_chance(&model->rng, 1, 2)))) {
        serve(model, group, &request, &results, routes, &response.route_count);
        response.routes = routes;
        response.results = buf_view(&results);
    }
    if (error != 0) {
        msg_response_header_set(&response.header, error, NULL);
        response.results = BYTES_EMPTY;
        response.header.has_route = error == ERR_NOT_LEADER && rng_chance(&model->rng, 2, 3);
        if (response.header.has_route) { /* often right */
            (void)snprintf(response.header.route.leader_address, ADDRESS_BYTES_MAX, "127.0.0.1:%u",
                           1000 * (group + 1) +
                               (rng_chance(&model->rng, 5, 6)
                                    ? model->leaders[group] + 1
                                    : (uint32_t)rng_between(&model->rng, 1, REPLICAS)));
        }
    }
    struct event *answer =
        add_event(model, EVENT_ANSWER, rng_between(&model->rng, MS / 10, 3 * MS));
    answer->connection = event->connection;
    msg_batch_response_encode(&response, &answer->bytes);
    buf_deinit(&results);
}

static void give_config(struct model *model)
{
    fixture_give_config(&model->fixture, model->config_number, model->owners);
}

static void happen(struct model *model, struct event *event)
{
    struct fixture *fixture = &model->fixture;
    struct event now = *event;
    *event = (struct event){.kind = EVENT_NONE}; /* its bytes are now's */
    switch (now.kind) {
    case EVENT_ARRIVE:
        arrive(model, &now);
        break;
    case EVENT_ANSWER: {
        struct blob *blob = blob_copy(buf_view(&now.bytes));
        if (model->carrier_count > 0 && rng_chance(&model->rng, 1, 8)) {
            router_set_carrier(fixture->router, now.connection,
                               rng_below(&model->rng, model->carrier_count + 1));
        }
        router_reply(fixture->router, now.connection, blob_view(blob), blob, fixture->now_ns);
        blob_unref(blob);
        break;
    }
    case EVENT_BREAK:
        router_connection_lost(fixture->router, now.connection, fixture->now_ns);
        break;
    case EVENT_QUERY:
        give_config(model);
        break;
    case EVENT_NONE:
        break;
    }
    buf_deinit(&now.bytes);
}

static void send_all(struct model *model)
{
    struct fixture *fixture = &model->fixture;
    struct flight flight;
    uint64_t connection;
    while (router_next_batch(fixture->router, fixture->now_ns, &flight.batch)) {
        if (flight.batch.count > 0) {
            take_apart(&flight);
        }
        if (rng_chance(&model->rng, 1, 100)) {
            router_batch_not_sent(fixture->router, flight.batch.id, fixture->now_ns);
            flight_end(&flight);
            continue;
        }
        if (rng_chance(&model->rng, 1, 25)) { /* it breaks, before or after the block gets there */
            struct event *cut = add_event(model, EVENT_BREAK, rng_between(&model->rng, 0, 5 * MS));
            cut->connection = flight.batch.connection;
        }
        if (rng_chance(&model->rng, 1, 30)) {
            flight_end(&flight); /* lost without anybody noticing */
            continue;
        }
        struct event *event =
            add_event(model, EVENT_ARRIVE,
                      rng_chance(&model->rng, 1, 50) ? rng_between(&model->rng, 0, 3 * NS_PER_S)
                                                     : rng_between(&model->rng, MS / 10, 2 * MS));
        event->connection = flight.batch.connection;
        event->bytes = flight.batch.message;
        memcpy(event->address, flight.batch.address, sizeof(event->address));
    }
    while (router_next_reset(fixture->router, &connection)) {
        model->resets++;
    }
    if (router_wants_config(fixture->router, fixture->now_ns) && rng_chance(&model->rng, 3, 4)) {
        (void)add_event(model, EVENT_QUERY, rng_between(&model->rng, MS, 20 * MS));
    }
}

static void take_completions(struct model *model)
{
    struct router_completion completion;
    while (router_next_completion(model->fixture.router, &completion)) {
        struct command_record *record = &model->commands[(uintptr_t)completion.context];
        assert_false(record->ended); /* once */
        record->ended = true;
        record->outcome = completion.outcome;
        record->error = completion.error;
        record->version = completion.version;
        record->ended_ns = model->fixture.now_ns;
        if (record->kind == OP_GET && completion.outcome == OUTCOME_DONE) {
            assert_int_equal(completion.value.size, sizeof(record->seen_count));
            memcpy(&record->seen_count, completion.value.data, sizeof(record->seen_count));
            assert_true(record->seen_count >= record->floor); /* never older than when it began */
        }
        blob_unref(completion.owner);
        model->ended++;
    }
    router_check(model->fixture.router);
}

static void submit_one(struct model *model)
{
    uint32_t number = model->submitted;
    struct command_record *record = &model->commands[number];
    char key[16];
    record->key = (uint32_t)rng_below(&model->rng, KEYS);
    uint64_t dice = rng_below(&model->rng, 10);
    record->kind = dice < 4 ? OP_GET : dice < 9 ? OP_APPEND : OP_CAS;
    record->floor =
        model->keys[record->key].count; /* all that was executed, so all acknowledged too */
    record->started_ns = model->fixture.now_ns;
    if (record->kind != OP_GET) {
        record->floor = 0;
    }
    (void)snprintf(key, sizeof(key), "k%u", record->key);
    struct router_command command = {
        .kind = record->kind,
        .key = bytes_of_string(key),
        .value = bytes_of(&number, sizeof(number)),
        .expected_version = model->keys[record->key].version,
        .deadline_ns = model->fixture.now_ns + rng_between(&model->rng, 100 * MS, 8 * NS_PER_S),
        .context = (void *)(uintptr_t)number,
    };
    if (record->kind == OP_GET) {
        command.value = BYTES_EMPTY;
    }
    int error = router_submit(model->fixture.router, &command, model->fixture.now_ns);
    assert_true(error == 0 || error == ERR_BUSY);
    model->submitted += error == 0;
}

/* Something of the cluster changes. */
static void disturb(struct model *model)
{
    uint32_t group = (uint32_t)rng_below(&model->rng, GROUPS);
    uint32_t shard = (uint32_t)rng_below(&model->rng, SHARDS);
    switch (rng_below(&model->rng, 4)) {
    case 0:
        model->leaders[group] = (uint32_t)rng_below(&model->rng, REPLICAS);
        break;
    case 1:
        if (model->fixture.now_ns >= model->serves_from_ns[shard]) {
            model->owners[shard] = 3 - model->owners[shard];
            model->serves_from_ns[shard] =
                model->fixture.now_ns + rng_between(&model->rng, 0, 300 * MS);
            model->config_number++;
        }
        break;
    case 2:
        model->dead_until_ns[group] = model->fixture.now_ns + rng_between(&model->rng, 0, 500 * MS);
        break;
    default:
        give_config(model);
        break;
    }
}

/* To the next event or wake-up, but at most `limit_ns` on. */
static void advance_model(struct model *model, uint64_t limit_ns)
{
    struct fixture *fixture = &model->fixture;
    uint64_t until_ns = fixture->now_ns + limit_ns;
    for (;;) {
        struct event *next = NULL;
        for (uint32_t i = 0; i < EVENTS_MAX; i++) {
            struct event *event = &model->events[i];
            if (event->kind != EVENT_NONE && (next == NULL || event->at_ns < next->at_ns)) {
                next = event;
            }
        }
        uint64_t wake_ns = router_wake_ns(fixture->router);
        uint64_t event_ns = next != NULL ? next->at_ns : UINT64_MAX;
        uint64_t at_ns = wake_ns < event_ns ? wake_ns : event_ns;
        if (at_ns > until_ns) {
            fixture->now_ns = until_ns;
            return;
        }
        fixture->now_ns = at_ns > fixture->now_ns ? at_ns : fixture->now_ns;
        if (wake_ns <= event_ns) {
            router_tick(fixture->router, fixture->now_ns);
        } else {
            happen(model, next);
        }
        send_all(model);
        take_completions(model);
    }
}

static uint32_t executions(const struct model *model, uint32_t number)
{
    const struct model_key *key = &model->keys[model->commands[number].key];
    uint32_t count = 0;
    for (uint32_t i = 0; i < key->count; i++) {
        count += key->tags[i] == number;
    }
    return count;
}

static void verify(struct model *model)
{
    uint32_t outcomes[3] = {0};
    for (uint32_t i = 0; i < COMMANDS; i++) {
        const struct command_record *record = &model->commands[i];
        assert_true(record->ended);
        outcomes[record->outcome]++;
        if (record->kind == OP_GET) {
            assert_int_not_equal(record->outcome, OUTCOME_UNKNOWN);
            continue;
        }
        uint32_t count = executions(model, i);
        switch (record->outcome) {
        case OUTCOME_DONE:
            assert_int_equal(count, 1);
            /* Its version is the place of its own execution. */
            assert_int_equal(model->keys[record->key].tags[record->version - 1], i);
            break;
        case OUTCOME_NOT_DONE:
            assert_int_equal(count, 0);
            break;
        case OUTCOME_UNKNOWN:
            assert_in_range(count, 0, 1);
            break;
        }
    }
    /* The test is only worth something when all of these came up, and when most got through. */
    assert_true(outcomes[OUTCOME_DONE] > COMMANDS / 2);
    assert_true(outcomes[OUTCOME_NOT_DONE] > 0);
    assert_true(outcomes[OUTCOME_UNKNOWN] > 0);
}

static void run_seed(uint64_t seed)
{
    struct model *model = mem_calloc(1, sizeof(*model));
    struct router_stats stats;
    rng_init(&model->rng, seed);
    model->sessions = mem_calloc(CLIENT_SEQUENCES, sizeof(struct session_row));
    model->keys = mem_calloc(KEYS, sizeof(struct model_key));
    model->commands = mem_calloc(COMMANDS, sizeof(struct command_record));
    struct router_options options = router_options_default();
    options.outstanding_max = 128;
    options.batches_eager = (uint32_t)rng_between(&model->rng, 1, 4);
    model->fixture = fixture_make_with(options);
    memcpy(model->owners, fixture_owners, sizeof(model->owners));
    model->config_number = 1;
    model->carrier_count = seed % 3;
    while (model->submitted < COMMANDS) {
        uint64_t burst = rng_chance(&model->rng, 1, 10) ? rng_below(&model->rng, 60) : 1;
        for (; burst > 0 && model->submitted < COMMANDS; burst--) {
            submit_one(model);
        }
        send_all(model);
        take_completions(model);
        if (rng_chance(&model->rng, 1, 60)) {
            disturb(model);
        }
        advance_model(model, rng_below(&model->rng, 3 * MS));
    }
    advance_model(model, 20 * NS_PER_S); /* longer than any deadline: nothing may be stuck */
    assert_int_equal(model->ended, COMMANDS);
    verify(model);
    router_stats(model->fixture.router, &stats);
    assert_true(stats.retries > 0);
    assert_true(stats.reroutes > 0);
    assert_int_equal(stats.outstanding, 0);
    fixture_end(&model->fixture);
    for (uint32_t i = 0; i < EVENTS_MAX; i++) {
        buf_deinit(&model->events[i].bytes);
    }
    free(model->sessions);
    free(model->keys);
    free(model->commands);
    free(model);
}

static void test_random_commands_against_a_hostile_cluster_execute_once(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        print_message("seed %llu\n", (unsigned long long)seed);
        run_seed(seed);
    }
}

int main(int argc, char **argv)
{
    if (argc == 2) { /* replay one */
        run_seed(strtoull(argv[1], NULL, 10));
        return 0;
    }
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random_commands_against_a_hostile_cluster_execute_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
