/* A pipelined RESP2 connection. Commands are buffered until remote_read, which sends and receives
 * at the same time, so a full socket cannot cause a deadlock.
 *
 * An import can be rerun from any state. A connection failure or a malformed reply therefore prints
 * a message and exits the process. */
#ifndef REDIS_IMPORT_REMOTE_H
#define REDIS_IMPORT_REMOTE_H

#include "gateway/redis/import/endpoint.h"

#include <hiredis/hiredis.h>

#define IMPORT_PROGRAM "shardkv-redis import"
/* The arguments for a %b in remote_send. */
#define BINARY(bytes) (bytes).data, (bytes).size

struct remote;

/* For another program than the import: its name in messages, and what to run before such an exit. */
void remote_set_program(const char *name, void (*clean_up)(void));

/* gives; connects and authenticates. `role` is "source" or "target". */
struct remote *remote_open(const struct endpoint *endpoint, const char *role, int timeout_ms);
void remote_close(struct remote *remote);
_Noreturn void remote_fail(const struct remote *remote, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* The format is that of hiredis: %b takes a pointer and a size. */
void remote_send(struct remote *remote, const char *format, ...);
/* Starts a command on a key. Call remote_add for each of `argument_count` further arguments. */
void remote_begin(struct remote *remote, const char *name, struct bytes key, size_t argument_count);
void remote_add(struct remote *remote, struct bytes argument);
size_t remote_pending_count(const struct remote *remote); /* replies that have not been read */
size_t remote_unsent_bytes(const struct remote *remote);

/* The reply is valid until the next read from this connection. */
const redisReply *remote_read(struct remote *remote);
const redisReply *remote_read_more(struct remote *remote); /* a further reply to the same command */
redisReply *remote_take(struct remote *remote); /* reads, and gives; use freeReplyObject */

/* These exit unless the reply has the expected type. */
const redisReply *remote_expect(const struct remote *remote, const redisReply *reply, int type);
const redisReply *remote_read_as(struct remote *remote, int type);
const redisReply *remote_element(const struct remote *remote, const redisReply *array, size_t index,
                                 int type);
/* A string in an array. A NUL follows its bytes. */
struct bytes remote_string_at(const struct remote *remote, const redisReply *array, size_t index);
uint64_t remote_decimal_at(const struct remote *remote, const redisReply *array, size_t index);
/* Reads the reply to TIME. */
int64_t remote_read_time_ms(struct remote *remote);
int64_t remote_now_ms(struct remote *remote);

bool remote_is_error(const redisReply *reply, const char *code);

#endif
