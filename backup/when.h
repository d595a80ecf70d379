/* A moment as people write it. Pure but for the machine's time zone. */
#ifndef CLIENT_CTL_BACKUP_WHEN_H
#define CLIENT_CTL_BACKUP_WHEN_H

#include <stdbool.h>
#include <stdint.h>

#define WHEN_FORMS                                                                                 \
    "2026-12-19T14:05, 2026-12-19T14:05:30.250Z, 2026-12-19 14:05+01:00, what `date` prints, or "  \
    "10m ago"

/* ISO 8601 with a zone, or without one in the machine's; what `date` prints, in C or with -R; or so long before
 * `now_ms`: "10m", "1h30m ago". False: it is none of them, or no moment that there is. */
bool when_parse(const char *text, uint64_t now_ms, uint64_t *out);

#endif
