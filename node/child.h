/* The command line, environment and settings file of a replica or a gateway. Main thread. */
#ifndef AGENT_CHILD_H
#define AGENT_CHILD_H

#include "node/memory/shares.h"
#include "node/supervisor.h"

#include <sys/types.h>

enum child_kind {
    CHILD_SERVER,
    CHILD_CONTROLLER,
    CHILD_FIRST_GATEWAY, /* plus an enum node_gateway_id */
    CHILD_KIND_COUNT = CHILD_FIRST_GATEWAY + NODE_GATEWAY_COUNT
};

/* No replica has the ID 0, so such a name stands for the gateway whose ID is its `group_id`. */
static inline bool child_is_gateway(struct replica_name name)
{
    return name.id == 0;
}

static inline enum child_kind child_kind_of(struct replica_name name)
{
    if (child_is_gateway(name)) {
        return (enum child_kind)(CHILD_FIRST_GATEWAY + name.group_id);
    }
    return name.group_id == 0 ? CHILD_CONTROLLER : CHILD_SERVER;
}

/* What the processes of a node have in common. */
struct child_common {
    struct supervisor_options options;
    char programs[CHILD_KIND_COUNT][VFS_PATH_BYTES_MAX];
    struct buf extra_settings[CHILD_KIND_COUNT]; /* from --server-config and the like */
    char *cluster;
    uint64_t snapshot_bytes_per_s;
    struct memory_shares memory;
    uint32_t data_replica_count;
};

/* Finds the programs beside this one. False: the message is printed. */
bool child_find_programs(struct child_common *common) MUST_USE;
/* Reads the operator's files, and has the programs validate them. False: the message is printed, and
 * the former settings stay. */
bool child_read_settings(struct child_common *common) MUST_USE;
void child_common_deinit(struct child_common *common);

/* The default shares, as changed by the operator's settings files. */
struct memory_shares child_memory_shares(const struct child_common *common);
/* The --disk-reserve of the data replicas. */
uint64_t child_disk_reserve(const struct child_common *common);

/* DIR/replicas/GROUP-ID, followed by `suffix`. */
void child_path(const struct child_common *common, struct replica_name name, const char *suffix,
                char out[VFS_PATH_BYTES_MAX]);
/* All children of one kind read the same settings file. `dir` is the node's. Any thread. */
void child_settings_path(const char *dir, enum child_kind kind, char out[VFS_PATH_BYTES_MAX]);
int child_write_settings(const struct child_common *common, enum child_kind kind) MUST_USE;
/* gives a list that ends with NULL. */
char **child_command_line(const struct child_common *common, const struct replica_spec *spec);
void child_command_line_free(char **words);
/* Starts it in a process of its own. Returns the process ID, or -1 with errno. */
pid_t child_start(const struct child_common *common, const struct replica_spec *spec);
/* The same for the replica host, with `socket` as its standard input. */
pid_t child_start_host(const struct child_common *common, uint32_t trunk_offset, int socket);
/* The same for the runner of scheduled backups, with `socket` as its standard error. */
pid_t child_start_backups(const struct supervisor_options *options, const char *cluster,
                          int socket);
/* The exit status, or 128 plus the signal. */
int child_exit_code(int wait_status);

#endif
