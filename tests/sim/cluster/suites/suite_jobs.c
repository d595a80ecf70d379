/* Jobs: shards that are copied before a config gives them (shardkv/machine/migration/kv_ahead.c), when somebody is
 * dead, changes his mind, or both. */
#include "shardkv/machine/kv_machine.h"
#include "sim/cluster/suites/job_test.h"
#include "sim/cluster/suites/suite.h"

#include "base/assert.h"

#include <stdio.h>
#include <string.h>

/* ---- tests ---- */

/* The destination is dead. Later configs of its source go on all the same, and its shard is served; when it is
 * back, the job is done. */
static void dead_destination(void)
{
    struct shard_test *test = job_test_open();
    struct group *dead = shard_test_group(test, 101);
    struct owner_wait other = {shard_test_group(test, 102), 1};
    uint32_t jobs = 0;
    group_crash(dead);
    (void)cluster_move(test->cluster, 0, 101);
    (void)cluster_move(test->cluster, 1, 102);
    bool moved = sim_run_until(SETTLE_NS, job_owner_serves, &other);
    SIM_CHECK(moved);
    shard_test_put(test, 0, "served all the time");
    shard_test_put(test, 1, "written after its move");
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 100);
    SIM_CHECK_EQ(jobs, 1);
    group_start(dead);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 101);
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* The newest config that has another owner for shard 0 than the one before. */
static uint64_t number_of_newest_move(struct shard_test *test)
{
    struct config *config = cluster_query(test->cluster);
    uint64_t number = config->number;
    while (config->sources[0] == config->owners[0]) {
        config_free(config);
        config = cluster_query_number(test->cluster, --number);
    }
    config_free(config);
    return number;
}

/* The destination dies when a config has just given it the shard. Its source takes later configs all the same. As
 * long as the destination cannot have the shard, its source serves it again soon, and the job begins anew; and when
 * it may, it has every row, once it is back. */
static void destination_dies_at(struct shard_test *test, enum step step)
{
    struct group *source = shard_test_group(test, 100);
    struct group *dead = shard_test_group(test, 101);
    struct owner_wait served = {source, 0};
    uint32_t jobs = 0;
    shard_test_put(test, 0, "written before its move");
    (void)cluster_move(test->cluster, 0, 101);
    job_wait(source, step);
    group_crash(dead); /* at once: a step is over within a millisecond */
    uint64_t given = number_of_newest_move(test);
    for (uint64_t to = 102; to >= 100; to -= 2) {
        struct owner_wait other = {shard_test_group(test, to), 1};
        (void)cluster_move(test->cluster, 1, to);
        bool moved = sim_run_until(SETTLE_NS, job_owner_serves, &other);
        SIM_CHECK(moved);
    }
    if (step < STEP_RELEASED) {
        bool back = sim_run_until(30 * SIM_S, job_owner_serves, &served);
        SIM_CHECK(back);
        shard_test_put(test, 0, "written while its new group is dead");
        sim_run(15 * SIM_S);
        SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 100);
        SIM_CHECK_EQ(jobs, 1);
        struct msg_moved moved = {0};
        SIM_CHECK(cluster_moved(test->cluster, 0, given, &moved));
        SIM_CHECK(moved.taken_back);
        SIM_CHECK_EQ(moved.waited_ms >= 9000, step == STEP_HELD);
    }
    group_start(dead);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 101);
    shard_test_check_filled(test);
    shard_test_check_all(test);
    (void)cluster_move(test->cluster, 0, 100);
    cluster_wait_settled(test->cluster, SETTLE_NS);
}

static void destination_dies_at_hand_over(void)
{
    struct shard_test *test = job_test_open();
    for (int step = STEP_LEAVING; step < STEP_AFTER; step++) {
        destination_dies_at(test, (enum step)step);
    }
    shard_test_close(test);
}

