/* A model of a cluster that the real planner drives in virtual time. One thread; a seed determines
 * everything. See "Replica placement" in docs/development/test-methods.md.
 *
 *   machines.c   processes, disks and the operator's commands for them
 *   groups.c     Raft membership, elections and copying
 *   shards.c     shard ownership and migration
 *   driver.c     the controller leader: views, rounds, actions and failover
 *   rules.c      what must hold after every round
 *   goal.c       what must hold once the cluster has settled
 *   unfit.c      half-broken machines
 *   faults.c     random faults and commands */
#ifndef TESTS_SIM_PLACEMENT_WORLD_H
#define TESTS_SIM_PLACEMENT_WORLD_H

#include "base/rng.h"
#include "cluster/placement/plan.h"

enum { MACHINES_MAX = 2048, ZONES_MAX = 8, COPIES_MAX = 32, SECOND = 1000, MINUTE = 60 * SECOND };
#define NEVER UINT64_MAX

struct machine {
    struct topology_node node; /* as it registers; the ID modulo MACHINES_MAX is its index */
    uint32_t zone;
    uint32_t weight;
    bool is_up;
    bool is_registered;
    bool was_dead;       /* in the topology before this round */
    bool is_written_off; /* its bytes count as necessary copying */
    uint64_t since_ms;   /* when it started or stopped */
    uint64_t returns_ms; /* while it is down; NEVER: its disk is lost */
    uint64_t heard_ms;   /* by this controller leader; 0: not yet */
    uint64_t heard_since_ms;
    uint64_t defects_until_ms[FITNESS_SIGNAL_COUNT];
    uint64_t stored_ports;
};

enum role { ROLE_NONE, ROLE_LEARNER, ROLE_VOTER };

/* A replica that is assigned, stored or a member. */
struct copy {
    uint64_t id;
    struct machine *machine; /* NULL: it is run by hand */
    uint32_t port_offset;
    enum role role;
    enum role committed_role;
    bool is_assigned;
    bool is_stored;
    bool is_listed;
    bool has_data;
    bool has_failed; /* permanently, on a machine that may be up */
    uint64_t received_bytes;
    uint64_t contact_ms; /* with the leader */
    char address[ADDRESS_BYTES_MAX];
    struct member_view polled;
};

struct group {
    uint64_t id;
    bool is_bootstrapped;
    bool has_led;
    bool has_joined;
    bool is_joined;
    bool is_leaving;
    uint64_t leader_id;
    uint64_t election_ms;
    uint64_t commit_ms; /* of the membership change in progress; 0: there is none */
    uint64_t listing_ms;
    uint32_t shards;
    uint32_t shards_wanted;
    uint64_t migration_ms; /* when it can receive the next shard */
    uint64_t poll_ms;
    uint64_t polled_leader_id;
    bool polled_committed;
    bool polled_migrating;
    uint32_t copy_count;
    struct copy copies[COPIES_MAX];
};

struct late_action {
    struct action action;
    uint64_t time_ms;
};

struct world {
    const char *scenario;
    uint64_t seed;
    bool traces;
    struct rng rng;
    uint64_t now_ms;
    uint64_t busy_step_ms; /* between rounds while there are jobs */
    uint64_t idle_step_ms;
    uint64_t step_ms;
    uint32_t mishap_percent; /* of actions that are lost, and as many that run twice */
    uint32_t failover_odds;  /* one in so many rounds is lost in a failover; 0: none */
    uint32_t zone_count;
    uint32_t shard_count;
    uint64_t shard_bytes;

    struct machine *machines;
    uint32_t machine_count;
    ARRAY(struct group *) groups; /* by ID */

    struct topology topology;
    struct buf stored; /* the replicated topology */
    struct plan plan;
    struct cluster_view view;
    ARRAY(struct node_view) node_views;
    ARRAY(struct group_view) group_views;
    ARRAY(struct late_action) late_actions;
    uint64_t controller_id;
    uint64_t office_ms;

