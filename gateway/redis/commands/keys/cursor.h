/* SCAN cursors. A position is a key, but clients parse a cursor as an integer, some as a double. So
 * a cursor is a random number below 2^53 that names a row with a TTL:
 *
 *   PREFIX "cursor:" DB ":" [ "user:" session.user ":" ] CURSOR    the key at which the scan continues
 *
 * The row of a logged-in user has an owner. Gateways of 0.4.0 omit it if they may, so a lookup tries both.
 *
 * The gateway also keeps a limited number of positions in memory, preferably those without a row. So
 * SCAN ignores a refused write, and does not wait for one that needs disk space. */
#ifndef REDIS_COMMANDS_KEYS_CURSOR_H
#define REDIS_COMMANDS_KEYS_CURSOR_H

#include "gateway/redis/commands/command.h"
#include "gateway/redis/commands/keys/listing.h"

/* Suspends. Never returns 0. The cursor is valid at once, even if the transaction fails. */
uint64_t key_cursor_save(const struct call *call, const struct key_listing *listing);
/* Suspends. Sets the position. False: the listing's database has no such cursor. */
bool key_cursor_load(const struct call *call, uint64_t cursor, struct key_listing *listing);

#endif
