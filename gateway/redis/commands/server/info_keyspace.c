#include "gateway/redis/commands/server/info_keyspace.h"

void info_write_keyspace(struct call *call, struct buf *out)
{
    (void)call;
    (void)out;
}

void info_write_positions(struct call *call, struct buf *out)
{
    (void)call;
    (void)out;
}
