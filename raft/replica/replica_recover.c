/* From a directory to a running replica: identity, log, staged snapshot, state machine, core.
 * Blocks on the disk; runs in replica_create, before any worker.
 *
 *     <dir>/identity       written last on the first start: where it is, the log was complete once
 *     <dir>/lost-entries   see loss_marker.h, also for the next
 *     <dir>/led-term
 *     <dir>/only-voter
 *     <dir>/wal/           the log
 *     <dir>/snapshot/      see snapshot_store.h
 *
 * What can be found, and what is done:
 *
 *   no identity, log empty or absent       first start, or one that never finished: an empty log,
 *                                          then identity; a member of no group (replica_founding.c)
 *   log's base names a foundation          the identity follows it
 *   no identity, log with something in it  damage: the identity was lost
 *   identity, no log                       damage: the log was lost, and with it votes and entries
 *                                          we promised
 *   ready snapshot after the log's base    the reset did not happen: do it, then restore
 *   ready snapshot after what is applied   restore it
 *   ready snapshot otherwise               it was restored; delete it
 *   log begins after what is applied       damage: the state machine lost what it had made durable
 *   applied is after the log's end         damage: the log lost what was applied (we apply only
 *                                          what is durable in it)
 *   log and state machine of two terms     they do not belong together */
#include "raft/replica/replica_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "raft/replica/storage/damage.h"
#include "raft/replica/storage/log_entry.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define LEFT_ALONE "nothing was changed"

struct recovery {
    struct replica *replica;
    struct raft_membership bootstrap;
    struct wal_options wal_options;
    struct wal_recovery log;
    bool log_open;
    bool identity_found;
    struct snapshot_ready ready;
    bool ready_found;
    char *why;
    size_t why_size;
};

static int complain(struct recovery *r, int error, const char *what, const char *advice)
{
    snprintf(r->why, r->why_size, "%s: %s: %s", r->replica->dir, what, advice);
    return error;
}

/* ---- steps ----------------------------------------------------------------------------------- */

static int make_dirs(struct recovery *r)
{
    const struct vfs *vfs = r->replica->env.vfs;
    const char *dirs[] = {r->replica->dir, r->replica->wal_dir, r->replica->snapshot_dir};
    for (size_t i = 0; i < sizeof(dirs) / sizeof(dirs[0]); i++) {
        int error = vfs_make_dirs(vfs, dirs[i]);
        if (error != 0) {
            snprintf(r->why, r->why_size, "cannot create the directory %s: %s", dirs[i],
                     err_text(error));
            return error;
        }
    }
    return 0;
}

/* The options' members: of a group that is founded already, or that this replica may found. */
static int make_members(struct recovery *r, const struct replica_options *options)
{
    struct raft_membership *membership =
        options->foundation != 0 ? &r->bootstrap : &r->replica->first_members;
    memset(membership, 0, sizeof(*membership));
    if (options->foundation != 0 && options->member_count > 0) {
        membership->foundation = options->foundation;
        membership->level = NODE_LEVEL_NEWEST;
    }
    for (size_t i = 0; i < options->member_count; i++) {
        const struct node_member *from = &options->members[i];
        if (from->id == 0 || strlen(from->address) >= RAFT_ADDRESS_BYTES_MAX ||
            raft_membership_find(membership, from->id) != NULL) {
            return complain(r, ERR_INVALID, "the member list is invalid",
                            "give each member an address and a unique id other than 0");
        }
        uint32_t place = membership->count++;
        while (place > 0 && membership->members[place - 1].id > from->id) {
            membership->members[place] = membership->members[place - 1];
            place--;
        }
        struct raft_member *member = &membership->members[place];
        memset(member, 0, sizeof(*member));
        member->id = from->id;
        member->role = RAFT_VOTER;
        snprintf(member->address, sizeof(member->address), "%s", from->address);
    }
    return 0;
}

static int load_identity(struct recovery *r, const struct replica_options *options)
{
    struct replica *replica = r->replica;
    int error =
        identity_load(replica->env.vfs, replica->dir, &replica->identity, r->why, r->why_size);
    if (error == ERR_NOT_FOUND) {
        return 0;
    }
    r->identity_found = error == 0;
    if (error == 0) {
        error = identity_check(&replica->identity, options->cluster_id, options->group_id,
                               options->replica_id, r->why, r->why_size);
    }
    return error;
}