/* The same for a group that leaves, with its last shard, and that later configs do not list any more. */
static void destination_dies_and_source_has_left(void)
{
    struct shard_test *test = job_test_open();
    struct group *source = shard_test_group(test, 100);
    struct group *dead = shard_test_group(test, 101);
    struct owner_wait served = {source, 0};
    uint32_t jobs = 0;
    for (uint32_t shard = 1; shard < SHARD_TEST_SHARDS; shard++) {
        (void)cluster_move(test->cluster, shard, 102);
    }
    cluster_wait_settled(test->cluster, SETTLE_NS);
    (void)cluster_move(test->cluster, 0, 101);
    (void)cluster_leave_one(test->cluster, 100);
    job_wait(source, STEP_HELD);
    group_crash(dead);
    (void)cluster_move(test->cluster, 1, 101);
    (void)cluster_change_jobs(test->cluster, MSG_JOB_CANCEL, 0);
    struct config *config = cluster_query(test->cluster);
    SIM_CHECK(config_find_group(config, 100) == NULL);
    config_free(config);
    bool back = sim_run_until(30 * SIM_S, job_owner_serves, &served);
    SIM_CHECK(back);
    shard_test_put(test, 0, "written while its new group is dead");
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 100);
    group_start(dead);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 101);
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* A shard that was given without a job, to a group that dies: it is back as soon as somebody asks for it. */
static void shard_is_asked_back(void)
{
    struct shard_test *test = job_test_open();
    struct group *source = shard_test_group(test, 100);
    uint32_t jobs = 0;
    test->cluster->ahead = false;
    (void)cluster_move(test->cluster, 0, 101);
    job_wait(source, STEP_LEAVING);
    group_crash(shard_test_group(test, 101));
    test->cluster->ahead = true;
    (void)cluster_move(test->cluster, 0, 100);
    job_wait(source, STEP_STAYS);
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 100);
    SIM_CHECK_EQ(jobs, 0);
    shard_test_put(test, 0, "written before the other one is back");
    group_start(shard_test_group(test, 101));
    cluster_wait_settled(test->cluster, SETTLE_NS);
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* ---- balance ---- */

/* Of the newest config, so much later; whatever it has under way is for balance. */
static uint64_t config_after(struct shard_test *test, uint64_t duration_ns)
{
    sim_run(duration_ns);
    struct config *config = cluster_query(test->cluster);
    uint64_t number = config->number;
    for (uint32_t i = 0; i < config->job_count; i++) {
        SIM_CHECK_EQ(config->jobs[i].why, CONFIG_JOB_BALANCE);
    }
    config_free(config);
    return number;
}

static void check_spread(struct shard_test *test)
{
    struct config *config = cluster_query(test->cluster);
    uint32_t counts[3] = {0};
    for (uint32_t i = 0; i < config->shard_count; i++) {
        counts[config->owners[i] - 100]++;
    }
    for (uint32_t i = 0; i < 3; i++) {
        SIM_CHECK_CMP(counts[i], >=, SHARD_TEST_SHARDS / 3);
        SIM_CHECK_CMP(counts[i], <=, SHARD_TEST_SHARDS / 3 + 1);
    }
    config_free(config);
}

/* Shards of the same size, all with group 100. Nothing moves unless it is switched on, nor while a replica is
 * away; then they spread, and after that no config follows for ever so long, also under another leader. */
static void controllers_balance(void)
{
    enum { BYTES = 20000 };
    struct shard_test *test = shard_test_open(
        &(struct shard_test_options){.keys = JOB_TEST_KEYS, .balance_look_ns = 100 * SIM_MS});
    struct cluster *cluster = test->cluster;
    cluster->ahead = true;
    (void)cluster_join_one(cluster, 100);
    shard_test_put_all(test, BYTES);
    (void)cluster_join(cluster, (const uint64_t[]){101, 102}, 2);
    cluster_wait_settled(cluster, SETTLE_NS);
    for (uint32_t shard = 0; shard < SHARD_TEST_SHARDS; shard++) {
        (void)cluster_move(cluster, shard, 100);
    }
    cluster_wait_settled(cluster, SETTLE_NS);
    uint64_t number = config_after(test, 0);
    SIM_CHECK_EQ(config_after(test, 5 * SIM_S), number); /* nobody has asked for it */
    struct server *away = &shard_test_group(test, 102)->servers[0];
    server_crash(away);
    cluster_balance(cluster, true);
    SIM_CHECK_EQ(config_after(test, 5 * SIM_S), number);
    server_start(away);
    SIM_CHECK_CMP(config_after(test, 10 * SIM_S), >, number);
    cluster_wait_settled(cluster, SETTLE_NS);
    number = config_after(test, 10 * SIM_S);
    check_spread(test);
    SIM_CHECK_EQ(config_after(test, 20 * SIM_S), number);
    struct server *leader = group_wait_leader(&cluster->controllers);
    server_crash(leader);
    SIM_CHECK_EQ(config_after(test, 20 * SIM_S), number);
    server_start(leader);
    cluster_balance(cluster, false);
    for (uint32_t shard = 0; shard < SHARD_TEST_SHARDS; shard++) {
        (void)cluster_move(cluster, shard, 100);
    }
    cluster_wait_settled(cluster, SETTLE_NS);
    number = config_after(test, 0);
    SIM_CHECK_EQ(config_after(test, 5 * SIM_S), number); /* it is off */
    shard_test_close(test);
}

