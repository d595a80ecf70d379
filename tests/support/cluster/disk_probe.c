/* See disk_probe.h. The blocks are written once before they count, as those of a log are: a sync has
 * nothing but data to bring to the disk then. */
#include "support/cluster/disk_probe.h"

#include "support/cluster/harness.h"
#include "support/suite.h"
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { BLOCK_BYTES = 4096, BLOCKS = 64, PAUSE_MS = 5 };

static void write_block(int file, uint64_t number)
{
    char block[BLOCK_BYTES] = {(char)number};
    ssize_t written = pwrite(file, block, sizeof(block), (off_t)(number % BLOCKS) * BLOCK_BYTES);
    CHECK_EQ(written, BLOCK_BYTES);
}

static void *run_probe(void *context)
{
    struct disk_probe *probe = context;
    while (!atomic_load(&probe->stop)) {
        write_block(probe->file, probe->syncs);
        double start = now_seconds();
        CHECK_EQ(fdatasync(probe->file), 0);
        double took = now_seconds() - start;
        probe->slowest_seconds = took > probe->slowest_seconds ? took : probe->slowest_seconds;
        probe->syncs++;
        (void)poll(NULL, 0, PAUSE_MS); /* a look at the disk, no load for it */
    }
    return NULL;
}

void disk_probe_start(struct disk_probe *probe, const char *dir)
{
    char path[512];
    *probe = (struct disk_probe){.stop = false};
    snprintf(path, sizeof(path), "%s/probe-XXXXXX", dir);
    probe->file = mkstemp(path);
    CHECK(probe->file >= 0);
    CHECK_EQ(unlink(path), 0);
    for (uint64_t i = 0; i < BLOCKS; i++) {
        write_block(probe->file, i);
    }
    CHECK_EQ(fsync(probe->file), 0);
    CHECK_EQ(pthread_create(&probe->thread, NULL, run_probe, probe), 0);
}

void disk_probe_stop(struct disk_probe *probe)
{
    atomic_store(&probe->stop, true);
    CHECK_EQ(pthread_join(probe->thread, NULL), 0);
    CHECK_EQ(close(probe->file), 0);
}
