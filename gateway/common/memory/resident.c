/* See resident.h. The *surplus* is the resident memory that is not charged. */
#include "gateway/common/memory/resident.h"

#include "base/limits/budget.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"

#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    ARENAS = 2, /* each retains freed memory */
    MMAP_THRESHOLD_BYTES_MAX = 16 * 1024 * 1024,
    TRIM_STEP_BYTES_MAX = 64 * 1024 * 1024,
};

static uint64_t budget_bytes = UINT64_MAX;
static uint64_t least_surplus_bytes; /* since the last trim */
static uint64_t grown_bytes;         /* since the last check */
static uint64_t tick_count;          /* since the last trim */

void resident_init(uint64_t process_bytes)
{
    budget_bytes = process_bytes != 0 ? process_bytes : UINT64_MAX;
    int threshold = (int)min_of(budget_bytes / 64, MMAP_THRESHOLD_BYTES_MAX);
    (void)mallopt(M_ARENA_MAX, ARENAS);
    (void)mallopt(M_MMAP_THRESHOLD, threshold);
    (void)mallopt(M_TRIM_THRESHOLD, 2 * threshold);
}

/* 0: unknown. */
static uint64_t resident_bytes(void)
{
    char line[128] = "";
    FILE *file = fopen("/proc/self/statm", "re");
    if (file != NULL) {
        line[fread(line, 1, sizeof(line) - 1, file)] = '\0';
        (void)fclose(file);
    }
    char *second = NULL;
    (void)strtoull(line, &second, 10);
    return strtoull(second, NULL, 10) * (uint64_t)sysconf(_SC_PAGESIZE);
}

static uint64_t surplus_of(uint64_t resident)
{
    return resident - min_of(resident, budget_total(budget_client_memory()));
}

/* A trim takes time, so it waits until the surplus has grown by one step. The step shrinks with the
 * time since the last trim; otherwise the process would keep every peak that is below one step. */
static void trim_above(uint64_t floor_bytes, uint64_t coming_bytes)
{
    uint64_t resident = resident_bytes() + coming_bytes;
    uint64_t surplus = surplus_of(resident);
    least_surplus_bytes = min_of(least_surplus_bytes, surplus);
    grown_bytes = 0;
    uint64_t step_bytes = min_of(budget_bytes / 8, TRIM_STEP_BYTES_MAX) / max_of(tick_count, 1);
    if (resident > floor_bytes && surplus - least_surplus_bytes > step_bytes) {
        tick_count = 0;
        fiber_trim_stacks();
        (void)malloc_trim(0);
        least_surplus_bytes = surplus_of(resident_bytes() + coming_bytes);
    }
}

void resident_note_growth(uint64_t size)
{
    grown_bytes += size;
    if (grown_bytes > budget_bytes / 16) {
        trim_above(budget_bytes / 8 * 7, size);
    }
}

void resident_tick(void)
{
    tick_count++;
    trim_above(0, 0);
}
