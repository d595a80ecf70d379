/* Measures a machine for the fitness verdict (cluster/placement/fitness.h). A thread of its own does
 * that, so that a stuck disk does not stop the heartbeats. */
#ifndef NODE_VITALS_H
#define NODE_VITALS_H

#include "base/error.h"

#include <jansson.h>

struct vitals;

struct vitals_options {      /* everything is borrowed */
    const char *dir;         /* gets the file `sync-probe` */
    const char *certificate; /* NULL: there is none */
    const char *root;        /* the prefix of /proc and /sys, normally "" */
};

int vitals_create(const struct vitals_options *options, struct vitals **out) MUST_USE; /* gives */
void vitals_destroy(struct vitals *vitals); /* NULL is fine */
/* gives the `vitals` of a heartbeat. What cannot be measured is 0. */
json_t *vitals_json(struct vitals *vitals);

#endif
