/* A moment as people write it. Pure but for the machine's time zone. */
#ifndef CLIENT_CTL_BACKUP_WHEN_H
#define CLIENT_CTL_BACKUP_WHEN_H

#include <stdbool.h>
#include <stdint.h>

#define WHEN_FORMS                                                                                 \
    "2026-12-19T14:05, 2026-12-19 14:05:30.250 UTC, 2026-12-19 14:05+01:00, Unix milliseconds, "   \
    "the output of `date`, or 10m ago"

/* Accepts every format in which shardkv prints a time, and some more:
 *   - ISO 8601 with an offset, "Z" or "UTC", or without a zone for local time
 *   - "20261219T140500Z", as in a backup's name, and a job ID such as "20261219-140500-250a7"
 *   - Unix time in milliseconds (13 digits) or seconds (10 digits), also after "@"
 *   - the output of `date`, in the C locale or with -R
 *   - a duration before `now_ms`: "10m", "1h30m ago"
 * Digits below a millisecond are dropped. Returns false for anything else, or a time that does not exist. */
bool when_parse(const char *text, uint64_t now_ms, uint64_t *out);

#endif
