#include "gateway/etcd/import/quiet.h"

#include "base/min_max.h"

#include <stdlib.h>
#include <xxhash.h>

enum {
    PERIOD_MS_MIN = 5000,
    INTERVAL_MS_MAX = 31 * 1000, /* 30 seconds, and the client's own delay */
    BURST_MS = 1000,             /* writes that are closer together are one action */
    PAUSE_MEMORY_MS = 120 * 1000,
    RHYTHMS = 256 * 1024,
    RENEWALS_PER_TTL = 3, /* as in etcd's client and Patroni */
};

/* The last writes of a key or directory. */
struct rhythm {
    uint64_t last_ms;
    uint32_t hash;
    uint32_t interval_ms; /* before the last action; 0: unknown */
};

struct import_quiet {
    uint64_t fixed_ms;
    uint64_t due_ms;
    struct import_evidence last;
    uint64_t written_ms;
    uint64_t pause_ms, paused_at_ms; /* the longest recent pause between any two writes */
    struct rhythm rhythms[RHYTHMS];
};

struct import_quiet *import_quiet_create(uint64_t fixed_ms)
{
    struct import_quiet *quiet = mem_calloc(1, sizeof(*quiet));
    quiet->fixed_ms = fixed_ms;
    return quiet;
}

void import_quiet_destroy(struct import_quiet *quiet)
{
    buf_deinit(&quiet->last.key);
    free(quiet);
}

/* The period after an action that may be repeated at this interval. */
static uint64_t period_ms(const struct import_quiet *quiet, uint64_t interval_ms)
{
    return quiet->fixed_ms != 0 ? quiet->fixed_ms
                                : max_of(PERIOD_MS_MIN, interval_ms + interval_ms / 4 + BURST_MS);
}

/* Returns the interval if it has occurred twice in a row, and otherwise 0. */
static uint64_t track_rhythm(struct import_quiet *quiet, struct bytes name, uint64_t now_ms)
{
    uint64_t hash = XXH3_64bits(name.data, name.size);
    struct rhythm *rhythm = &quiet->rhythms[hash % RHYTHMS];
    uint64_t interval_ms = now_ms - rhythm->last_ms;
    if (rhythm->last_ms == 0 || interval_ms > INTERVAL_MS_MAX) {
        *rhythm = (struct rhythm){.last_ms = now_ms, .hash = (uint32_t)(hash >> 32)};
        return 0;
    }
    if (rhythm->hash != hash >> 32) {
        return 0; /* a flood of new keys must not displace a slow writer */
    }
    rhythm->last_ms = now_ms;
    if (interval_ms < BURST_MS) {
        return 0;
    }
    uint64_t longer_ms = max_of(interval_ms, rhythm->interval_ms);
    bool is_regular = longer_ms - min_of(interval_ms, rhythm->interval_ms) <= longer_ms / 5;
    rhythm->interval_ms = (uint32_t)interval_ms;
    return is_regular ? longer_ms : 0;
}

static uint64_t track_pause(struct import_quiet *quiet, uint64_t now_ms)
{
    uint64_t pause_ms = now_ms - quiet->written_ms;
    if (now_ms - quiet->paused_at_ms > PAUSE_MEMORY_MS) {
        quiet->pause_ms = 0;
    }
    if (quiet->written_ms != 0 && pause_ms <= INTERVAL_MS_MAX && pause_ms >= quiet->pause_ms) {
        quiet->pause_ms = pause_ms;
        quiet->paused_at_ms = now_ms;
    }
    quiet->written_ms = now_ms;
    return quiet->pause_ms;
}

void import_quiet_note_write(struct import_quiet *quiet, struct bytes key, uint64_t now_ms)
{
    uint64_t interval_ms = max_of(track_pause(quiet, now_ms), track_rhythm(quiet, key, now_ms));
    struct bytes directory = key;
    while (directory.size > 0 && directory.data[directory.size - 1] != '/') {
        directory.size--;
    }
    interval_ms = max_of(interval_ms, track_rhythm(quiet, directory, now_ms));
    quiet->due_ms = max_of(quiet->due_ms, now_ms + period_ms(quiet, interval_ms));
    quiet->last.at_ms = now_ms;
    buf_clear(&quiet->last.key);
    buf_append_bytes(&quiet->last.key, key);
}

void import_quiet_note_lease(struct import_quiet *quiet, struct import_lease lease, uint64_t now_ms)
{
    /* A renewal leaves less than the granted time. Only a new leader adds more. */
    if (lease.remaining_s <= 0 || lease.remaining_s >= lease.granted_s) {
        return;
    }
    /* The remaining time is rounded down, so the renewal may be up to a second later. */
    uint64_t age_s = (uint64_t)(lease.granted_s - lease.remaining_s);
    if (age_s >= now_ms / 1000) {
        return;
    }
    uint64_t renewed_ms = now_ms - age_s * 1000;
    uint64_t interval_ms = min_of((uint64_t)lease.granted_s, UINT32_MAX) * 1000 / RENEWALS_PER_TTL;
    interval_ms = interval_ms <= INTERVAL_MS_MAX ? interval_ms : 0;
    quiet->due_ms = max_of(quiet->due_ms, renewed_ms + 1000 + period_ms(quiet, interval_ms));
    if (renewed_ms > quiet->last.at_ms) {
        quiet->last.at_ms = renewed_ms;
        quiet->last.lease = lease.id;
        buf_clear(&quiet->last.key);
    }
}

void import_quiet_restart(struct import_quiet *quiet, uint64_t now_ms)
{
    quiet->due_ms = max_of(quiet->due_ms, now_ms + period_ms(quiet, quiet->pause_ms));
    quiet->written_ms = 0;
}

uint64_t import_quiet_due_ms(const struct import_quiet *quiet)
{
    return quiet->due_ms;
}

const struct import_evidence *import_quiet_last(const struct import_quiet *quiet)
{
    return &quiet->last;
}
