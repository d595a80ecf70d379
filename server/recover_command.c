/* See recover_command.h. The membership that makes the survivor the only voter is an entry at the end of its log,
 * as if a leader of a later term had written it: a crash leaves it there or not, and the next start needs nothing
 * special. The file `identity` follows it. */
#include "server/recover_command.h"

#include "base/flags/flags.h"
#include "base/flags/secrets.h"
#include "base/rng.h"
#include "proto/instance_id.h"
#include "raft/replica/replica.h"
#include "raft/replica/storage/attachment.h"
#include "raft/replica/storage/damage.h"
#include "raft/replica/storage/identity.h"
#include "raft/replica/storage/log_entry.h"
#include "raft/replica/storage/loss_marker.h"
#include "raft/runtime/node.h"
#include "raft/wal/wal.h"
#include "server/auth/rules_file.h"
#include "server/auth/vouchers.h"
#include "server/server_main.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

enum { WHY_BYTES = 512, ENTRY_READ_BYTES_MAX = 1024 * 1024 };

struct survivor {
    struct identity identity;
    struct wal *wal;
    struct wal_recovery log;
};

static void survivor_close(struct survivor *survivor)
{
    if (survivor->wal != NULL) {
        wal_recovery_free(&survivor->log);
        wal_close(survivor->wal);
    }
}

static int survivor_open(const struct vfs *vfs, const char *dir, uint64_t seed,
                         struct survivor *out, char *why, size_t why_size)
{
    char wal_dir[VFS_PATH_BYTES_MAX];
    struct wal_options options = wal_options_default();
    options.seed = seed;
    options.recycled_max = REPLICA_LOG_RECYCLED_MAX; /* what is there stays as it is */
    *out = (struct survivor){0};
    int error = vfs_path(wal_dir, dir, "wal");
    error = error != 0 ? error : identity_load(vfs, dir, &out->identity, why, why_size);
    if (error == ERR_NOT_FOUND) {
        snprintf(why, why_size, "this is not a replica's data directory");
    }
    if (error != 0) {
        return error;
    }
    error = wal_open(vfs, wal_dir, &options, NULL, 0, &out->wal, &out->log, why, why_size);
    if (error == 0 && out->log.last.index == 0) {
        snprintf(why, why_size, "this replica has no data: use another replica's disk");
        survivor_close(out);
        error = ERR_NOT_FOUND;
    }
    return error;
}

static const struct raft_membership *newest_members(const struct survivor *survivor)
{
    const struct wal_recovery *log = &survivor->log;
    return log->membership_count > 0 ? &log->memberships[log->membership_count - 1]
                                     : &log->membership;
}

int recover_survey(const struct vfs *vfs, const char *dir, struct recover_survey *out, char *why,
                   size_t why_size)
{
    struct survivor survivor;
    int error = survivor_open(vfs, dir, rng_seed_from_system(), &survivor, why, why_size);
    if (error != 0) {
        return error;
    }
    struct raft_position lost = {0};
    bool is_reverted = loss_marker_load(vfs, dir, LOSS_MARKER_LOST, &survivor.identity, &lost) == 0;
    *out = (struct recover_survey){
        .is_reverted = is_reverted,
        .is_split = is_reverted && lost.index == UINT64_MAX,
        .incarnation = survivor.identity.incarnation,
        .cluster_id = survivor.identity.cluster_id,
        .group_id = survivor.identity.group_id,
        .replica_id = survivor.identity.replica_id,
        .foundation = survivor.identity.foundation,
        .last = survivor.log.last,
        .commit = survivor.log.hard_state.commit,
        .members = *newest_members(&survivor),
    };
    survivor_close(&survivor);
    return 0;
}

/* ERR_INVALID: it is no member itself. */
static int members_of_one(const struct survivor *survivor, uint64_t foundation,
                          struct raft_membership *out)
{
    *out = *newest_members(survivor);
    out->former = out->foundation != 0 ? out->foundation : foundation;
    out->foundation = foundation;
    out->level = NODE_LEVEL_NEWEST;
    bool found = false;
    for (uint32_t i = 0; i < out->count; i++) {
        struct raft_member *member = &out->members[i];
        bool self = member->id == survivor->identity.replica_id;
        found = found || self;
        member->role = self ? RAFT_VOTER : RAFT_LEARNER;
        member->returns = !self;
        member->incarnation = self ? survivor->identity.incarnation : 0;
    }
    return found ? 0 : ERR_INVALID;
}

