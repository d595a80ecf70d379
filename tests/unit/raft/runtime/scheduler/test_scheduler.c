/* The scheduler with fake members, whose jobs replace those of a replica at link time. Every round
 * and job asserts the rules on overlap, order and scope, whichever test causes it. */
#include "base/assert.h"
#include "base/rng.h"
#include "base/threads/scope.h"
#include "base/threads/thread.h"
#include "raft/runtime/scheduler/scheduler.h"
#include "support/rpc/world.h"

#include <stdatomic.h>

enum { MEMBER_COUNT = 4, JOBS_MAX = 600 };
/* So long that the clock cannot make up for a lost notification. */
#define LONG_NS (3600 * NS_PER_S)

struct job {
    struct replica_job base;
    bool blocks;    /* until `released` */
    bool may_block; /* as its round declares */
    uint32_t place; /* in its lane */
    uint64_t sync;  /* the number of its shared sync */
};

struct fake_lane {
    atomic_bool is_running;
    uint32_t submitted_count;
    uint32_t run_count;
    uint32_t returned_count;
    bool may_block;
};

static struct member {
    struct scheduler_member *handle;
    struct scope *scope;
    bool has_started;
    /* Input for its rounds. */
    _Atomic uint64_t posted_count;
    _Atomic uint32_t job_count;
    _Atomic uint32_t timed_count; /* so many more rounds ask for another by the clock */
    atomic_bool round_blocks;     /* the next one, until `released` */
    atomic_bool should_end;
    struct job jobs[JOBS_MAX];
    /* State of its rounds. */
    atomic_bool is_in_round;
    bool has_ended;
    uint32_t submitted_count;
    struct fake_lane lanes[REPLICA_WORKER_COUNT];
    struct gate rounds;
    struct gate seen; /* posts */
    struct gate returned;
} members[MEMBER_COUNT];

static struct world world;
static struct gate blocked;
static struct gate released;
static _Atomic uint64_t sync_count;

static void block(void)
{
    gate_pass(&blocked);
    gate_wait(&released, 1);
}

/* ---- jobs ---- */

static struct member *member_of(const struct replica_job *job)
{
    return (struct member *)(void *)job->replica;
}

static void run_job(struct job *job)
{
    struct fake_lane *lane = &member_of(&job->base)->lanes[job->base.worker];
    bool overlaps = atomic_exchange(&lane->is_running, true);
    ASSERT(!overlaps);
    ASSERT_CMP(job->place, ==, lane->run_count);
    if (job->blocks) {
        block();
    }
    lane->run_count++;
    lane->is_running = false;
}

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names. */
typeof(replica_jobs_run) __wrap_replica_jobs_run, __wrap_replica_jobs_run_shared;

void __wrap_replica_jobs_run(struct replica_job *const *jobs, size_t count)
{
    ASSERT_CMP(count, >, 0);
    for (size_t i = 0; i < count; i++) {
        ASSERT(scope_current() == member_of(jobs[i])->scope);
        ASSERT(jobs[i]->worker == jobs[0]->worker);
        run_job((struct job *)jobs[i]);
    }
}

void __wrap_replica_jobs_run_shared(struct replica_job *const *jobs, size_t count)
{
    ASSERT_CMP(count, >, 0);
    uint64_t sync = ++sync_count;
    for (size_t i = 0; i < count; i++) {
        ASSERT(jobs[i]->can_share);
        ((struct job *)jobs[i])->sync = sync;
        run_job((struct job *)jobs[i]);
    }
}
/* NOLINTEND(bugprone-reserved-identifier) */

/* ---- rounds ---- */

static void take_done_jobs(struct member *member, const struct scheduler_round *round)
{
    for (struct replica_job *job = round->done; job != nullptr; job = job->next) {
        struct fake_lane *lane = &member->lanes[job->worker];
        ASSERT(member_of(job) == member);
        ASSERT_CMP(((struct job *)job)->place, ==, lane->returned_count);
        lane->returned_count++;
        gate_pass(&member->returned);
    }
}

static void submit_jobs(struct member *member, struct scheduler_round *round)
{
    struct replica_job **end = &round->submitted;
    for (uint32_t count = member->job_count; member->submitted_count < count;) {
        struct job *job = &member->jobs[member->submitted_count++];
        struct fake_lane *lane = &member->lanes[job->base.worker];
        job->place = lane->submitted_count++;
        lane->may_block = job->may_block;
        *end = &job->base;
        end = &job->base.next;
    }
    for (size_t i = 0; i < REPLICA_WORKER_COUNT; i++) {
        round->may_block[i] = member->lanes[i].may_block;
    }
}