/* Of shard 0, on any disk; each of its rows is larger than all others together. */
static bool has_no_rows(void *context)
{
    const struct group *group = context;
    for (uint32_t i = 0; i < group->server_count; i++) {
        if (server_store_bytes(&group->servers[i]) >= SHARD_TEST_LARGE_BYTES) {
            return false;
        }
    }
    return true;
}

/* At each step the shard is whole at its source afterwards, and nothing of it is at the destination. That one
 * cannot tell the controllers that it is ready, so the copy stays where the step is. */
static void cancel_at(struct shard_test *test, enum step step, bool dead)
{
    struct group *source = shard_test_group(test, 100);
    struct group *destination = shard_test_group(test, 101);
    uint32_t jobs = 0;
    if (step < STEP_WHOLE) {
        cluster_cut(source, destination, step == STEP_TOLD);
    }
    uint64_t number = cluster_move(test->cluster, 0, 101);
    SIM_CHECK_CMP(number, >, 0);
    job_wait(destination, STEP_TOLD);
    cluster_cut(&test->cluster->controllers, destination, true);
    job_wait(destination, step);
    if (dead) {
        group_crash(destination);
    }
    shard_test_put(test, 0, "written while it was copied");
    (void)cluster_change_jobs(test->cluster, MSG_JOB_CANCEL, 0);
    cluster_cut(&test->cluster->controllers, destination, false);
    job_wait(source, STEP_STAYS);
    if (dead) {
        group_start(destination);
    }
    job_wait(destination, STEP_GONE);
    bool emptied = sim_run_until(SETTLE_NS, has_no_rows, destination);
    SIM_CHECK(emptied);
    cluster_cut(source, destination, false);
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 100);
    SIM_CHECK_EQ(jobs, 0);
    shard_test_check_filled(test);
    shard_test_check_all(test);
}

static void cancel_at_every_step(void)
{
    struct shard_test *test = job_test_open();
    for (int step = STEP_TOLD; step < STEP_COUNT; step++) {
        cancel_at(test, (enum step)step, false);
        cancel_at(test, (enum step)step, true);
    }
    shard_test_close(test);
}

/* Who is hurt while a shard moves. */
enum victims { OF_SOURCE = 1, OF_DESTINATION = 2, OF_CONTROLLERS = 4, LINK = 8 };

static void hurt_and_heal(struct shard_test *test, uint32_t victims, struct group *source,
                          struct group *destination)
{
    struct group *const groups[] = {source, destination, &test->cluster->controllers};
    for (uint32_t i = 0; i < 3; i++) {
        if ((victims & (1u << i)) != 0) {
            server_crash(group_wait_leader(groups[i]));
        }
    }
    cluster_cut(source, destination, (victims & LINK) != 0);
    sim_run(sim_between(0, 2000) * SIM_MS);
    cluster_cut(source, destination, false);
    for (uint32_t i = 0; i < 3; i++) {
        group_start(groups[i]);
    }
}

/* Whoever leads the source, the destination or the controllers dies, or two of them, or their link is cut, at each
 * step until the shard is the other group's; the job is done. */
static void leaders_die(void)
{
    static const enum step steps[] = {STEP_TOLD,    STEP_ROWS, STEP_WHOLE,
                                      STEP_LEAVING, STEP_HELD, STEP_RELEASED};
    static const uint32_t victims[] = {OF_SOURCE, OF_DESTINATION, OF_CONTROLLERS,
                                       OF_SOURCE | OF_DESTINATION, LINK};
    struct shard_test *test = job_test_open();
    uint64_t at = 100;
    for (uint32_t i = 0; i < 5 * 6; i++) {
        struct group *source = shard_test_group(test, at);
        struct group *destination = shard_test_group(test, at == 100 ? 101 : 100);
        uint32_t jobs = 0;
        char value[32];
        (void)snprintf(value, sizeof(value), "of round %u", (unsigned)i);
        shard_test_put(test, 0, value);
        (void)cluster_move(test->cluster, 0, destination->id);
        enum step step = steps[i % 6];
        struct step_wait wait = {step < STEP_COUNT ? destination : source, step};
        bool seen = sim_run_until(2 * SIM_S, job_step_is_reached, &wait);
        sim_trace("step %d was %s", (int)step, seen ? "seen" : "over before anybody looked");
        hurt_and_heal(test, victims[i / 6], source, destination);
        cluster_wait_settled(test->cluster, SETTLE_NS);
        at = destination->id;
        SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), at);
        shard_test_check(test, 0);
    }
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* Whether the source of shard 0 has given notes up that its destination needs. */
static bool gave_notes_up(void *context)
{
    const struct server *leader = group_leader(context);
    if (leader == NULL) {
        return false;
    }
    struct kv_table *table = kv_machine_table(server_machine(leader));
    bool gave_up = table->shards[0].noted_to != 0;
    kv_table_unref(table);
    return gave_up;
}

