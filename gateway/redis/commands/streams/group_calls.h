/* What the commands of consumer groups share. */
#ifndef REDIS_COMMANDS_STREAMS_GROUP_CALLS_H
#define REDIS_COMMANDS_STREAMS_GROUP_CALLS_H

#include "gateway/redis/commands/streams/group.h"

#define ERROR_NO_GROUP "NOGROUP No such key '%.*s' or consumer group '%.*s'"

/* False: these have replied with an error. The first is for "COMMAND key group", and also opens the
 * stream. The second is for "COMMAND SUBCOMMAND key group". */
bool call_group(struct call *call, struct redis_stream *stream, struct stream_group *out);
bool subcommand_group(struct call *call, struct redis_stream *stream, struct stream_group *out);
void subcommand_syntax_error(struct call *call, const char *command);

/* Records that the consumer was seen now, and returns its number. Creates it if it is missing. */
uint64_t call_touch_consumer(struct call *call, const struct stream_group *group,
                             struct bytes name);
int64_t call_idle_ms(struct call *call, int64_t since_ms); /* 0 for a time in the future */

#endif