/* The log time of the newest command, which the next command must not fall below. */
static int read_log_time(const struct survivor *survivor, uint64_t *time_ms)
{
    const struct wal_recovery *log = &survivor->log;
    bool found = false;
    *time_ms = survivor->identity.log_time_ms;
    for (uint64_t index = log->last.index; index > log->base.index && !found; index--) {
        struct raft_entry *entries;
        size_t count;
        struct log_entry_reader reader;
        int error = wal_read(survivor->wal, index, index, ENTRY_READ_BYTES_MAX, &entries, &count);
        if (error != 0) {
            return error;
        }
        found = entries[0].kind == RAFT_ENTRY_COMMAND &&
                log_entry_open(attached_log_head(&entries[0]), &reader) == 0;
        *time_ms = found ? reader.time_ms : *time_ms;
        wal_entries_free(entries, count);
    }
    return 0;
}

/* Both entries are one append, so a crash leaves both or neither. */
static int write_members(struct survivor *survivor, struct raft_membership *members,
                         struct bytes command)
{
    const struct wal_recovery *log = &survivor->log;
    uint64_t time_ms = 0;
    int error = command.size > 0 ? read_log_time(survivor, &time_ms) : 0;
    if (error != 0) {
        return error;
    }
    struct raft_hard_state state = log->hard_state;
    state.term = (state.term > log->last.term ? state.term : log->last.term) + 1;
    state.voted_for = survivor->identity.replica_id;
    members->position = (struct raft_position){log->last.index + 1, state.term};
    struct buf payload = {0};
    raft_membership_encode(members, &payload);
    struct buf commands = {0};
    if (command.size > 0) {
        log_entry_put_header(&commands, time_ms, 1);
        log_entry_put_command(&commands, command);
    }
    struct raft_entry entries[] = {
        {.position = members->position, .kind = RAFT_ENTRY_MEMBERSHIP, .data = buf_view(&payload)},
        {.position = {members->position.index + 1, state.term},
         .kind = RAFT_ENTRY_COMMAND,
         .data = buf_view(&commands)},
    };
    struct wal_append append = {
        .entries = entries, .entry_count = command.size > 0 ? 2 : 1, .hard_state = &state};
    error = wal_write(survivor->wal, &append);
    error = error != 0 ? error : wal_sync(survivor->wal);
    buf_deinit(&commands);
    buf_deinit(&payload);
    return error;
}

uint64_t recover_next_instance(uint64_t former, uint64_t seed)
{
    struct rng rng;
    rng_init(&rng, seed);
    uint64_t kept = former != 0 ? INSTANCE_ID_LINEAGE_MASK : 0;
    uint64_t next = 0;
    while (next == 0 || next == former) {
        next = (rng_next(&rng) & ~kept) | (former & kept);
    }
    return next;
}

int recover_force(const struct vfs *vfs, const char *dir, uint64_t seed, struct bytes command,
                  char *why, size_t why_size)
{
    struct survivor survivor;
    int error = survivor_open(vfs, dir, seed, &survivor, why, why_size);
    if (error != 0) {
        return error;
    }
    uint64_t foundation = recover_next_instance(survivor.identity.foundation, seed);
    struct raft_membership members;
    error = members_of_one(&survivor, foundation, &members);
    if (error != 0) {
        snprintf(why, why_size,
                 "this replica was removed from its group: use another replica's disk");
        goto out;
    }
    error = write_members(&survivor, &members, command);
    if (error == 0) {
        survivor.identity.foundation = foundation;
        survivor.identity.is_recovered = command.size > 0;
        survivor.identity.peer_count = 0;
        error = identity_store(vfs, dir, &survivor.identity);
    }
    if (error != 0) {
        snprintf(why, why_size, "cannot write: %s", err_text(error));
    }
out:
    survivor_close(&survivor);
    return error;
}

/* ---- the command line ------------------------------------------------------------------------ */

static const char word[] = "recover";

struct settings {
    const char *data;
    const char *confirm;
    bool dry_run;
    recover_encode_fn encode;
};

/* The segment that was written to last. */
struct newest_segment {
    char dir[VFS_PATH_BYTES_MAX];
    char path[VFS_PATH_BYTES_MAX]; /* "": there is none */
    struct timespec written;
};

