#include "gateway/redis/import/replica/write_history.h"

#include "base/min_max.h"

#include <stddef.h>

/* In multiples of `quiet_ns`. */
enum { SINGLE_PAUSE_MAX = 2, SILENCE_MAX = 20, MEMORY = 200 };

void write_history_add(struct write_history *history, uint64_t now_ns)
{
    uint64_t length_ns = now_ns - history->written_ns;
    if (history->write_count++ > 0 && length_ns > history->quiet_ns / 2 &&
        length_ns < SILENCE_MAX * history->quiet_ns) {
        history->pauses[history->pause_count++ % WRITE_HISTORY_PAUSES] =
            (struct write_pause){length_ns, now_ns};
    }
    history->written_ns = now_ns;
}

uint64_t write_history_silence_ns(const struct write_history *history, uint64_t now_ns)
{
    const uint64_t quiet_ns = history->quiet_ns;
    uint64_t longest_ns = 0;
    uint64_t second_ns = 0;
    for (size_t i = 0; i < WRITE_HISTORY_PAUSES; i++) {
        const struct write_pause *pause = &history->pauses[i];
        if (now_ns - pause->ended_ns < MEMORY * quiet_ns) {
            second_ns = max_of(second_ns, min_of(longest_ns, pause->length_ns));
            longest_ns = max_of(longest_ns, pause->length_ns);
        }
    }
    /* One long pause is no rhythm; an outage causes it too. */
    uint64_t pause_ns = max_of(second_ns, min_of(longest_ns, SINGLE_PAUSE_MAX * quiet_ns));
    return min_of(max_of(pause_ns + pause_ns / 2, quiet_ns), SILENCE_MAX * quiet_ns);
}
