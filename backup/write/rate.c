/* See rate.h. */
#include "backup/write/rate.h"

#include "base/flags/flags.h"
#include "base/threads/thread.h"
#include "proto/limits.h"
#include <stdio.h>
#include <string.h>

/* Small rows are not worth a pause each: the next ones wait for them, too. */
#define PAUSE_MIN_NS (10 * NS_PER_MS)

enum { PIECES_A_SECOND = 64, PIECE_BYTES_MIN = 64 * 1024 };

int rate_parse(const char *text, struct rate *out)
{
    *out = (struct rate){0};
    return strcmp(text, "none") == 0 ? 0 : parse_bytes_per_s(text, &out->bytes_a_second);
}

static uint64_t present_rate(const struct rate *rate)
{
    uint64_t left = rate->left.bytes_per_s;
    return left != 0 && left < rate->bytes_a_second ? left : rate->bytes_a_second;
}

void rate_give_way(struct rate *rate, uint64_t bytes, bool strained, uint64_t now_ns)
{
    rate->left.bytes += bytes;
    rate->left.strained = rate->left.strained || strained;
    (void)yield_look(&rate->left, rate->bytes_a_second / RATE_LEAST_PART, now_ns);
}

uint32_t rate_piece_bytes(const struct rate *rate)
{
    uint64_t bytes = present_rate(rate) / PIECES_A_SECOND;
    return bytes == 0 || bytes >= SCAN_BYTES_MAX ? 0
           : bytes > PIECE_BYTES_MIN             ? (uint32_t)bytes
                                                 : PIECE_BYTES_MIN;
}

uint64_t rate_next_ns(struct rate *rate, uint64_t bytes, uint64_t now_ns)
{
    if (rate->bytes_a_second == 0) {
        return now_ns;
    }
    double seconds = (double)bytes / (double)present_rate(rate);
    uint64_t from_ns = rate->free_ns > now_ns ? rate->free_ns : now_ns;
    rate->free_ns = from_ns + (uint64_t)(seconds * (double)NS_PER_S);
    return rate->free_ns;
}

void rate_wait(struct rate *rate, uint64_t bytes, const struct clock *clock)
{
    uint64_t now_ns = clock_now_ns(clock);
    uint64_t until_ns = rate_next_ns(rate, bytes, now_ns);
    if (until_ns > now_ns + PAUSE_MIN_NS) {
        thread_sleep_ns(until_ns - now_ns); /* a signal ends it: the caller looks whether to go on */
    }
}