static int open_log(struct recovery *r)
{
    struct replica *replica = r->replica;
    int error = wal_open(replica->env.vfs, replica->wal_dir, &r->wal_options, &r->bootstrap,
                         replica->options.cache_bytes_max, &replica->persist.wal, &r->log, r->why,
                         r->why_size);
    r->log_open = error == 0;
    return error;
}

static void close_log(struct recovery *r)
{
    if (r->log_open) {
        wal_recovery_free(&r->log);
        r->log_open = false;
    }
}

static uint64_t newest_foundation(const struct recovery *r)
{
    size_t count = r->log.membership_count;
    return count > 0 ? r->log.memberships[count - 1].foundation : r->log.membership.foundation;
}

static bool log_names(const struct recovery *r, uint64_t foundation)
{
    bool named = foundation == r->log.membership.foundation;
    for (size_t i = 0; i < r->log.membership_count; i++) {
        named = named || foundation == r->log.memberships[i].foundation;
    }
    return named;
}

/* Which group it is. The number of a group changes when it is made anew of one disk (`recover`), and a group of the
 * first release has none at first; so the log may tell of several, and whoever is given it from its beginning has at
 * first only what tells of the older ones.
 *
 *   identity says   log                             then it is
 *   none            begins without one              none: the first that is committed (replica_founding.c)
 *   none            begins with one                 that one: it was just founded, or a snapshot told of it
 *   one             names it, and a newer one       the newer one: `recover` wrote the log and no more
 *   one             has entries, and not its name   the identity's: the rest of the log is still to come
 *   one             has only first members          theirs: the group was just founded */
static uint64_t foundation_of(const struct recovery *r)
{
    uint64_t known = r->replica->identity.foundation;
    if (known != 0 && r->log.last.index != 0) {
        return log_names(r, known) || MUTANT(partial_log_sets_group_identity) ? newest_foundation(r)
                                                                              : known;
    }
    return r->log.membership.foundation;
}

static int settle_foundation(struct recovery *r)
{
    struct replica *replica = r->replica;
    struct identity *identity = &replica->identity;
    if (r->log.last.index == 0 && r->log.membership.count == 0) {
        return 0; /* no member yet, whoever it has heard of */
    }
    replica->first_members.count = 0; /* it founds no other group */
    uint64_t foundation = foundation_of(r);
    if (identity->foundation == foundation) {
        return 0;
    }
    identity->foundation = foundation;
    int error = identity_store(replica->env.vfs, replica->dir, identity);
    return error == 0 ? 0 : complain(r, error, "cannot write the file `identity`", err_text(error));
}

/* The log is there if and only if the identity is. */
static int settle_identity(struct recovery *r, const struct replica_options *options)
{
    struct replica *replica = r->replica;
    struct identity *identity = &replica->identity;
    if (r->identity_found && r->log.fresh && !MUTANT(replica_starts_without_its_log)) {
        /* The one that was just made must not be found by the next start and taken for the real
         * one. */
        close_log(r);
        wal_close(replica->persist.wal);
        replica->persist.wal = NULL;
        (void)replica->env.vfs->remove_tree(replica->env.vfs->context, replica->wal_dir);
        return complain(r, ERR_CORRUPT, "the log is missing", LEFT_ALONE);
    }
    if (r->identity_found) {
        return 0;
    }
    if (r->log.last.index != 0 || r->log.hard_state.term != 0) {
        return complain(r, ERR_CORRUPT, "there is a log but no file `identity`", LEFT_ALONE);
    }
    memset(identity, 0, sizeof(*identity));
    identity->cluster_id = options->cluster_id;
    identity->group_id = options->group_id;
    identity->replica_id = options->replica_id;
    do {
        identity->incarnation = rng_next(&replica->rng);
    } while (identity->incarnation == 0);
    int error = identity_store(replica->env.vfs, replica->dir, identity);
    if (error != 0) {
        return complain(r, error, "cannot write the file `identity`", err_text(error));
    }
    log_event(LOG_INFO, "replica.new",
              "group=%" PRIu64 " replica=%" PRIu64 " members=%u incarnation=%016" PRIx64,
              options->group_id, options->replica_id, r->bootstrap.count, identity->incarnation);
    return 0;
}