static void keep_newest(void *context, const char *name)
{
    struct newest_segment *newest = context;
    char path[VFS_PATH_BYTES_MAX];
    struct stat file;
    size_t length = strlen(name);
    if (length > 4 && strcmp(name + length - 4, ".wal") == 0 &&
        vfs_path(path, newest->dir, name) == 0 && stat(path, &file) == 0 &&
        file.st_mtim.tv_sec > newest->written.tv_sec) {
        newest->written = file.st_mtim;
        memcpy(newest->path, path, sizeof(path));
    }
}

/* Before the log is opened, which writes a mark into it. */
static void find_newest(const char *dir, struct newest_segment *out)
{
    *out = (struct newest_segment){0};
    if (vfs_path(out->dir, dir, "wal") == 0) {
        (void)vfs_system()->list(vfs_system()->context, out->dir, keep_newest, out);
    }
}

/* Whoever looks twice, or at several disks, is told the same. */
static void restore_time(const struct newest_segment *newest)
{
    const struct timespec times[2] = {{.tv_nsec = UTIME_OMIT}, newest->written};
    if (newest->path[0] != '\0') {
        (void)utimensat(AT_FDCWD, newest->path, times, 0);
    }
}

static void time_text(const struct newest_segment *newest, char out[64])
{
    struct tm utc;
    if (newest->path[0] == '\0' || gmtime_r(&newest->written.tv_sec, &utc) == NULL) {
        snprintf(out, 64, "an unknown time");
        return;
    }
    strftime(out, 64, "%Y-%m-%d %H:%M:%S UTC", &utc);
}

static void tell(const char *dir, const struct recover_survey *survey, const char *written)
{
    char group[32];
    char damage[DAMAGE_REASON_BYTES_MAX];
    snprintf(group, sizeof(group), survey->group_id == 0 ? "the controllers" : "group %" PRIu64,
             survey->group_id);
    printf("%s: replica %" PRIu64 " of %s, data up to entry %" PRIu64 " of term %" PRIu64 "\n"
           "  log file last modified at %s; a replica that lagged lacks earlier writes too\n",
           dir, survey->replica_id, group, survey->last.index, survey->last.term, written);
    if (damage_read(vfs_system(), dir, damage) == 0) {
        printf("  corrupt: %s. Unreadable data will be lost; look for an intact disk first\n",
               damage);
    }
    for (uint32_t i = 0; i < survey->members.count; i++) {
        const struct raft_member *member = &survey->members.members[i];
        printf("  replica %" PRIu64 " at %s%s\n", member->id, member->address,
               member->id == survey->replica_id ? " (this one)" : "");
    }
    printf("\nRecovery creates a new group from this disk alone. Writes acknowledged after its "
           "last entry are\n"
           "lost, and the other replicas' data can never rejoin the group. Continue only if a "
           "majority of the\n"
           "replicas is permanently lost. If several survive, use the one with the highest term, "
           "then the\n"
           "highest entry.\n");
}

bool recover_confirm(const char *given, FILE *in)
{
    char line[64] = "";
    if (given != NULL) {
        return strcmp(given, word) == 0;
    }
    printf("\nType %s to continue: ", word);
    fflush(stdout);
    if (fgets(line, sizeof(line), in) == NULL) {
        printf("\n");
        return false;
    }
    line[strcspn(line, "\r\n")] = '\0';
    return strcmp(line, word) == 0;
}

static int lock(const char *dir)
{
    char path[VFS_PATH_BYTES_MAX];
    bool there = false;
    const struct vfs *vfs = vfs_system();
    int error = vfs_path(path, dir, "identity");
    error = error != 0 ? error : vfs->exists(vfs->context, path, &there);
    if (error != 0 || !there) {
        return error != 0 ? error : ERR_NOT_FOUND; /* nothing is made where nothing is */
    }
    error = vfs_path(path, dir, "lock");
    return error != 0 ? error : vfs->lock(vfs->context, path);
}

int recover_replica(const char *dir, recover_encode_fn encode, char *why, size_t why_size)
{
    char note[VFS_PATH_BYTES_MAX];
    const struct vfs *vfs = vfs_system();
    int error = rules_file_mark_outdated(vfs, dir);
    error = error != 0 ? error : vouchers_remove_file(vfs, dir);
    if (error != 0) {
        snprintf(why, why_size, "cannot write: %s", err_text(error));
        return error;
    }
    struct buf command = {0};
    if (encode != NULL) {
        encode(&command);
    }
    error = recover_force(vfs, dir, rng_seed_from_system(), buf_view(&command), why, why_size);
    buf_deinit(&command);
    bool noted = false;
    if (error == 0 && vfs_path(note, dir, "damaged") == 0 &&
        vfs->exists(vfs->context, note, &noted) == 0 && noted) {
        (void)vfs->remove(vfs->context, note); /* the next start would put the data aside */
    }
    return error;
}

