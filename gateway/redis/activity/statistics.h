/* Counters of the commands and errors of all this gateway's clients, for INFO and LATENCY. */
#ifndef REDIS_ACTIVITY_STATISTICS_H
#define REDIS_ACTIVITY_STATISTICS_H

#include "gateway/redis/commands/command.h"

/* The calls of one command whose replies have the same error code. */
struct tally {
    const struct command *command;
    uint32_t error; /* from statistics_error_of; 0: none, or a script received it */
    uint64_t calls;
    uint64_t failures;
    uint64_t hits;
    uint64_t misses;
};

/* `text` starts with the error's code. */
uint32_t statistics_error_of(struct bytes text);
void statistics_add(const struct tally *tally, uint64_t duration_us);
/* For a command that was not executed. `command` is NULL if it is unknown. */
void statistics_reject(const struct command *command, const char *error);
void statistics_reset(void);

/* These append lines of INFO. */
void statistics_write_totals(struct buf *out);
void statistics_write_commands(struct buf *out);
void statistics_write_errors(struct buf *out);
void statistics_write_latencies(struct buf *out);

#endif