/* The log must have been reset to the snapshot before anything else happens to either. */
static int reset_log(struct recovery *r)
{
    struct replica *replica = r->replica;
    const struct raft_snapshot *snapshot = &r->ready.snapshot;
    if (r->log.base.index >= snapshot->position.index) {
        return 0;
    }
    int error = 0;
    if (r->ready.log_time_ms != replica->identity.log_time_ms) {
        replica->identity.log_time_ms = r->ready.log_time_ms;
        error = identity_store(replica->env.vfs, replica->dir, &replica->identity);
    }
    if (error == 0) {
        error = wal_reset(replica->persist.wal, snapshot->position, &snapshot->membership);
    }
    if (error != 0) {
        return complain(r, error, "cannot begin the log after the staged snapshot",
                        err_text(error));
    }
    close_log(r);
    wal_close(replica->persist.wal);
    replica->persist.wal = NULL;
    return open_log(r);
}

static int settle_snapshot(struct recovery *r)
{
    struct replica *replica = r->replica;
    const struct state_machine *sm = &replica->sm;
    int error = snapshot_store_open(replica->env.vfs, replica->snapshot_dir, &r->ready, r->why,
                                    r->why_size);
    if (error == ERR_NOT_FOUND) {
        return 0;
    }
    if (error != 0) {
        return error;
    }
    error = reset_log(r);
    if (error != 0) {
        return error;
    }
    uint64_t index = r->ready.snapshot.position.index;
    if (index > sm->ops->applied(sm->sm).index && !MUTANT(staged_snapshot_dropped)) {
        log_event(LOG_INFO, "snapshot.restore",
                  "group=%" PRIu64 " replica=%" PRIu64 " index=%" PRIu64, replica->options.group_id,
                  replica->options.replica_id, index);
        error = snapshot_store_restore(sm, r->ready.path);
        if (error != 0) {
            return complain(r, error, "cannot restore the staged snapshot", err_text(error));
        }
    }
    error = snapshot_store_remove_ready(replica->env.vfs, replica->snapshot_dir, r->ready.path);
    return error == 0 ? 0
                      : complain(r, error, "cannot remove the restored snapshot", err_text(error));
}

static uint64_t term_at(const struct wal_recovery *log, uint64_t index)
{
    uint64_t term = index == log->base.index ? log->base.term : 0;
    for (size_t i = 0; i < log->term_run_count && log->term_runs[i].index <= index; i++) {
        term = log->term_runs[i].term;
    }
    return term;
}

static int compare_applied(struct recovery *r)
{
    struct raft_position applied = r->replica->sm.ops->applied(r->replica->sm.sm);
    char what[160];
    if (r->log.base.index > applied.index) {
        snprintf(what, sizeof(what),
                 "the log begins after entry %" PRIu64 " but the state machine ends at entry "
                 "%" PRIu64,
                 r->log.base.index, applied.index);
        return complain(r, ERR_CORRUPT, what, LEFT_ALONE);
    }
    if (applied.index > r->log.last.index && !MUTANT(store_ahead_of_log_accepted)) {
        snprintf(what, sizeof(what),
                 "the state machine holds entry %" PRIu64 " but the log ends with entry %" PRIu64,
                 applied.index, r->log.last.index);
        return complain(r, ERR_CORRUPT, what, LEFT_ALONE);
    }
    if (term_at(&r->log, applied.index) != applied.term && !MUTANT(store_of_another_log_accepted)) {
        snprintf(what, sizeof(what),
                 "entry %" PRIu64 " has term %" PRIu64 " in the log but term %" PRIu64 " in the "
                 "state machine",
                 applied.index, term_at(&r->log, applied.index), applied.term);
        return complain(r, ERR_CORRUPT, what, LEFT_ALONE);
    }
    return 0;
}

