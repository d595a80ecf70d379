/* What every server of the cluster says of itself, asked all at once. Thread: main; answers come on
 * rpc's. */
#ifndef CLIENT_CTL_VIEW_H
#define CLIENT_CTL_VIEW_H

#include "shardctl/ctl.h"

struct view_replica {
    uint64_t group_id; /* 0: a controller */
    uint64_t id;       /* as the config or the server says; 0: unknown */
    char address[ADDRESS_BYTES_MAX];
    int error; /* 0: `status` is there */
    char text[TEXT_BYTES_MAX];
    struct msg_status_response *status;
};

struct view {
    struct config *config;
    struct view_replica *replicas; /* controllers first, then groups by id */
    size_t count;
};

enum {
    VIEW_PLAIN = 0,
    VIEW_SIZES = 1,      /* with keys and bytes of shards, which servers have to count */
    VIEW_OPERATIONS = 2, /* with what clients ask of them */
    VIEW_RANGES = 4,     /* with range statistics */
    VIEW_MAP = 16,       /* with their shard maps */
};

/* Asks the controllers for the config, then everybody for their status; who does not answer within
 * `timeout_ns` has an error. CTL_DONE, or said already. Members that the config does not name
 * (added since) are found through the others. `what`: bits of the above. */
int view_take(struct ctl *ctl, uint64_t timeout_ns, unsigned what, struct view *out);
/* The same with a config that is known. takes it. */
void view_take_with(struct ctl *ctl, struct config *config, uint64_t timeout_ns, unsigned what,
                    struct view *out);
void view_deinit(struct view *view);
/* The instance ID that the config has for a group (0: the controllers); 0: not known. */
uint64_t view_instance(const struct view *view, uint64_t group_id);
/* The leader of a group (0: the controllers) as the replicas see it; NULL: none answered as one. */
const struct view_replica *view_leader(const struct view *view, uint64_t group_id);

/* The group of one server: it, and everybody that it and the others name as its members; when no
 * leader is among them also those whom the controllers name, if there are any to ask. The server
 * itself comes first. `config` may be NULL. */
void view_around(struct ctl *ctl, const char *address, uint64_t timeout_ns, struct view *out);
/* The controllers alone, when they give no config. */
void view_controllers(struct ctl *ctl, uint64_t timeout_ns, struct view *out);
/* A group that has left, and whose data is elsewhere: its servers may have been stopped. */
bool view_may_be_gone(const struct config *config, const struct config_group *group);
/* False if the group's leader does not list the replica. True if no leader answers. */
bool view_is_member(const struct view *view, const struct view_replica *replica);
/* The server is a `shardkv node`, not a replica. Only view_around and view_ask keep such a one. */
bool view_is_node(const struct view_replica *replica);
bool view_any_controller_answers(const struct view *view);

struct view_size {
    uint32_t server_count;
    uint32_t group_count;
};
/* Excludes removed members and groups that may be gone. The view must have a config. */
struct view_size view_size(const struct view *view);

/* One server; the same fields. `replica->address` is given. */
void view_ask(struct ctl *ctl, uint64_t timeout_ns, unsigned what, struct view_replica *replicas,
              size_t count);
void view_replica_deinit(struct view_replica *replica);

/* For programs: the fields of `status --json`. (status.c) */
json_t *view_replica_json(const struct view_replica *replica);

/* Is the shard, as the group's leader says it is, where the config wants it? */
bool view_shard_is_settled(const struct config *config, uint64_t group_id,
                           const struct msg_shard_status *shard);
/* How far the groups are from the config they were given. */
struct settling {
    uint32_t shards_moving; /* not yet where the newest config wants them, or leftovers not yet
                               dropped */
    uint64_t moved_bytes;   /* by those that are being pulled */
    uint32_t deleting;      /* leftovers that groups are deleting */
    uint32_t groups_silent; /* groups without a leader's answer: nothing is known of them. One that
                               has left may be gone. */
    uint32_t groups_behind; /* have not taken the newest config yet */
};
struct settling view_settling(const struct view *view);
/* Ranges may split and move all the time. A command that waits therefore ignores each range once it
 * has seen it settled. Zero this before the first view. */
struct settling_goal {
    uint64_t config_number; /* that the groups must reach */
    uint32_t shard_count;   /* in the first view */
    bool has_caught_up;     /* the groups have reached the first view's config */
    bool is_final;          /* no shard was moving in the last view, so config_number stays */
    bool is_settled[SHARD_COUNT_MAX];
};
struct settling view_settling_towards(const struct view *view, struct settling_goal *goal);
static inline bool settling_is_over(const struct settling *settling)
{
    return settling->shards_moving == 0 && settling->groups_silent == 0 &&
           settling->groups_behind == 0;
}

#endif
