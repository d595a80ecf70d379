/* Finds the name that a mistyped word most likely means. No state; any thread. */
#ifndef BASE_FLAGS_SUGGESTION_H
#define BASE_FLAGS_SUGGESTION_H

#include "base/bytes.h"

/* Set `typed`, zero the rest, and offer each valid name. */
struct suggestion {
    struct bytes typed;
    const char *name; /* the closest name so far; NULL: none is close */
    size_t distance;
};

/* Ignores letter case. The first of equally close names wins. `name` must outlive `suggestion`. */
void suggestion_offer(struct suggestion *suggestion, const char *name);

#endif