static void run_round(void *context, struct scheduler_round *round)
{
    struct member *member = context;
    bool overlaps = atomic_exchange(&member->is_in_round, true);
    ASSERT(!overlaps);
    ASSERT(member->has_started);
    ASSERT(!member->has_ended);
    ASSERT(scope_current() == member->scope);
    bool blocks = atomic_exchange(&member->round_blocks, false);
    for (uint64_t count = member->posted_count; gate_count(&member->seen) < count;) {
        gate_pass(&member->seen);
    }
    take_done_jobs(member, round);
    submit_jobs(member, round);
    if (blocks) {
        block();
    }
    round->due_ns = now_ns() + LONG_NS;
    if (member->timed_count > 0) {
        member->timed_count--;
        round->due_ns = now_ns() + NS_PER_MS;
    }
    if (member->should_end && gate_count(&member->returned) == member->submitted_count) {
        member->has_ended = true;
        round->has_ended = true;
        round->due_ns = 0; /* it must be ignored */
    }
    gate_pass(&member->rounds);
    member->is_in_round = false;
}

/* ---- the test's side ---- */

static void reject_failure(void *)
{
    UNREACHABLE();
}

static void join(struct member *member, uint64_t tick_ns)
{
    const struct scheduler_member_options options = {
        .rpc = world.server_rpc,
        .clock = clock_system(),
        .tick_ns = tick_ns,
        .heartbeat_ns = LONG_NS,
        .run_round = run_round,
        .context = member,
    };
    struct scope *outer = scope_enter(member->scope);
    assert_int_equal(scheduler_join(&options, &member->handle), 0);
    (void)scope_enter(outer);
}

static void start(struct member *member)
{
    member->has_started = true;
    scheduler_start(member->handle);
    gate_wait(&member->rounds, 1);
}

static void start_members(size_t count)
{
    for (size_t i = 0; i < count; i++) {
        join(&members[i], LONG_NS);
        start(&members[i]);
    }
}

static void end(struct member *member)
{
    member->should_end = true;
    scheduler_notify(member->handle);
    scheduler_await_end(member->handle);
    assert_true(member->has_ended);
}

static void leave(struct member *member)
{
    scheduler_leave(member->handle);
    member->handle = nullptr;
}

/* Returns the number of the post. */
static uint64_t post(struct member *member)
{
    uint64_t number = ++member->posted_count;
    scheduler_notify(member->handle);
    return number;
}

static void await_round(struct member *member)
{
    gate_wait(&member->seen, post(member));
}

/* The member's next round submits it. One thread at a time for each member. */
static struct job *add_job(struct member *member, struct job job)
{
    ASSERT_CMP(member->job_count, <, JOBS_MAX);
    struct job *added = &member->jobs[member->job_count];
    *added = job;
    added->base.replica = (struct replica *)(void *)member;
    member->job_count++;
    return added;
}

static void handle_post(void *, struct rpc_call *call, struct bytes request, struct blob *owner)
{
    for (size_t i = 0; i < request.size; i++) {
        (void)post(&members[request.data[i] - '0']);
    }
    handle_echo(nullptr, call, request, owner);
}

/* Posts to the members that `digits` names, in that order and in one turn of the RPC thread. */
static void post_from_rpc(const char *digits)
{
    struct buf reply = {};
    assert_int_equal(call_text(world.channel, "/t.T/Post", digits, &reply, nullptr, 0), 0);
    buf_deinit(&reply);
}

static int setup(void **)
{
    world_init(&world, 1, nullptr);
    world_server(&world);
    assert_int_equal(rpc_server_add_unary(world.server, "/t.T/Post", handle_post, nullptr), 0);
    world_start(&world);
    gate_init(&blocked);
    gate_init(&released);
    for (struct member *member = members; member < members + MEMBER_COUNT; member++) {
        *member = (struct member){.scope = scope_open("member", reject_failure, nullptr)};
        gate_init(&member->rounds);
        gate_init(&member->seen);
        gate_init(&member->returned);
    }
    return 0;
}

static int teardown(void **)
{
    gate_pass(&released);
    for (struct member *member = members; member < members + MEMBER_COUNT; member++) {
        if (member->handle != nullptr && member->has_started) {
            end(member);
        }
        leave(member);
        scope_close(member->scope);
        gate_deinit(&member->rounds);
        gate_deinit(&member->seen);
        gate_deinit(&member->returned);
    }
    world_deinit(&world);
    gate_deinit(&blocked);
    gate_deinit(&released);
    return 0;
}