static int recover_loss(struct recovery *r)
{
    int error = replica__loss_recover(r->replica);
    return error == 0 ? 0
                      : complain(r, error, "cannot read the file `lost-entries`, `led-term` or `only-voter`", err_text(error));
}

static int sweep_attachments(struct recovery *r)
{
    const struct attached_log log = replica__log(r->replica);
    int error = attached_log_sweep(&log);
    return error == 0 ? 0
                      : complain(r, error, "cannot remove the files of discarded entries",
                                 err_text(error));
}

/* ---- log time -------------------------------------------------------------------------------- */

/* Time of the newest command among `entries`; false when there is none. */
static bool newest_time(const struct raft_entry *entries, size_t count, uint64_t *time_ms)
{
    for (size_t i = count; i > 0; i--) {
        struct log_entry_reader reader;
        if (entries[i - 1].kind == RAFT_ENTRY_COMMAND &&
            log_entry_open(attached_log_head(&entries[i - 1]), &reader) == 0) {
            *time_ms = reader.time_ms;
            return true;
        }
    }
    return false;
}

static int recover_log_time(struct recovery *r)
{
    struct replica *replica = r->replica;
    uint64_t time_ms = 0;
    bool found = newest_time(r->log.tail, r->log.tail_count, &time_ms);
    uint64_t tail_from = r->log.last.index + 1 - r->log.tail_count;
    /* Hardly ever: a log whose newest entries are all Raft's own. */
    bool in_tail = found;
    for (uint64_t next = r->log.base.index + 1; !in_tail && next < tail_from;) {
        struct raft_entry *entries;
        size_t count;
        int error = wal_read(replica->persist.wal, next, tail_from - 1, REPLICA_APPLY_BYTES_MAX,
                             &entries, &count);
        if (error != 0) {
            return complain(r, error, "cannot read the log", LEFT_ALONE);
        }
        found = newest_time(entries, count, &time_ms) || found;
        wal_entries_free(entries, count);
        next += count;
    }
    /* What the identity has was our own reckoning, and may be far ahead of entries that came later. */
    if (MUTANT(log_time_leaps_at_restart) && found && time_ms < replica->identity.log_time_ms) {
        found = false;
    }
    replica__log_time_follow(replica, found ? time_ms : replica->identity.log_time_ms);
    return 0;
}

/* ---- core ------------------------------------------------------------------------------------ */

static struct raft_core_options core_options(struct replica *replica)
{
    const struct replica_options *options = &replica->options;
    struct raft_core_options core =
        raft_core_options_default(options->replica_id, rng_next(&replica->rng));
    core.incarnation = replica->identity.incarnation;
    core.foundation = replica->identity.foundation;
    core.election_ticks = options->election_ticks;
    core.heartbeat_ticks = options->heartbeat_ticks;
    core.cache_bytes_max = options->cache_bytes_max;
    core.chunk_bytes_max = options->chunk_bytes_max;
    core.append_bytes_max =
        options->append_bytes_max != 0 ? options->append_bytes_max : core.append_bytes_max;
    core.sole_voter_wait_ticks = options->sole_voter_wait_ticks;
    core.lease_reads = options->lease_reads;
    core.late_ticks_max = REPLICA_LATE_TICKS(options->election_ticks);
    /* Larger batches would blur the different points at which replicas flush. */
    core.standby_bytes_max = min_of(core.append_bytes_max / 4, options->flush_log_bytes / 32);
    return core;
}