/* The destination has copied all rows and is away, while a queue goes through the shard: each item leaves a note. When
 * it is back, its copy begins anew, and is whole. */
static void stands_for_long(void)
{
    enum { ITEMS = SIM_NOTED_CHANGES_MAX };
    struct shard_test *test = job_test_open();
    struct group *source = shard_test_group(test, 100);
    struct group *destination = shard_test_group(test, 101);
    uint32_t jobs = 0;
    (void)cluster_move(test->cluster, 0, 101);
    job_wait(destination, STEP_TOLD);
    cluster_cut(&test->cluster->controllers, destination, true);
    job_wait(destination, STEP_WHOLE);
    cluster_cut(source, destination, true);
    for (uint32_t i = 0; i < ITEMS; i++) {
        struct clerk_pending pending;
        char key[SIM_NAME_BYTES_MAX];
        clerk_key_in_shard(0, SHARD_TEST_SHARDS, 1000 + i, key);
        clerk_put(&test->clerk, key, "item");
        clerk_begin(&test->clerk, SKV_DELETE, key, "", &pending);
        SIM_CHECK(clerk_wait(&pending, SETTLE_NS));
        clerk_pending_deinit(&pending);
    }
    for (uint32_t i = 0; i < 100 && !gave_notes_up(source);
         i++) { /* time goes by for those who write */
        shard_test_put(test, 0, "served all the time");
        sim_run(100 * SIM_MS);
    }
    SIM_CHECK(gave_notes_up(source));
    cluster_cut(source, destination, false);
    cluster_cut(&test->cluster->controllers, destination, false);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 101);
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* A paused job stands, whatever happens; a resumed one goes on. */
static void pause_and_resume(void)
{
    struct shard_test *test = job_test_open();
    uint32_t jobs = 0;
    (void)cluster_move(test->cluster, 0, 101);
    (void)cluster_change_jobs(test->cluster, MSG_JOB_PAUSE, 0);
    sim_run(10 * SIM_S);
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 100);
    SIM_CHECK_EQ(jobs, 1);
    (void)cluster_change_jobs(test->cluster, MSG_JOB_RESUME, 0);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 101);
    shard_test_check_filled(test);
    shard_test_close(test);
}

/* Limits are for each group, for what is copied to one, or for what is copied from one. */
enum limit { LIMIT_EACH, LIMIT_TO, LIMIT_FROM };

static void set_limit(struct shard_test *test, enum limit limit, uint64_t bytes_per_s)
{
    switch (limit) {
    case LIMIT_EACH:
        (void)cluster_change_jobs(test->cluster, MSG_JOB_LIMIT, bytes_per_s);
        return;
    case LIMIT_TO:
        cluster_limit_group(test->cluster, 0, 101, bytes_per_s);
        return;
    case LIMIT_FROM: /* group 102 has its share, too */
        cluster_limit_group(test->cluster, 100, 0, 2 * bytes_per_s);
        return;
    }
    UNREACHABLE();
}

/* Two megabytes and more, at 200 KB a second; then without a limit. */
static void limited_copy(enum limit limit)
{
    struct shard_test *test = job_test_open();
    uint32_t jobs = 0;
    set_limit(test, limit, SHARD_TEST_LARGE_BYTES);
    if (limit == LIMIT_FROM) {
        group_crash(shard_test_group(test, 102));
        (void)cluster_move(test->cluster, 1, 102);
    }
    (void)cluster_move(test->cluster, 0, 101);
    sim_run(8 * SIM_S);
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 100);
    struct step_wait some = {shard_test_group(test, 101), STEP_ROWS};
    SIM_CHECK(job_step_is_reached(&some));
    uint64_t begun_ns = sim_now_ns();
    set_limit(test, limit, 0);
    if (limit == LIMIT_FROM) {
        group_start(shard_test_group(test, 102));
    }
    cluster_wait_settled(test->cluster, SETTLE_NS);
    SIM_CHECK_CMP(sim_now_ns() - begun_ns, <, 4 * SIM_S);
    SIM_CHECK_EQ(job_newest_owner(test, 0, &jobs), 101);
    shard_test_check_filled(test);
    shard_test_close(test);
}