/* ---- tests of rounds ---- */

static void test_notification_during_a_round_causes_another_afterwards(void **)
{
    start_members(2);
    members[0].round_blocks = true;
    scheduler_notify(members[0].handle);
    gate_wait(&blocked, 1);
    post_from_rpc("01"); /* this thread is free to run both rounds */
    gate_wait(&members[1].seen, 1);
    assert_int_equal(gate_count(&members[0].seen), 0);
    gate_pass(&released);
    gate_wait(&members[0].seen, 1);
}

static void test_due_round_runs_without_a_notification(void **)
{
    start_members(1);
    members[1].timed_count = 5;
    join(&members[1], NS_PER_MS);
    start(&members[1]);
    gate_wait(&members[1].rounds, 6);
}

/* As when a follower with a distant election deadline becomes the leader. */
static void test_round_on_the_rpc_thread_can_advance_its_deadline(void **)
{
    start_members(1);
    post_from_rpc(""); /* the scheduler's thread goes to sleep meanwhile */
    uint64_t round_count = gate_count(&members[0].rounds);
    members[0].timed_count = 1;
    post_from_rpc("0");
    gate_wait(&members[0].rounds, round_count + 2);
}

static void test_ended_member_gets_no_round(void **)
{
    start_members(2);
    end(&members[0]);
    uint64_t round_count = gate_count(&members[0].rounds);
    (void)post(&members[0]);
    await_round(&members[1]);
    post_from_rpc("01");
    gate_wait(&members[1].seen, 2);
    leave(&members[0]);
    await_round(&members[1]);
    assert_int_equal(gate_count(&members[0].rounds), round_count);
}

static void test_notification_during_the_last_round_causes_no_other(void **)
{
    start_members(2);
    members[0].round_blocks = true;
    scheduler_notify(members[0].handle);
    gate_wait(&blocked, 1);
    members[0].should_end = true;
    (void)post(&members[0]);
    gate_pass(&released);
    scheduler_await_end(members[0].handle);
    await_round(&members[1]);
    assert_int_equal(gate_count(&members[0].seen), 0);
}

static void test_member_gets_no_round_before_its_start(void **)
{
    start_members(1);
    join(&members[1], LONG_NS);
    (void)post(&members[1]);
    await_round(&members[0]);
    assert_int_equal(gate_count(&members[1].rounds), 0);
    start(&members[1]);
    await_round(&members[1]); /* the early notification does not swallow later ones */
}

static void test_member_that_never_started_can_leave(void **)
{
    join(&members[1], LONG_NS);
    (void)post(&members[1]);
    leave(&members[1]); /* the last member, so the next one needs a new scheduler */
    join(&members[2], LONG_NS);
    start_members(1);
    (void)post(&members[2]);
    leave(&members[2]);
    post_from_rpc("0");
    gate_wait(&members[0].seen, 1);
    assert_int_equal(gate_count(&members[1].rounds) + gate_count(&members[2].rounds), 0);
}

/* ---- tests of jobs ---- */

static void add_jobs_of_each_kind(struct member *member, bool shares)
{
    for (enum replica_worker worker = 0; worker < REPLICA_WORKER_COUNT; worker++) {
        (void)add_job(member, (struct job){.base = {.worker = worker, .is_small = true}});
        (void)add_job(member, (struct job){.base = {.worker = worker}});
    }
    (void)add_job(member, (struct job){.base = {.worker = REPLICA_PERSIST, .can_share = shares}});
}

/* The job arrives on the RPC thread, together with the jobs of another member. */
static void check_blocking_job(struct job job)
{
    start_members(2);
    job.blocks = true;
    (void)add_job(&members[0], job);
    add_jobs_of_each_kind(&members[1], !job.base.can_share);
    post_from_rpc("01");
    gate_wait(&blocked, 1);
    gate_wait(&members[1].returned, members[1].job_count);

    (void)add_job(&members[0], (struct job){.base = {.worker = job.base.worker, .is_small = true}});
    add_jobs_of_each_kind(&members[1], !job.base.can_share);
    post_from_rpc("01");
    gate_wait(&members[1].returned, members[1].job_count);
    await_round(&members[0]);
    assert_int_equal(gate_count(&members[0].returned), 0);
    gate_pass(&released);
    gate_wait(&members[0].returned, 2);
}

