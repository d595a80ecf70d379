/* Running shardctl as a process, for tests of what it prints and what it exits with. */
#ifndef TESTS_CTL_RUN_H
#define TESTS_CTL_RUN_H

#include "base/bytes.h"
#include <pthread.h>

extern const char *ctl_run_program; /* the path of shardctl; the test's main sets it */
/* While true, commands without a --timeout get one of 30 s, which a slow machine does not reach. */
extern bool ctl_run_long_timeout;
/* The mutex of the fake servers, or NULL. Each run locks it before and after the command, so the
 * test may access their state without it between runs. */
extern pthread_mutex_t *ctl_run_servers_mutex;

struct run {
    int code;
    struct buf out; /* ends in NUL */
    struct buf error;
    uint64_t ns;
};

/* Runs shardctl with the words (NULL ends them) and `input` on its standard input. */
struct run run_with(const char *input, const char *const *words);
#define RUN(...) run_with("", (const char *const[]){__VA_ARGS__, NULL})
void run_deinit(struct run *run);
const char *out_of(const struct run *run);
const char *error_of(const struct run *run);

/* All take the run. Exit code, and exactly one line "error: ..." with the keywords in `part`
 * (support/keywords.h). */
void expect_error(struct run run, int code, const char *part);
/* Exit code 0, and all of standard output. */
void expect_out(struct run run, const char *out);
/* Exit code 0, and these keywords in standard output. */
void expect_out_keywords(struct run run, const char *keywords);

#endif
