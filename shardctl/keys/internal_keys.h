/* Separates MapReduce's bookkeeping from users' data, for listings and exports. Pure. */
#ifndef SHARDCTL_KEYS_INTERNAL_KEYS_H
#define SHARDCTL_KEYS_INTERNAL_KEYS_H

#include "base/bytes.h"

/* True only for the layouts in proto/keys/job_keys.h, with a job ID. A user's key that merely starts with
 * the reserved prefix is not internal. */
bool internal_keys_contain(struct bytes key);
/* Whether a key or prefix that the user gave asks for internal keys by name. */
bool internal_keys_are_named(struct bytes prefix);
/* All internal keys start with it. */
struct bytes internal_keys_prefix(void);

#endif