static void limited_copies(void)
{
    limited_copy(LIMIT_EACH);
}

static void limited_to_a_group(void)
{
    limited_copy(LIMIT_TO);
}

static void limited_from_a_group(void)
{
    limited_copy(LIMIT_FROM);
}

/* For two seconds the destination hears nothing from the source that has just handed over. */
static void hand_over_is_timed(void)
{
    struct shard_test *test = job_test_open();
    struct group *source = shard_test_group(test, 100);
    struct group *destination = shard_test_group(test, 101);
    struct msg_moved moved = {0};
    (void)cluster_move(test->cluster, 0, 101);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    sim_run(SIM_S);
    SIM_CHECK(cluster_moved(test->cluster, 0, number_of_newest_move(test), &moved));
    SIM_CHECK(!moved.taken_back);
    SIM_CHECK_CMP(moved.waited_ms, >, 0);
    SIM_CHECK_CMP(moved.waited_ms, <, 1000);
    (void)cluster_move(test->cluster, 0, 100);
    job_wait(destination, STEP_HELD);
    uint64_t frozen_ns = sim_now_ns();
    cluster_cut(source, destination, true);
    sim_run(2 * SIM_S);
    cluster_cut(source, destination, false);
    struct owner_wait served = {source, 0};
    SIM_CHECK(sim_run_until(SETTLE_NS, job_owner_serves, &served));
    uint64_t waited_ms = (sim_now_ns() - frozen_ns) / SIM_MS;
    cluster_wait_settled(test->cluster, SETTLE_NS);
    sim_run(SIM_S);
    SIM_CHECK(cluster_moved(test->cluster, 0, number_of_newest_move(test), &moved));
    SIM_CHECK_CMP(moved.waited_ms + 50, >=, waited_ms);
    SIM_CHECK_CMP(moved.waited_ms, <=, waited_ms + 50);
    shard_test_close(test);
}

static const struct config_group *find_group(const struct config *config, uint64_t id)
{
    const struct config_group *group = config_find_group(config, id);
    SIM_CHECK(group != NULL);
    return group;
}

/* A group that leaves stays as long as it has shards. When one of them is not to move after all, it stays. */
static void leaving_group_serves(void)
{
    struct shard_test *test = job_test_open();
    struct group *others[2] = {shard_test_group(test, 101), shard_test_group(test, 102)};
    group_crash(others[0]);
    group_crash(others[1]);
    (void)cluster_leave_one(test->cluster, 100);
    struct config *config = cluster_query(test->cluster);
    SIM_CHECK(find_group(config, 100)->leaving);
    SIM_CHECK_CMP(config->job_count, >, 1);
    uint64_t first = config->jobs[0].number;
    config_free(config);
    shard_test_put(test, 0, "served by who leaves");
    (void)cluster_change_jobs(test->cluster, MSG_JOB_CANCEL, first);
    config = cluster_query(test->cluster);
    SIM_CHECK(!find_group(config, 100)->leaving);
    config_free(config);
    group_start(others[0]);
    group_start(others[1]);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    (void)cluster_leave_one(test->cluster, 100);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    config = cluster_query(test->cluster);
    const struct config_group *left = config_find_group(config, 100);
    SIM_CHECK(left == NULL || left->departed);
    config_free(config);
    shard_test_check_filled(test);
    shard_test_close(test);
}

struct suite_list suite_jobs(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.JobForADeadGroup", .run = dead_destination},
        {.name = "sim.DestinationDiesAtHandOver", .run = destination_dies_at_hand_over},
        {.name = "sim.DestinationDiesAndSourceHasLeft",
         .run = destination_dies_and_source_has_left},
        {.name = "sim.ShardIsAskedBack", .run = shard_is_asked_back},
        {.name = "sim.ControllersBalance", .run = controllers_balance},
        {.name = "sim.JobCancelledAtEveryStep", .run = cancel_at_every_step},
        {.name = "sim.JobOutlivesLeaders", .run = leaders_die},
        {.name = "sim.JobStandsForLong", .run = stands_for_long},
        {.name = "sim.JobIsPaused", .run = pause_and_resume},
        {.name = "sim.JobIsLimited", .run = limited_copies},
        {.name = "sim.JobIsLimitedToAGroup", .run = limited_to_a_group},
        {.name = "sim.JobIsLimitedFromAGroup", .run = limited_from_a_group},
        {.name = "sim.HandOverIsTimed", .run = hand_over_is_timed},
        {.name = "sim.LeavingGroupServes", .run = leaving_group_serves},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
