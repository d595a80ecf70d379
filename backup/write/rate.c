/* See rate.h. */
#include "backup/write/rate.h"

#include "base/flags/flags.h"
#include "proto/limits.h"
#include <stdio.h>
#include <string.h>
#include <time.h>

/* Small rows are not worth a pause each: the next ones wait for them, too. */
#define PAUSE_MIN_NS (10 * NS_PER_MS)

enum { PIECES_A_SECOND = 64, PIECE_BYTES_MIN = 64 * 1024 };

int rate_parse(const char *text, struct rate *out)
{
    static const struct {
        const char *unit;
        uint64_t bytes;
    } decimal[] = {{"kB", 1000}, {"MB", 1000 * 1000}, {"GB", 1000 * 1000 * 1000}};
    char number[32];
    size_t size = strlen(text);
    size -= size > 2 && strcmp(text + size - 2, "/s") == 0 ? 2 : 0;
    *out = (struct rate){0};
    if (strcmp(text, "none") == 0) {
        return 0;
    }
    if (size == 0 || size >= sizeof(number)) {
        return ERR_INVALID;
    }
    (void)snprintf(number, sizeof(number), "%.*s", (int)size, text);
    uint64_t unit = 1;
    for (size_t i = 0; i < sizeof(decimal) / sizeof(decimal[0]); i++) {
        if (size > 2 && strcmp(number + size - 2, decimal[i].unit) == 0) {
            unit = decimal[i].bytes;
            number[size - 2] = '\0';
        }
    }
    uint64_t count = 0;
    int error = unit > 1 ? parse_uint(number, &count) : parse_size_bytes(number, &count);
    if (error != 0 || count == 0 || count > UINT64_MAX / unit) {
        return ERR_INVALID;
    }
    out->bytes_a_second = count * unit;
    return 0;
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
        uint64_t pause_ns = until_ns - now_ns;
        const struct timespec pause = {.tv_sec = (time_t)(pause_ns / NS_PER_S),
                                       .tv_nsec = (long)(pause_ns % NS_PER_S)};
        (void)nanosleep(&pause, NULL); /* a signal ends it: the caller looks whether to go on */
    }
}
