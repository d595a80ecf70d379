/* The command table, and the interface of a command's implementation.
 *
 * A command runs in the body of a transaction (storage/tx.h), often with other clients' commands, and
 * runs again after a conflict. It writes exactly one reply. An error reply rolls nothing back, so a
 * command checks its arguments and the keys' types before it changes anything. */
#ifndef REDIS_COMMANDS_COMMAND_H
#define REDIS_COMMANDS_COMMAND_H

#include "gateway/redis/protocol/reply.h"
#include "gateway/redis/storage/tx.h"

enum command_flag {
    COMMAND_WRITE = 1 << 0,     /* changes keys */
    COMMAND_READONLY = 1 << 1,  /* reads keys */
    COMMAND_MAY_WRITE = 1 << 2, /* EVAL and PUBLISH */
    COMMAND_BLOCKING = 1 << 3,  /* may use call_block */
    /* It has effects outside the transaction, or is slow. Unless it is nested, it gets a transaction
     * of its own, and runs only once if it uses no object. */
    COMMAND_ALONE = 1 << 4,
    COMMAND_NO_SCRIPT = 1 << 5,
    COMMAND_NO_MULTI = 1 << 6,
    COMMAND_NO_QUEUE = 1 << 7,   /* runs at once after MULTI, as QUIT and RESET do */
    COMMAND_NO_AUTH = 1 << 8,    /* allowed before AUTH, when tx_store is NULL */
    COMMAND_SUBSCRIBED = 1 << 9, /* allowed while a RESP2 client has subscriptions */
};

/* The arguments first, first + step, ... up to last are keys. A negative `last` counts from the end.
 * If `count_at` is not 0, that argument is a number of further keys, which follow it. */
struct key_spec {
    int first;
    int last;
    int step;
    int count_at;
};

struct call {
    struct tx *tx;
    struct session *session;
    const struct command *command;
    size_t argc;
    const struct bytes *argv; /* valid only until the command returns */
    struct reply *reply;      /* a change of `resp3` lasts, as does a change of `db` */
    uint32_t db;
    bool nested;                 /* in MULTI or in a script */
    struct block_request *block; /* blocking.h; NULL if the command may not block */
};

struct command {
    /* Lowercase. A subcommand is "client|id", and needs an entry "client", whose `run` may be NULL. */
    const char *name;
    void (*run)(struct call *call);
    int arity; /* as in Redis: includes the name; -N means at least N */
    uint32_t flags;
    struct key_spec keys; /* the dispatcher prefetches them; a command may also use others */
    /* Optional: replaces `keys`. */
    struct key_spec (*find_keys)(size_t argc, const struct bytes *argv);
    /* Optional: whether the command only uses tx_replace, so that nothing is prefetched. */
    bool (*is_blind)(size_t argc, const struct bytes *argv);
    const char *difference; /* from Redis, in sentences for the reference page; or NULL */
};

struct command_group {
    const char *title;
    const struct command *commands; /* up to an entry without a name */
};
/* Call it once, before any other function. `groups` is static, and ends with an entry without a title. */
void commands_register(const struct command_group *groups);
const struct command_group *command_groups(void);

/* Ignores case. NULL: there is none. */
const struct command *command_find(struct bytes name);

enum command_lookup { COMMAND_FOUND, COMMAND_UNKNOWN, COMMAND_WRONG_ARITY };
/* Finds the command or subcommand, and checks the arity. On failure, it writes Redis's error to
 * `errors` unless that is NULL. */
enum command_lookup command_lookup(size_t argc, const struct bytes *argv, struct reply *errors,
                                   const struct command **out);
void command_visit_keys(const struct command *command, size_t argc, const struct bytes *argv,
                        void (*visit)(void *context, struct bytes key), void *context);
/* Applies tx_prefetch to the keys that the call will read. */
void command_prefetch(struct call *call);
/* Prefetches, runs call->command and frees its scratch memory. */
void command_run(struct call *call);

#endif
