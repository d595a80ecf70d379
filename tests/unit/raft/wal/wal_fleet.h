/* A **fleet** is a shared log and several logs on one fake disk, with what each has acknowledged. */
#ifndef TESTS_UNIT_WAL_FLEET_H
#define TESTS_UNIT_WAL_FLEET_H

#include "raft/wal/shared_log.h"
#include "unit/raft/wal/wal_test.h"

#define FLEET_SHARED_DIR "/node/shared-log"

/* The logs differ in the size of their entries. The fast one rotates every few rounds. */
enum { FLEET_FAST, FLEET_MEDIUM, FLEET_SLOW, FLEET_LOG_COUNT };
enum { FLEET_ALL = (1 << FLEET_LOG_COUNT) - 1, FLEET_DIR_BYTES = 64 };

struct fleet_log {
    char dir[FLEET_DIR_BYTES];
    struct wal *wal; /* NULL: closed */
    size_t entry_bytes;
    uint64_t term; /* of its entries; their contents depend on it */
    uint64_t written;
    uint64_t acknowledged;
};

struct fleet {
    struct fake_vfs *fake;
    const struct vfs *vfs;
    struct shared_log *shared; /* NULL: closed */
    struct fleet_log logs[FLEET_LOG_COUNT];
    uint64_t seed;
    unsigned fatal_count;
    char why[WAL_TEST_WHY_BYTES];
};

/* Creates the disk and the logs' directories, and opens nothing. */
void fleet_init(struct fleet *fleet);
void fleet_deinit(struct fleet *fleet);

void fleet_open_shared(struct fleet *fleet); /* without a thread */
/* Fails the test if the log opens without an acknowledged entry, or with a wrong one. */
int fleet_open_log(struct fleet *fleet, size_t log) MUST_USE;
void fleet_open_logs(struct fleet *fleet); /* all must open */
void fleet_close_log(struct fleet *fleet, size_t log);
void fleet_close(struct fleet *fleet);
void fleet_crash(struct fleet *fleet, enum fake_crash how);

int fleet_write(struct fleet *fleet, size_t log) MUST_USE; /* one entry */
/* Writes an entry to each log in the bit mask, commits, and acknowledges what is durable. Returns
 * the number of syncs. */
uint64_t fleet_round(struct fleet *fleet, unsigned mask);

bool fleet_exists(const struct fleet *fleet, const char *path);
bool fleet_has_marker(const struct fleet *fleet, size_t log);

#endif