static int start_core(struct recovery *r)
{
    struct replica *replica = r->replica;
    struct raft_core_options options = core_options(replica);
    if (!MUTANT(entry_recovered_without_attachment)) {
        attached_log_cut_tail(&r->log);
    }
    struct raft_core_state *state = &(struct raft_core_state){
        .hard_state = r->log.hard_state,
        .snapshot = {.position = r->log.base, .membership = r->log.membership},
        .log_start = r->log.base,
        .log_last = r->log.last,
        .term_runs = r->log.term_runs,
        .term_run_count = r->log.term_run_count,
        .memberships = r->log.memberships,
        .membership_count = r->log.membership_count,
        .applied = replica->sm.ops->applied(replica->sm.sm).index,
        .tail = r->log.tail,
        .tail_count = r->log.tail_count,
        .checksums = r->log.checksums,
        .checksum_count = r->log.checksum_count,
    };
    if (state->hard_state.commit < state->applied) {
        state->hard_state.commit = state->applied; /* what was applied was committed */
    }
    char core_why[256] = "";
    int error = raft_core_create(&options, state, &replica->core, core_why, sizeof(core_why));
    if (error != 0) {
        return complain(r, error, core_why, LEFT_ALONE);
    }
    if (replica->loss.is_split) {
        raft_core_retire(replica->core);
    }
    replica->handed = state->applied;
    replica->commit = state->applied;
    replica->restore_index = state->applied;
    replica->apply.applied = state->applied;
    raft_core_status(replica->core, &replica->status);
    return 0;
}

static void start_workers(struct recovery *r)
{
    struct replica *replica = r->replica;
    replica->spare_segments = r->wal_options.prewrite ? r->wal_options.spare_segments : 0;
    replica->persist.stored = replica->identity;
    replica->data_aside = damage_is_aside(replica->env.vfs, replica->dir);
    snapshot_staging_init(&replica->persist.staging, replica->env.vfs, &replica->sm,
                          replica->snapshot_dir);
    replica->sender = (struct outbox_sender){
        .cluster_id = replica->options.cluster_id,
        .group_id = replica->options.group_id,
        .replica_id = replica->options.replica_id,
        .incarnation = replica->identity.incarnation,
        .keeps_level = replica->options.keeps_level,
    };
    replica->sender_stale = true;
    replica__compaction_init(replica);
}

int replica__recover(struct replica *replica, const struct replica_options *options, char *why,
                     size_t why_size)
{
    struct recovery recovery = {.replica = replica, .why = why, .why_size = why_size};
    struct recovery *r = &recovery;
    r->wal_options = wal_options_default();
    r->wal_options.segment_bytes = options->segment_bytes;
    r->wal_options.prewrite = options->prewrite_segments;
    r->wal_options.shares_syncs = options->shared_log != NULL;
    r->wal_options.entry_checksum = attached_log_checksum;
    uint64_t free_at_once = options->flush_log_bytes / options->segment_bytes + 1;
    r->wal_options.recycled_max = free_at_once > REPLICA_LOG_RECYCLED_MAX ? REPLICA_LOG_RECYCLED_MAX
                                  : free_at_once < r->wal_options.spare_segments
                                      ? r->wal_options.spare_segments
                                      : (uint32_t)free_at_once;
    do {
        r->wal_options.seed = rng_next(&replica->rng);
    } while (r->wal_options.seed == 0);
    /* An entry holds one command of the largest size, or many within entry_bytes_max. */
    r->wal_options.entry_bytes_max =
        NODE_COMMAND_BYTES_MAX + LOG_ENTRY_HEADER_BYTES_MAX + LOG_ENTRY_COMMAND_OVERHEAD_BYTES_MAX;

    int error = make_members(r, options);
    error = error != 0 ? error : make_dirs(r);
    error = error != 0 ? error : load_identity(r, options);
    error = error != 0 ? error : open_log(r);
    error = error != 0 ? error : settle_identity(r, options);
    error = error != 0 ? error : settle_foundation(r);
    error = error != 0 ? error : settle_snapshot(r);
    error = error != 0 ? error : compare_applied(r);
    error = error != 0 ? error : recover_log_time(r);
    error = error != 0 ? error : recover_loss(r);
    error = error != 0 ? error : sweep_attachments(r);
    error = error != 0 ? error : start_core(r);
    if (error == 0) {
        start_workers(r);
        log_event(LOG_INFO, "replica.recovered",
                  "group=%" PRIu64 " replica=%" PRIu64 " term=%" PRIu64 " log_first=%" PRIu64
                  " log_last=%" PRIu64 " applied=%" PRIu64 " torn_bytes_cut=%" PRIu64,
                  options->group_id, options->replica_id, r->log.hard_state.term,
                  r->log.base.index + 1, r->log.last.index, replica->handed, r->log.torn_bytes_cut);
    }
    close_log(r);
    return error;
}