    uint64_t checked_job_id;
    uint64_t mass_failure_ms;
    uint64_t busy_ms; /* the last time with a job */
    uint64_t copied_bytes;
    uint64_t necessary_bytes;
    uint64_t jobs_by_reason[JOB_REASON_COUNT];
    ARRAY(uint64_t) round_ns;
};

/* The largest deviation of a machine from its even share, as a fraction of that share. */
struct spread {
    double bytes;
    double leaders;
};

/* world.c */
void world_init(struct world *world);
void world_deinit(struct world *world);
void world_step(struct world *world);
void world_run(struct world *world, uint64_t duration_ms);
void world_trace(const struct world *world, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Prints the command that replays the seed, and exits. */
_Noreturn void world_fail(const struct world *world, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
#define REQUIRE(world, condition, ...) ((condition) ? (void)0 : world_fail(world, __VA_ARGS__))

/* machines.c */
struct machine *machine_add(struct world *world, uint32_t zone, uint32_t weight);
/* Adds a machine with the address of a lost one. */
struct machine *machine_reinstall(struct world *world, const struct machine *lost);
struct machine *machine_of(const struct world *world, uint64_t node_id);
void machine_stop(struct world *world, struct machine *machine, uint64_t returns_ms);
void machine_set_mode(struct world *world, const struct machine *machine, enum topology_mode mode);
bool machine_is_lost(const struct machine *machine);
/* Registered, not lost, and not being removed. */
bool machine_stays(const struct world *world, const struct machine *machine);
uint64_t machine_bytes(const struct world *world, const struct machine *machine);
uint64_t machine_even_bytes(const struct world *world, const struct machine *machine);
void machines_step(struct world *world);
/* Starts the replicas that the topology assigns, and deletes those that the planner allows. */
void machines_follow_topology(struct world *world);

/* groups.c */
struct group *group_get(struct world *world, uint64_t id);
struct copy *group_find(struct group *group, uint64_t id);
struct copy *group_add_copy(struct world *world, struct group *group, uint64_t id);
/* Gives the group a voter with data. `machine` may be NULL. */
void group_seed_voter(struct world *world, struct group *group, uint64_t id,
                      struct machine *machine);
uint64_t group_bytes(const struct world *world, const struct group *group);
bool copy_runs(const struct copy *copy);
bool copy_is_lost(const struct copy *copy);
/* Whether a majority would be left without the machine and the copy, which may be NULL. */
bool group_survives(const struct group *group, const struct machine *machine,
                    const struct copy *copy);
void group_execute(struct world *world, const struct action *action);
void groups_step(struct world *world);

/* shards.c */
void shards_rebalance(struct world *world);
void shards_step(struct world *world);

/* driver.c */
/* Replicates a change that was made to world->topology. */
void driver_commit(struct world *world);
void driver_step(struct world *world);

/* rules.c */
uint32_t rules_voters_wanted(const struct world *world, uint64_t group_id);
void rules_check_round(struct world *world);
void rules_check_deletion(struct world *world, const struct group *group, const struct copy *copy);

/* goal.c */
/* Runs until the cluster is as it should be, and then checks that no job starts for a long time. */
void goal_settle(struct world *world);
struct spread goal_spread(const struct world *world);

/* unfit.c */
bool machine_has_defect(const struct world *world, const struct machine *machine,
                        enum fitness_signal signal);
struct node_vitals machine_vitals(const struct world *world, const struct machine *machine);
void unfit_run(struct world *world); /* on a settled cluster */

/* faults.c */
bool faults_may_lose(const struct world *world, const struct machine *machine);
/* The machines return within `stagger_ms` after the outage. */
void faults_stop_zone(struct world *world, uint32_t zone, uint64_t duration_ms,
                      uint64_t stagger_ms);
void faults_inject(struct world *world);
/* Ends pauses and drains, and waits for the machines that will return. */
void faults_end(struct world *world);

#endif
