/* Combines texts in Prometheus' exposition format. The format requires a family's samples to be
 * contiguous, after at most one HELP and one TYPE line, so the texts cannot be concatenated. */
#ifndef AGENT_WEB_EXPOSITION_H
#define AGENT_WEB_EXPOSITION_H

#include "base/bytes.h"
#include "base/containers/array.h"

struct exposition { /* zeroed: empty */
    ARRAY(struct exposition_family) families;
};

struct exposition_labels { /* values that need no escaping */
    char group[24];
    char server[48];
};

/* Adds the samples of `text`, and gives each the labels that it lacks. Returns false and adds
 * nothing if the text is malformed. If a family already has another type, as can happen during an
 * upgrade, its new samples are left out. `text` must outlive the exposition. */
bool exposition_add(struct exposition *exposition, struct bytes text,
                    const struct exposition_labels *labels);
void exposition_write(const struct exposition *exposition, struct buf *out);
void exposition_deinit(struct exposition *exposition);

#endif
