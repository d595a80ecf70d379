/* A pipelined RESP2 connection. Commands are buffered until remote_read, which sends and receives
 * at the same time, so a full socket cannot cause a deadlock.
 *
 * A connection failure or a malformed reply does not return. It jumps back to the thread's remote_try,
 * or else prints a message and exits the process. */
#ifndef REDIS_IMPORT_REMOTE_H
#define REDIS_IMPORT_REMOTE_H

#include "gateway/redis/import/endpoint.h"

#include <hiredis/hiredis.h>

#define IMPORT_PROGRAM "shardkv-redis import"
/* The arguments for a %b in remote_send. */
#define BINARY(bytes) (bytes).data, (bytes).size

enum { REMOTE_ERROR_BYTES = 1024 };

struct remote;

/* False: the step has failed with this message. The connections that it used must be closed. */
bool remote_try(void (*step)(void *context), void *context, char error[REMOTE_ERROR_BYTES]);
_Noreturn void remote_throw(const char *format, ...) __attribute__((format(printf, 1, 2)));
_Noreturn void remote_exit(const char *message); /* even within remote_try */

/* For another program than the import: its name in messages, and what to run before such an exit. */
void remote_set_program(const char *name, void (*clean_up)(void));

/* gives; connects and authenticates. `role` is "source" or "target". */
struct remote *remote_open(const struct endpoint *endpoint, const char *role, int timeout_ms);
void remote_close(struct remote *remote); /* NULL is fine */
_Noreturn void remote_fail(const struct remote *remote, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* The format is that of hiredis: %b takes a pointer and a size. */
void remote_send(struct remote *remote, const char *format, ...);
void remote_send_list(struct remote *remote, const char *format, va_list arguments);
void remote_format(struct buf *out, const char *format, va_list arguments);
void remote_send_encoded(struct remote *remote, struct bytes command);
void remote_flush(struct remote *remote);
/* Starts a command on a key. Call remote_add for each of `argument_count` further arguments. */
void remote_begin(struct remote *remote, const char *name, struct bytes key, size_t argument_count);
void remote_add(struct remote *remote, struct bytes argument);
size_t remote_pending_count(const struct remote *remote); /* replies that have not been read */
size_t remote_unsent_bytes(const struct remote *remote);

/* The reply is valid until the next read from this connection. */
const redisReply *remote_read(struct remote *remote);
const redisReply *remote_read_more(struct remote *remote); /* a further reply to the same command */
redisReply *remote_take(struct remote *remote); /* reads, and gives; use freeReplyObject */

/* Instead of reading replies: sends, and receives raw bytes. Returns 0 after it has waited for the
 * socket, for input on `wake_fd`, or for `wait_ms`. */
size_t remote_receive(struct remote *remote, void *data, size_t size, int wake_fd, int wait_ms);

/* In an array of names and values. NULL or empty: it is missing. */
const redisReply *remote_field(const redisReply *map, const char *name);
struct bytes remote_text_of(const redisReply *map, const char *name);

/* These fail unless the reply has the expected type. */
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

/* These send SELECT only if the database changes, because some services have no such command. No reply
 * may be pending. The first returns NULL or the server's error, which is valid like a reply. */
const char *remote_select(struct remote *remote, unsigned db);
void remote_require_db(struct remote *remote, unsigned db);

bool remote_is_error(const redisReply *reply, const char *code);

#endif
