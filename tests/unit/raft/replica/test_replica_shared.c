/* Two groups of two replicas in one process, with one disk and one shared log. The test is their
 * driver, and decides when each worker's jobs run. */
#include "base/containers/array.h"
#include "base/log.h"
#include "base/threads/scope.h"
#include "raft/wal/shared_log.h"
#include "raft/wal/wal.h"
#include "support/node/kv_machine.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

enum { GROUP_SIZE = 2, SLOT_COUNT = 4, WHY_BYTES = 512, DIR_BYTES = 64, TICKS_MAX = 500 };
enum { UNANSWERED = 1, INSTANCE_ID = 0xf0f0 };

struct jobs {
    ARRAY(struct replica_job *) list;
};

struct slot {
    struct host *host;
    size_t number;
    struct scope *scope;
    struct state_machine sm;
    struct state_machine_ops ops; /* that the replica calls; a test may replace one */
    struct replica *replica;
    struct jobs jobs[REPLICA_WORKER_COUNT];
    ARRAY(struct blob *) inbox;
    unsigned shareable_count;
    bool has_failed;
};

struct host {
    struct fake_vfs *disk;
    struct shared_log *log;
    struct slot slots[SLOT_COUNT];
};

static struct slot *peer_of(struct slot *slot)
{
    return &slot->host->slots[slot->number ^ 1];
}

static void send_frame(void *context, uint64_t peer, struct buf *frame, enum frame_kind kind)
{
    struct slot *slot = context;
    (void)peer;
    (void)kind;
    assert_ptr_equal(scope_current(), slot->scope);
    assert_false(slot->has_failed);
    ARRAY_PUSH(&peer_of(slot)->inbox, blob_take_buf(frame));
}

static void submit_job(void *context, struct replica_job *job)
{
    struct slot *slot = context;
    slot->shareable_count += job->can_share;
    ARRAY_PUSH(&slot->jobs[job->worker].list, job);
}

static void note_failure(void *context, const char *what)
{
    struct slot *slot = context;
    (void)what;
    assert_ptr_equal(scope_current(), slot->scope);
    slot->has_failed = true;
}

static void reject_scope_failure(void *context)
{
    (void)context;
    fail();
}

static void return_jobs(struct slot *slot, enum replica_worker worker)
{
    struct jobs jobs = slot->jobs[worker];
    slot->jobs[worker] = (struct jobs){};
    (void)scope_enter(slot->scope);
    for (size_t i = 0; i < jobs.list.count; i++) {
        replica_job_done(jobs.list.items[i]);
    }
    ARRAY_DEINIT(&jobs.list);
}

static void run_jobs(struct slot *slot, enum replica_worker worker)
{
    (void)scope_enter(slot->scope);
    if (slot->jobs[worker].list.count > 0) {
        replica_jobs_run(slot->jobs[worker].list.items, slot->jobs[worker].list.count);
    }
    return_jobs(slot, worker);
}

/* Returns the number of replicas that took part in the shared run. */
static size_t persist_all(struct host *host)
{
    struct jobs shared = {};
    size_t replica_count = 0;
    for (size_t i = 0; i < SLOT_COUNT; i++) {
        const struct jobs *jobs = &host->slots[i].jobs[REPLICA_PERSIST];
        for (size_t j = 0; j < jobs->list.count; j++) {
            if (!jobs->list.items[j]->can_share) {
                run_jobs(&host->slots[i], REPLICA_PERSIST);
            }
        }
        replica_count += jobs->list.count > 0;
        for (size_t j = 0; j < jobs->list.count; j++) {
            ARRAY_PUSH(&shared.list, jobs->list.items[j]);
        }
    }
    if (replica_count > 0) {
        struct scope *before = scope_current();
        replica_jobs_run_shared(shared.list.items, shared.list.count);
        assert_ptr_equal(scope_current(), before);
    }
    ARRAY_DEINIT(&shared.list);
    for (size_t i = 0; i < SLOT_COUNT; i++) {
        return_jobs(&host->slots[i], REPLICA_PERSIST);
    }
    return replica_count;
}

/* Delivers frames until there are none, and runs no job. */
static void exchange(struct host *host)
{
    for (bool is_busy = true; is_busy;) {
        is_busy = false;
        for (size_t i = 0; i < SLOT_COUNT; i++) {
            struct slot *slot = &host->slots[i];
            (void)scope_enter(slot->scope);
            for (size_t j = 0; j < slot->inbox.count; j++) {
                (void)replica_receive(slot->replica, slot->inbox.items[j]);
                blob_unref(slot->inbox.items[j]);
            }
            slot->inbox.count = 0;
            replica_poll(slot->replica);
            is_busy = is_busy || peer_of(slot)->inbox.count > 0;
        }
    }
}

