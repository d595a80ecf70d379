/* DATA/superseded/GROUP-ID-PORT-TIME: replicas that a recovery has replaced. They may have writes
 * that it has discarded, and are the last copies if the recovered replica is lost too. */
#include "node/recovery/recovery_internal.h"

#include "base/log.h"

#include <inttypes.h>
#include <sys/stat.h>

void recovery__aside_dir(const struct agent *agent, const char *entry, char out[VFS_PATH_BYTES_MAX])
{
    (void)snprintf(out, VFS_PATH_BYTES_MAX, "%.3900s/superseded/%.100s", agent->dir, entry);
}

/* ERR_NOT_FOUND: the replica has no directory. */
static int move_aside(struct agent *agent, const struct replica_status *replica,
                      char to[VFS_PATH_BYTES_MAX])
{
    const struct vfs *vfs = vfs_system();
    char from[VFS_PATH_BYTES_MAX];
    char entry[100];
    (void)supervisor_interrupt(agent->supervisor, replica->name);
    recovery__aside_dir(agent, "", to);
    int error = vfs_make_dirs(vfs, to);
    /* A controller's directory holds the CA's key. */
    error = error == 0 && chmod(to, S_IRWXU) != 0 ? ERR_IO : error;
    (void)snprintf(entry, sizeof(entry), "%" PRIu64 "-%" PRIu64 "-%u-%" PRIu64,
                   replica->name.group_id, replica->name.id, replica->port_offset,
                   (uint64_t)(clock_wall_ns(clock_system()) / NS_PER_MS));
    recovery__aside_dir(agent, entry, to);
    recovery__replica_dir(agent, replica->name, from);
    return error != 0 ? error : vfs->rename(vfs->context, from, to);
}

void recovery__set_aside(struct agent *agent, const struct replica_status *replica)
{
    char to[VFS_PATH_BYTES_MAX];
    int error = move_aside(agent, replica, to);
    if (error != 0) {
        agent__fail(agent, SERVER_EXIT_DISK,
                    "group %" PRIu64 " was recovered without this node's replica, which must not "
                    "run, but cannot be moved to %s: %s",
                    replica->name.group_id, to, err_text(error));
        return;
    }
    supervisor_delete(agent->supervisor, replica->name);
    log_event(LOG_WARN, "node.replica_superseded",
              "group=%" PRIu64 " replica=%" PRIu64 " moved_to=%s text=\"'shardkv node recover' has "
              "replaced this group; delete the directory when you no longer need it\"",
              replica->name.group_id, replica->name.id, to);
}

bool recovery__parse_aside(const char *entry, struct replica_spec *out)
{
    uint64_t numbers[4];
    for (size_t i = 0; i < 4; i++) {
        char *end = NULL;
        numbers[i] = strtoull(entry, &end, 10);
        if (end == entry || *end != (i < 3 ? '-' : '\0')) {
            return false;
        }
        entry = end + 1;
    }
    *out = (struct replica_spec){.name = {numbers[0], numbers[1]},
                                 .port_offset = (uint32_t)numbers[2]};
    return numbers[2] >= TOPOLOGY_PORT_FIRST && numbers[2] < TOPOLOGY_PORT_END;
}

static void add_entry(void *entries, const char *entry)
{
    struct replica_spec spec;
    if (recovery__parse_aside(entry, &spec)) {
        (void)json_array_append_new(entries, json_pack("{s:I, s:I, s:i, s:s}", "group",
                                                       (json_int_t)spec.name.group_id, "id",
                                                       (json_int_t)spec.name.id, "port",
                                                       (int)spec.port_offset, "aside", entry));
    }
}

json_t *recovery__list_aside(const struct agent *agent)
{
    char dir[VFS_PATH_BYTES_MAX];
    json_t *entries = json_array();
    recovery__aside_dir(agent, "", dir);
    (void)vfs_system()->list(vfs_system()->context, dir, add_entry, entries);
    return entries;
}

int recovery__take_back(struct agent *agent, struct step *step, char dir[VFS_PATH_BYTES_MAX])
{
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, replicas);
    struct replica_spec spec;
    if (!recovery__parse_aside(json_text(step->request, "aside"), &spec)) {
        return ERR_INVALID;
    }
    int error = 0;
    for (size_t i = 0; i < count && error == 0; i++) {
        const struct replica_name name = replicas[i].name;
        if (name.group_id == spec.name.group_id && name.id == spec.name.id) {
            char to[VFS_PATH_BYTES_MAX];
            error = move_aside(agent, &replicas[i], to);
            error = error == ERR_NOT_FOUND ? 0 : error;
        } else if (replicas[i].port_offset == spec.port_offset) {
            (void)snprintf(step->why, sizeof(step->why),
                           "another replica now has the port of %.100s; move that directory away, "
                           "and use another copy or a backup",
                           dir);
            error = ERR_EXISTS;
        }
    }
    error = error != 0 ? error : recovery__install(agent, &spec, dir);
    recovery__replica_dir(agent, spec.name, dir);
    return error;
}
