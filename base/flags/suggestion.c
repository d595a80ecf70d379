/* See suggestion.h. */
#include "base/flags/suggestion.h"

#include <ctype.h>

enum { NAME_BYTES_MAX = 64 };

static size_t smaller(size_t a, size_t b)
{
    return a < b ? a : b;
}

/* Counts insertions, deletions, replacements and swaps of adjacent letters. */
static size_t edit_distance(struct bytes typed, struct bytes name)
{
    uint8_t cost[NAME_BYTES_MAX + 1][NAME_BYTES_MAX + 1] = {{0}};
    for (size_t i = 0; i <= typed.size; i++) {
        for (size_t k = 0; k <= name.size; k++) {
            size_t best = i + k;
            if (i > 0 && k > 0) {
                size_t differs = tolower(typed.data[i - 1]) != name.data[k - 1];
                best = smaller(cost[i - 1][k - 1] + differs,
                               smaller(cost[i - 1][k], cost[i][k - 1]) + 1);
            }
            if (i > 1 && k > 1 && tolower(typed.data[i - 1]) == name.data[k - 2] &&
                tolower(typed.data[i - 2]) == name.data[k - 1]) {
                best = smaller(best, (size_t)cost[i - 2][k - 2] + 1);
            }
            cost[i][k] = (uint8_t)best;
        }
    }
    return cost[typed.size][name.size];
}

void suggestion_offer(struct suggestion *suggestion, const char *name)
{
    struct bytes offered = bytes_of_string(name);
    if (suggestion->typed.size > NAME_BYTES_MAX || offered.size > NAME_BYTES_MAX) {
        return;
    }
    size_t distance = edit_distance(suggestion->typed, offered);
    /* If much more than a third differs, it is another word, and a guess would only confuse. */
    if (distance <= 1 + suggestion->typed.size / 3 &&
        (suggestion->name == NULL || distance < suggestion->distance)) {
        suggestion->name = name;
        suggestion->distance = distance;
    }
}