static int force(const char *dir, recover_encode_fn encode)
{
    char why[WHY_BYTES] = "";
    int error = recover_replica(dir, encode, why, sizeof(why));
    if (error != 0) {
        server_main_complain("--data=%s: %s", dir, why);
        return (int)server_exit_of_error(error);
    }
    printf("\nDone. Start this replica with its usual flags. Then, on each other machine, remove "
           "the replica's\n"
           "data directory and start it with its usual flags. It copies the data and becomes a "
           "voter again.\n"
           "Run `shardctl health` to check the result.\n");
    return SERVER_EXIT_OK;
}

static int run(const struct settings *settings, FILE *in)
{
    const char *dir = settings->data;
    char why[WHY_BYTES] = "";
    char written[64];
    struct recover_survey survey;
    int error = lock(dir);
    if (error != 0) {
        server_main_complain("--data=%s: %s", dir,
                             error == ERR_BUSY ? "a process is using this directory: stop it first"
                             : error == ERR_NOT_FOUND ? "this is not a replica's data directory"
                                                      : err_text(error));
        return (int)server_exit_of_error(error);
    }
    struct newest_segment newest;
    find_newest(dir, &newest);
    time_text(&newest, written);
    error = recover_survey(vfs_system(), dir, &survey, why, sizeof(why));
    restore_time(&newest);
    if (error != 0) {
        server_main_complain("--data=%s: %s", dir, why);
        return (int)server_exit_of_error(error);
    }
    tell(dir, &survey, written);
    if (settings->dry_run) {
        return SERVER_EXIT_OK;
    }
    if (!recover_confirm(settings->confirm, in)) {
        server_main_complain("not confirmed: nothing was changed");
        return SERVER_EXIT_FAILURE;
    }
    return force(dir, settings->encode);
}

int recover_main(const char *program, recover_encode_fn encode, int argc, char **argv, FILE *in)
{
    struct settings settings = {.encode = encode};
    const struct flag flags[] = {
        {"data", FLAG_STRING, &settings.data, 0, 0, true, "SHARDKV_DATA", "DIR",
         "data directory of the surviving replica, which must be stopped"},
        {"dry-run", FLAG_BOOL, &settings.dry_run, 0, 0, false, NULL, NULL,
         "show what the disk holds and what recovery would do, without changing anything"},
        {"confirm", FLAG_STRING, &settings.confirm, 0, 0, false, NULL, "WORD",
         "set to `recover` to skip the confirmation prompt"},
    };
    char name[64];
    snprintf(name, sizeof(name), "%s recover", program);
    char examples[256];
    snprintf(examples, sizeof(examples), "%s --data ./data --dry-run\n%s --data ./data", name,
             name);
    const struct flag_set set = {
        .program = name,
        .examples = examples,
        .summary = "Rebuild a group from one surviving disk after a permanent loss of quorum.",
        .usage = "",
        .details = "You do not need this command while a majority of the replicas survives. A "
                   "replica that starts\n"
                   "with an empty data directory copies the data from its group automatically.\n"
                   "In a cluster of nodes, use `shardkv node recover` instead.",
        .flags = flags,
        .count = sizeof(flags) / sizeof(flags[0]),
    };
    char message[WHY_BYTES];
    int positional_count = 0;
    char **positional = calloc((size_t)argc + 1, sizeof(*positional));
    int error = positional == NULL ? ERR_TOO_LARGE
                                   : flags_parse(&set, argc, argv, positional, &positional_count,
                                                 message, sizeof(message));
    int code = SERVER_EXIT_USAGE;
    if (error == ERR_EXISTS) {
        flags_help(&set, stdout);
        code = SERVER_EXIT_OK;
    } else if (error == 0 && positional_count > 0) {
        server_main_complain("\"%s\" is not a flag; %s takes only flags (see --help)",
                             secret_hide(positional[0]), name);
    } else if (error != 0) {
        server_main_complain("%s", message);
    } else {
        code = run(&settings, in);
    }
    free(positional);
    return code;
}