static void test_blocked_large_apply_delays_only_its_lane(void **)
{
    check_blocking_job((struct job){.base = {.worker = REPLICA_APPLY}});
}

static void test_small_job_that_may_block_delays_only_its_lane(void **)
{
    check_blocking_job(
        (struct job){.base = {.worker = REPLICA_APPLY, .is_small = true}, .may_block = true});
}

static void test_small_write_with_its_own_sync_delays_only_its_lane(void **)
{
    check_blocking_job((struct job){.base = {.worker = REPLICA_PERSIST, .is_small = true}});
}

static void test_blocked_shared_sync_delays_only_shared_writes(void **)
{
    check_blocking_job((struct job){.base = {.worker = REPLICA_PERSIST, .can_share = true}});
}

static void test_writes_that_wait_for_a_sync_share_the_next(void **)
{
    const struct replica_job write = {.worker = REPLICA_PERSIST, .can_share = true};
    start_members(MEMBER_COUNT);
    const struct job *first = add_job(&members[0], (struct job){.base = write, .blocks = true});
    scheduler_notify(members[0].handle);
    gate_wait(&blocked, 1);
    for (size_t i = 1; i < MEMBER_COUNT; i++) {
        (void)add_job(&members[i], (struct job){.base = write});
        (void)add_job(&members[i], (struct job){.base = write});
        await_round(&members[i]);
        await_round(&members[i]); /* the previous round's jobs are queued */
    }
    gate_pass(&released);
    for (size_t i = 1; i < MEMBER_COUNT; i++) {
        gate_wait(&members[i].returned, 2);
        assert_int_equal(members[i].jobs[0].sync, first->sync + 1);
        assert_int_equal(members[i].jobs[1].sync, first->sync + 1);
    }
}

/* ---- all at once ---- */

/* await_round posts nothing more while it waits, so a lost notification fails the test. */
static void *submit_random_jobs(void *context)
{
    struct member *member = context;
    struct rng rng;
    rng_init(&rng, (uint64_t)(member - members) + 1);
    while (member->job_count < JOBS_MAX) {
        enum replica_worker worker = (enum replica_worker)rng_below(&rng, REPLICA_WORKER_COUNT);
        struct job job = {.base = {.worker = worker}};
        job.base.is_small = rng_chance(&rng, 3, 4);
        job.base.can_share = worker == REPLICA_PERSIST && rng_chance(&rng, 3, 4);
        job.may_block = rng_chance(&rng, 1, 10);
        (void)add_job(member, job);
        if (rng_chance(&rng, 1, 3)) {
            const char digit[] = {(char)('0' + (member - members)), '\0'};
            post_from_rpc(digit);
        } else if (rng_chance(&rng, 1, 2)) {
            await_round(member);
        }
    }
    await_round(member);
    gate_wait(&member->returned, JOBS_MAX);
    end(member);
    leave(member); /* while the others work */
    return nullptr;
}

static void test_random_jobs_from_many_threads_return_once_and_in_order(void **)
{
    pthread_t threads[MEMBER_COUNT];
    start_members(MEMBER_COUNT);
    for (size_t i = 0; i < MEMBER_COUNT; i++) {
        assert_int_equal(thread_start(&threads[i], "submitter", submit_random_jobs, &members[i]),
                         0);
    }
    for (size_t i = 0; i < MEMBER_COUNT; i++) {
        pthread_join(threads[i], nullptr);
        assert_int_equal(gate_count(&members[i].returned), JOBS_MAX);
        for (size_t worker = 0; worker < REPLICA_WORKER_COUNT; worker++) {
            const struct fake_lane *lane = &members[i].lanes[worker];
            assert_int_equal(lane->run_count, lane->submitted_count);
        }
    }
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_notification_during_a_round_causes_another_afterwards),
        TEST(test_due_round_runs_without_a_notification),
        TEST(test_round_on_the_rpc_thread_can_advance_its_deadline),
        TEST(test_ended_member_gets_no_round),
        TEST(test_notification_during_the_last_round_causes_no_other),
        TEST(test_member_gets_no_round_before_its_start),
        TEST(test_member_that_never_started_can_leave),
        TEST(test_blocked_large_apply_delays_only_its_lane),
        TEST(test_small_job_that_may_block_delays_only_its_lane),
        TEST(test_small_write_with_its_own_sync_delays_only_its_lane),
        TEST(test_blocked_shared_sync_delays_only_shared_writes),
        TEST(test_writes_that_wait_for_a_sync_share_the_next),
        TEST(test_random_jobs_from_many_threads_return_once_and_in_order),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
