/* The *quiet period*: how long the source must be silent before its clients count as stopped. etcd
 * cannot list its clients, so only their writes and lease renewals reveal them. Pure; times are on
 * one monotonic clock.
 *
 * The period is five seconds. It is longer, up to about 40 seconds, if a client may only be between
 * two actions:
 *
 * - the whole source has recently paused for longer between two writes;
 * - a key, or the keys of a directory, are written at a regular interval;
 * - a lease with a TTL of up to 90 seconds is not yet overdue for its usual renewal. */
#ifndef GATEWAY_ETCD_IMPORT_QUIET_H
#define GATEWAY_ETCD_IMPORT_QUIET_H

#include "base/bytes.h"

struct import_lease {
    int64_t id;
    int64_t granted_s, remaining_s;
};

/* An action of a client. */
struct import_evidence {
    uint64_t at_ms; /* 0: none */
    struct buf key; /* empty: it has granted or renewed `lease` */
    int64_t lease;
};

/* A nonzero `fixed_ms` replaces the period above. */
struct import_quiet *import_quiet_create(uint64_t fixed_ms);
void import_quiet_destroy(struct import_quiet *quiet);

void import_quiet_note_write(struct import_quiet *quiet, struct bytes key, uint64_t now_ms);
void import_quiet_note_lease(struct import_quiet *quiet, struct import_lease lease,
                             uint64_t now_ms);
/* Clients may have written until now, unobserved. */
void import_quiet_restart(struct import_quiet *quiet, uint64_t now_ms);

/* When the period ends. It is later than each noted write. */
uint64_t import_quiet_due_ms(const struct import_quiet *quiet);
/* The latest action. Valid until the next call. */
const struct import_evidence *import_quiet_last(const struct import_quiet *quiet);

#endif
