/* Reads the watch tokens that releases 0.3.0 and 0.4.0 wrote, and that applications have stored.
 *
 * Those tokens have format 1 (watch/watch_token.c), which has no field for the controllers' instance
 * ID. The group of the first part carries a *mark* with a fingerprint of that ID:
 *
 *     16 bits 0xfe1d, 28 bits fingerprint, 20 bits group ID */
#ifndef CLIENT_LEGACY_TOKEN_MARK_H
#define CLIENT_LEGACY_TOKEN_MARK_H

#include <stdint.h>

/* Removes the mark from *group_id, if it has one. Returns whether the mark names other controllers
 * than `instance_id`, which is 0 if it is unknown. */
bool token_mark_remove(uint64_t *group_id, uint64_t instance_id);

#endif
