/* What the tests of jobs share: shard 0 is large and at group 100, and how far its copy to another group is. */
#ifndef TESTS_SIM_JOB_TEST_H
#define TESTS_SIM_JOB_TEST_H

#include "sim/cluster/suites/shard_test.h"

enum { JOB_TEST_KEYS = 10 };

/* Groups 100, 101 and 102; shards 0 and 1 are at 100. From here on administrators ask for jobs. */
struct shard_test *job_test_open(void);

enum step {
    STEP_TOLD,  /* the destination has taken the config with the job */
    STEP_ROWS,  /* some rows are there */
    STEP_WHOLE, /* all are */
    STEP_COUNT,
    STEP_STAYS, /* the source notes nothing for anybody */
    STEP_GONE,  /* nothing is there */
    /* At the source, once a config has given the shard to the destination: */
    STEP_LEAVING,  /* it is served until that one asks for it, */
    STEP_HELD,     /* frozen, and could be taken back, */
    STEP_RELEASED, /* or not any more: the destination may have it */
    STEP_AFTER,
};

struct step_wait {
    const struct group *group;
    enum step step;
};

/* Of the group's leader; a struct step_wait. */
bool job_step_is_reached(void *context);
void job_wait(const struct group *group, enum step step); /* fails the test in the end */
/* Who has the shard by the newest config, and how many jobs that has. */
uint64_t job_newest_owner(struct shard_test *test, uint32_t shard, uint32_t *job_count);

struct owner_wait {
    const struct group *group;
    uint32_t shard;
};
bool job_owner_serves(void *context); /* a struct owner_wait */

#endif
