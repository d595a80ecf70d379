/* The sections of INFO that come from the cluster. The functions append lines to `out`. They may
 * suspend, and never abort. A database has no line unless the user may read all of it and every
 * group answers in time. */
#ifndef REDIS_COMMANDS_SERVER_INFO_KEYSPACE_H
#define REDIS_COMMANDS_SERVER_INFO_KEYSPACE_H

#include "gateway/redis/commands/command.h"

/* "Keyspace": `db0:keys=3,expires=1,avg_ttl=5000` for each database that has keys. It waits
 * longer if the client has named the section. */
void info_write_keyspace(struct call *call, bool is_named, struct buf *out);

/* "Positions", which only `INFO positions` sends: `db0_position:TOKEN` for each database, even an
 * empty one. TOKEN is 16 hexadecimal digits, and the same on every gateway. If two calls return the
 * same token, no key of the database was written or deleted in between, except by the expiry of its
 * row. It may also change without a write, as in a failover or a migration. */
void info_write_positions(struct call *call, struct buf *out);

#endif