static void run_until_quiet(struct host *host)
{
    for (bool is_busy = true; is_busy;) {
        exchange(host);
        is_busy = false;
        for (size_t i = 0; i < SLOT_COUNT; i++) {
            is_busy = is_busy || !replica_is_idle(host->slots[i].replica);
            run_jobs(&host->slots[i], REPLICA_APPLY);
            run_jobs(&host->slots[i], REPLICA_BACKGROUND);
        }
        (void)persist_all(host);
    }
}

static const struct node_member members[GROUP_SIZE] = {{.id = 1, .address = "127.0.0.1:1"},
                                                       {.id = 2, .address = "127.0.0.1:2"}};

/* A log whose group was bootstrapped at `level`. */
static void create_log(const struct vfs *vfs, const char *dir, uint32_t level)
{
    struct raft_membership first = {.count = GROUP_SIZE, .foundation = INSTANCE_ID, .level = level};
    for (size_t i = 0; i < GROUP_SIZE; i++) {
        first.members[i] = (struct raft_member){.id = members[i].id, .role = RAFT_VOTER};
        (void)snprintf(first.members[i].address, RAFT_ADDRESS_BYTES_MAX, "%s", members[i].address);
    }
    struct wal_options options = wal_options_default();
    options.prewrite = false;
    options.segment_bytes = 1024 * 1024ULL;
    char path[VFS_PATH_BYTES_MAX];
    char why[WHY_BYTES];
    struct wal *wal;
    struct wal_recovery recovery;
    assert_int_equal(vfs_path(path, dir, "wal"), 0);
    assert_int_equal(vfs_make_dirs(vfs, path), 0);
    assert_int_equal(wal_open(vfs, path, &options, &first, 0, &wal, &recovery, why, WHY_BYTES), 0);
    wal_recovery_free(&recovery);
    wal_close(wal);
}

static void open_slot(struct slot *slot, uint32_t level)
{
    const struct vfs *vfs = fake_vfs_vfs(slot->host->disk);
    char dir[DIR_BYTES];
    char why[WHY_BYTES];
    (void)snprintf(dir, sizeof(dir), "/replicas/%zu", slot->number);
    create_log(vfs, dir, level);
    struct node_options node = node_options_default();
    node.cluster_id = 1;
    node.group_id = 1 + (slot->number / GROUP_SIZE);
    node.replica_id = 1 + (slot->number % GROUP_SIZE);
    node.dir = dir;
    node.members = members;
    node.member_count = GROUP_SIZE;
    node.foundation = INSTANCE_ID;
    node.keeps_level = true;
    node.segment_bytes = 1024 * 1024ULL;
    node.seed = 1 + slot->number;
    node.shared_log = slot->host->log;
    struct replica_options options = replica_options_of(&node);
    options.prewrite_segments = false;
    const struct replica_env env = {.context = slot,
                                    .clock = clock_system(),
                                    .vfs = vfs,
                                    .send = send_frame,
                                    .submit = submit_job,
                                    .fatal = note_failure};
    slot->scope = scope_open(dir, reject_scope_failure, NULL);
    (void)scope_enter(slot->scope);
    assert_int_equal(kv_machine_open(vfs, dir, &slot->sm), 0);
    slot->ops = *slot->sm.ops;
    struct state_machine sm = slot->sm;
    sm.ops = &slot->ops;
    if (replica_create(&options, &sm, NULL, &env, &slot->replica, why, sizeof(why)) != 0) {
        fail_msg("%s", why);
    }
}

static void store_error(void *context, int error)
{
    int *answer = context;
    assert_int_equal(*answer, UNANSWERED);
    *answer = error;
}

static void store_result(void *context, int error, struct raft_position position,
                         struct bytes result)
{
    (void)position;
    (void)result;
    store_error(context, error);
}

static void put(struct slot *leader, struct bytes value, int *answer)
{
    struct buf command = {};
    kv_command_encode(
        &(struct kv_command){.kind = KV_PUT, .key = bytes_of_string("k"), .value = value},
        &command);
    struct blob *blob = blob_take_buf(&command);
    *answer = UNANSWERED;
    replica_propose(leader->replica, blob_view(blob), blob, store_result, answer);
    blob_unref(blob);
}

