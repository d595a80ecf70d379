/* Reads the old controller's directory and writes the new one. See rebuild.h. */
#include "shardctrler/rebuild/rebuild.h"

#include "base/rng.h"
#include "proto/node_level.h"
#include "raft/replica/storage/identity.h"
#include "raft/replica/storage/log_entry.h"
#include "raft/wal/wal.h"
#include "server/auth/rules_file.h"
#include "shardctrler/config_state.h"

#include <stdio.h>

enum { READ_BYTES_MAX = 1024 * 1024 };

static int open_log(struct rebuild *rebuild, const char *dir, struct wal **wal,
                    struct wal_recovery *log)
{
    char path[VFS_PATH_BYTES_MAX];
    struct wal_options options = wal_options_default();
    options.seed = rng_seed_from_system() | 1;
    int error = vfs_path(path, dir, "wal");
    error = error != 0 ? error : vfs_make_dirs(vfs_system(), path);
    return error != 0 ? error
                      : wal_open(vfs_system(), path, &options, NULL, 0, wal, log, rebuild->why,
                                 sizeof(rebuild->why));
}

static int apply_entry(struct config_state *state, const struct raft_entry *entry,
                       uint64_t *time_ms)
{
    struct log_entry_reader reader = {0};
    state->applied = entry->position;
    int error = entry->kind == RAFT_ENTRY_COMMAND ? log_entry_open(entry->data, &reader) : 0;
    for (uint32_t i = 0; i < reader.count && error == 0; i++) {
        struct sm_command command = {.position = entry->position, .time_ms = reader.time_ms};
        *time_ms = reader.time_ms;
        error = log_entry_next(&reader, &command.payload);
        if (error == 0) {
            (void)config_state_apply(state, &command);
        }
    }
    return error;
}

/* Applies the whole log, because the lost majority may have committed any entry. */
static int read_survivor(struct rebuild *rebuild, struct config_state *state, uint64_t *time_ms)
{
    char path[VFS_PATH_BYTES_MAX];
    struct buf bytes = {0};
    struct identity identity = {0};
    struct wal *wal = NULL;
    struct wal_recovery log;
    int error = vfs_path(path, rebuild->from, CONFIG_STATE_DIR "/" CONFIG_STATE_FILE);
    error = error != 0 ? error : vfs_read_all(vfs_system(), path, CONFIG_STATE_BYTES_MAX, &bytes);
    error = error != 0 ? error : config_state_decode(buf_view(&bytes), state);
    buf_deinit(&bytes);
    if (error == 0 || error == ERR_NOT_FOUND) { /* the state was never flushed */
        error = identity_load(vfs_system(), rebuild->from, &identity, rebuild->why,
                              sizeof(rebuild->why));
    }
    error = error != 0 ? error : open_log(rebuild, rebuild->from, &wal, &log);
    if (error != 0) {
        return error;
    }
    *time_ms = identity.log_time_ms;
    error = state->applied.index < log.base.index ? ERR_CORRUPT : 0;
    while (error == 0 && state->applied.index < log.last.index) {
        struct raft_entry *entries = NULL;
        size_t count = 0;
        error = wal_read(wal, state->applied.index + 1, log.last.index, READ_BYTES_MAX, &entries,
                         &count);
        if (error != 0) {
            break;
        }
        for (size_t i = 0; i < count && error == 0; i++) {
            error = apply_entry(state, &entries[i], time_ms);
        }
        wal_entries_free(entries, count);
    }
    wal_recovery_free(&log);
    wal_close(wal);
    return error;
}

/* The log is that of a replica which has just installed `state` as a snapshot. */
static int write_log(struct rebuild *rebuild, const struct config_state *state,
                     const struct identity *identity, const struct topology_node *node)
{
    struct raft_membership members = {.position = state->applied,
                                      .foundation = rebuild->instance_id,
                                      .former = rebuild->former_instance_id,
                                      .level = NODE_LEVEL_NEWEST,
                                      .count = 1,
                                      .members = {{.id = identity->replica_id,
                                                   .role = RAFT_VOTER,
                                                   .incarnation = identity->incarnation}}};
    const struct raft_hard_state hard_state = {.term = state->applied.term};
    struct wal *wal = NULL;
    struct wal_recovery log;
    topology_address(node->address, rebuild->controller.port_offset, members.members[0].address);
    int error = open_log(rebuild, rebuild->to, &wal, &log);
    if (error != 0) {
        return error;
    }
    wal_recovery_free(&log);
    error = wal_write(wal, &(struct wal_append){.hard_state = &hard_state});
    error = error != 0 ? error : wal_sync(wal);
    error = error != 0 ? error : wal_reset(wal, state->applied, &members);
    wal_close(wal);
    return error;
}

static int write_directory(struct rebuild *rebuild, const struct config_state *state,
                           const struct topology_node *node, uint64_t time_ms)
{
    const struct vfs *vfs = vfs_system();
    const struct identity identity = {.cluster_id = rebuild->cluster_id,
                                      .replica_id = rebuild->controller.id,
                                      .incarnation = rng_seed_from_system() | 1,
                                      .log_time_ms = time_ms,
                                      .foundation = rebuild->instance_id};
    char path[VFS_PATH_BYTES_MAX];
    struct buf bytes = {0};
    config_state_encode(state, &bytes);
    int error = vfs_path(path, rebuild->to, CONFIG_STATE_DIR);
    error = error != 0 ? error : vfs_make_dirs(vfs, path);
    error = error != 0 ? error : vfs_write_atomic(vfs, path, CONFIG_STATE_FILE, buf_view(&bytes));
    error = error != 0 ? error : write_log(rebuild, state, &identity, node);
    error = error != 0 ? error : rules_file_save(vfs, rebuild->to, &state->roles);
    buf_deinit(&bytes);
    return error != 0 ? error : identity_store(vfs, rebuild->to, &identity);
}

static int take_newer_rules(const struct roles *rules, struct config_state *state)
{
    struct buf bytes = {0};
    roles_encode(rules, &bytes);
    int error =
        rules->version > state->roles.version ? roles_decode(buf_view(&bytes), &state->roles) : 0;
    buf_deinit(&bytes);
    return error;
}

int rebuild_controller(struct rebuild *rebuild)
{
    struct config_state state;
    struct topology topology = {0};
    uint64_t time_ms = 0;
    config_state_init(&state);
    int error = rebuild->from != NULL ? read_survivor(rebuild, &state, &time_ms) : 0;
    error = error != 0 ? error : take_newer_rules(rebuild->rules, &state);
    error = error != 0 ? error : rebuild__configs(rebuild, &state.history);
    error = error != 0 ? error : topology_decode(buf_view(&state.topology), &topology);
    error =
        error != 0 ? error : rebuild__topology(rebuild, history_latest(state.history), &topology);
    if (error == 0) {
        state.level = CONFIG_LEVEL;
        range_state_forget(state.ranges);
        if (rebuild->has_new_ca) { /* they are as outdated as the survivor's CA */
            record_table_clear(&state.certificates);
        }
        state.balances |= state.topology_version == 0; /* as in a new cluster */
        state.applied.index++;
        state.applied.term++;
        state.topology_version++;
        buf_clear(&state.topology);
        topology_encode(&topology, &state.topology);
        error = write_directory(
            rebuild, &state, topology_find_node(&topology, rebuild->controller.node_id), time_ms);
    }
    topology_deinit(&topology);
    config_state_deinit(&state);
    return error;
}
