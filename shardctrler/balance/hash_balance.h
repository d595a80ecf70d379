/* Balances the hash shards, and ignores the range shards.
 *
 * A look is a poll with operation counts. Every tenth also has sizes, and plans moves (balance_keep).
 * The count restarts when a hash shard's owner, the groups or a leader change, and while a hash shard
 * migrates or a group is unhealthy. A move thus shows its effect before the next one starts. */
#ifndef SHARDCTRLER_BALANCE_HASH_BALANCE_H
#define SHARDCTRLER_BALANCE_HASH_BALANCE_H

#include "cluster/policy/balance_plan.h"
#include "shardctrler/status/group_poll.h"

enum { HASH_BALANCE_MOVES_MAX = 16 };

struct hash_balance;

struct hash_balance *hash_balance_create(struct balance_least least); /* gives */
void hash_balance_destroy(struct hash_balance *balance);
void hash_balance_restart(struct hash_balance *balance);

bool hash_balance_is_possible(const struct config *config);
bool hash_balance_needs_sizes(const struct hash_balance *balance);
/* Needs a config in which balancing is possible. Returns the number of moves. */
size_t hash_balance_look(struct hash_balance *balance, const struct group_poll *poll,
                         struct balance_move moves[HASH_BALANCE_MOVES_MAX]);

#endif