static void put_small(struct slot *leader, int *answer)
{
    put(leader, bytes_of_string("v"), answer);
}

/* Slots 0 and 2 lead, because only they get ticks. */
static void open_host(struct host *host, uint32_t level)
{
    char why[WHY_BYTES];
    *host = (struct host){.disk = fake_vfs_create(1)};
    const struct shared_log_options options = {.vfs = fake_vfs_vfs(host->disk),
                                               .dir = "/shared-log",
                                               .segment_bytes = 64 * 1024ULL,
                                               .has_no_thread = true};
    assert_int_equal(shared_log_open(&options, &host->log, why, sizeof(why)), 0);
    for (size_t i = 0; i < SLOT_COUNT; i++) {
        host->slots[i] = (struct slot){.host = host, .number = i};
        open_slot(&host->slots[i], level);
    }
    for (size_t i = 0; i < SLOT_COUNT; i += GROUP_SIZE) {
        struct slot *leader = &host->slots[i];
        for (int tick = 0; replica_role(leader->replica) != NODE_LEADER; tick++) {
            assert_true(tick < TICKS_MAX);
            (void)scope_enter(leader->scope);
            replica_tick(leader->replica);
            if (tick < 29) { /* lets it vote after its start, but not campaign */
                replica_tick(peer_of(leader)->replica);
            }
            run_until_quiet(host);
        }
        int answer;
        put_small(leader, &answer);
        run_until_quiet(host);
        assert_int_equal(answer, 0);
    }
}

static void stop_slot(struct slot *slot)
{
    replica_stop(slot->replica);
    while (!replica_is_idle(slot->replica)) {
        for (int worker = 0; worker < REPLICA_WORKER_COUNT; worker++) {
            run_jobs(slot, (enum replica_worker)worker);
        }
    }
}

static void close_host(struct host *host)
{
    for (size_t i = 0; i < SLOT_COUNT; i++) {
        stop_slot(&host->slots[i]);
    }
    (void)scope_enter(NULL);
    for (size_t i = 0; i < SLOT_COUNT; i++) {
        struct slot *slot = &host->slots[i];
        replica_destroy(slot->replica);
        kv_machine_close(&slot->sm);
        scope_close(slot->scope);
        for (size_t j = 0; j < slot->inbox.count; j++) {
            blob_unref(slot->inbox.items[j]);
        }
        ARRAY_DEINIT(&slot->inbox);
    }
    shared_log_close(host->log);
    fake_vfs_destroy(host->disk);
}

static bool expect_no_early_frame(void *context, enum fake_op op, const char *path, uint64_t step)
{
    const struct host *host = context;
    (void)path;
    (void)step;
    for (size_t i = 0; op == FAKE_SYNC && i < SLOT_COUNT; i++) {
        assert_int_equal(host->slots[i].inbox.count, 0);
    }
    return false;
}

static void test_shared_four_replicas_take_one_sync(void **state)
{
    (void)state;
    struct host host;
    int answers[2];
    open_host(&host, NODE_LEVEL_V0_5);
    uint64_t syncs_before = fake_vfs_count(host.disk, FAKE_SYNC);
    put_small(&host.slots[0], &answers[0]);
    put_small(&host.slots[2], &answers[1]);
    exchange(&host);
    fake_vfs_set_crash_point(host.disk, expect_no_early_frame, &host);
    assert_int_equal(persist_all(&host), SLOT_COUNT);
    fake_vfs_set_crash_point(host.disk, NULL, NULL);
    run_until_quiet(&host);
    assert_int_equal(answers[0], 0);
    assert_int_equal(answers[1], 0);
    assert_int_equal(fake_vfs_count(host.disk, FAKE_SYNC) - syncs_before, 1);
    close_host(&host);
}

static void test_shared_not_used_while_a_downgrade_is_possible(void **state)
{
    (void)state;
    struct host host;
    open_host(&host, NODE_LEVEL_V0_4);
    for (size_t i = 0; i < SLOT_COUNT; i++) {
        assert_int_equal(host.slots[i].shareable_count, 0);
    }
    close_host(&host);
}

static void test_shared_not_used_for_a_large_write(void **state)
{
    (void)state;
    static const uint8_t value[200 * 1024];
    struct host host;
    int answer;
    open_host(&host, NODE_LEVEL_V0_5);
    put(&host.slots[0], bytes_of(value, sizeof(value)), &answer);
    exchange(&host);
    assert_int_equal(persist_all(&host), 0);
    run_until_quiet(&host);
    assert_int_equal(answer, 0);
    close_host(&host);
}

static void test_shared_failed_replica_does_not_stop_the_others(void **state)
{
    (void)state;
    struct host host;
    int answers[2];
    open_host(&host, NODE_LEVEL_V0_5);
    put_small(&host.slots[0], &answers[0]);
    put_small(&host.slots[2], &answers[1]);
    exchange(&host);
    fake_vfs_fail(host.disk, FAKE_WRITE, 2, ERR_IO);
    run_until_quiet(&host);
    for (size_t i = 0; i < SLOT_COUNT; i++) {
        assert_int_equal(host.slots[i].has_failed, i == 1);
    }
    assert_int_equal(answers[0], UNANSWERED);
    assert_int_equal(answers[1], 0);
    close_host(&host);
}

static void test_failed_replica_answers_everything_when_stopped(void **state)
{
    (void)state;
    struct host host;
    int committed;
    int written;
    int gathered;
    int reads[2] = {UNANSWERED, UNANSWERED};
    open_host(&host, NODE_LEVEL_V0_5);
    struct slot *leader = &host.slots[0];
    put_small(leader, &committed);
    exchange(&host);
    (void)persist_all(&host);
    exchange(&host);
    replica_read(leader->replica, store_error, &reads[0]);
    exchange(&host);
    assert_int_equal(leader->jobs[REPLICA_APPLY].list.count, 2);
    put_small(leader, &written);
    exchange(&host);
    put_small(leader, &gathered);
    replica_read(leader->replica, store_error, &reads[1]);

    fake_vfs_fail(host.disk, FAKE_WRITE, 1, ERR_IO);
    (void)persist_all(&host);
    assert_true(leader->has_failed);
    exchange(&host);
    stop_slot(leader);
    assert_int_equal(err_outcome(committed), OUTCOME_UNKNOWN);
    assert_true(committed < 0 && written < 0);
    assert_int_equal(err_outcome(written), OUTCOME_UNKNOWN);
    assert_int_equal(gathered, ERR_SHUTDOWN);
    assert_int_equal(reads[0], ERR_SHUTDOWN);
    assert_int_equal(reads[1], ERR_SHUTDOWN);
    close_host(&host);
}

static struct slot *applying; /* `apply` gets only the state machine */

static int apply_and_fail(void *sm, const struct sm_batch *batch)
{
    assert_int_equal(applying->sm.ops->apply(sm, batch), 0);
    return ERR_IO;
}

/* As if the persist thread failed while the apply thread is in the state machine. */
static int apply_while_the_log_fails(void *sm, const struct sm_batch *batch)
{
    fake_vfs_fail(applying->host->disk, FAKE_WRITE, 1, ERR_IO);
    run_jobs(applying, REPLICA_PERSIST);
    return applying->sm.ops->apply(sm, batch);
}

static void expect_unknown_outcome(int (*apply)(void *sm, const struct sm_batch *batch))
{
    struct host host;
    int answers[2];
    open_host(&host, NODE_LEVEL_V0_5);
    applying = &host.slots[0];
    put_small(applying, &answers[0]);
    exchange(&host);
    (void)persist_all(&host);
    exchange(&host);
    put_small(applying, &answers[1]);
    exchange(&host);
    applying->ops.apply = apply;
    run_jobs(applying, REPLICA_APPLY);
    assert_true(applying->has_failed);
    stop_slot(applying);
    assert_int_equal(answers[0], ERR_LEADER_LOST);
    applying = NULL;
    close_host(&host);
}

static void test_failed_apply_leaves_the_outcome_unknown(void **state)
{
    (void)state;
    expect_unknown_outcome(apply_and_fail);
}

static void test_failed_replica_does_not_acknowledge_a_running_apply(void **state)
{
    (void)state;
    expect_unknown_outcome(apply_while_the_log_fails);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_shared_four_replicas_take_one_sync),
        cmocka_unit_test(test_shared_not_used_while_a_downgrade_is_possible),
        cmocka_unit_test(test_shared_not_used_for_a_large_write),
        cmocka_unit_test(test_shared_failed_replica_does_not_stop_the_others),
        cmocka_unit_test(test_failed_replica_answers_everything_when_stopped),
        cmocka_unit_test(test_failed_apply_leaves_the_outcome_unknown),
        cmocka_unit_test(test_failed_replica_does_not_acknowledge_a_running_apply),
    };
    log_set_level(LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
