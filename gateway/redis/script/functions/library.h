/* A library's code, and the functions that it registers.
 *
 * A Lua state keeps an instance of a library for each user: the callbacks from one run of its top level.
 * Concurrent calls and other gateways use other instances, and a transaction can repeat a call. So a call
 * that changes the library's variables fails, unless the code has the line LIBRARY_UNSHARED_LINE. */
#ifndef REDIS_SCRIPT_FUNCTIONS_LIBRARY_H
#define REDIS_SCRIPT_FUNCTIONS_LIBRARY_H

#include "gateway/redis/script/sources.h"
#include "gateway/redis/script/vm.h"

#define LIBRARY_UNSHARED_LINE "-- shardkv: unshared-variables"

struct function {
    struct function *next;
    struct bytes name;
    struct bytes description; /* `data` is NULL if there is none */
    uint32_t flags;           /* invoke.h */
};

/* All of it is in the run's memory, or in the command's arguments. */
struct library {
    struct library *next;
    struct bytes name;
    struct script_id id; /* of the code */
    struct bytes code;   /* for a stored library, use catalog_code */
    struct function *functions;
    size_t function_count;
    struct object *catalog; /* that stores it, or NULL */
};

/* After NULL or false, these have replied with an error. */

/* Reads the name from the first line. */
struct library *library_parse(struct call *call, struct bytes code);
/* Runs the top level, and sets `functions`. */
bool library_load(struct call *call, struct library *library);

/* An instance is an array: the code's ID, the callbacks by name, and the copies of variables.h, or nil
 * if the variables may change. */
enum { INSTANCE_ID = 1, INSTANCE_CALLBACKS, INSTANCE_COPIES };
/* Pushes the current user's instance. False, without a reply: this state has none. */
bool library_find_instance(struct vm *vm, const struct library *library);
/* Pushes a new one, which replaces that of older code. `code` must be set. */
bool library_create_instance(struct vm *vm, const struct library *library, struct reply *errors);

/* ---- registration.c ---- */

/* What redis.register_function does. It adds each function to `library`, unless that is NULL. */
struct registrar {
    struct library *library;
    struct function *last;
};
/* Replaces the compiled code on the stack with a table of its callbacks by name. False: with an error. */
bool library__register(struct vm *vm, struct registrar *registrar);
bool library__is_name(struct bytes name);
#define LIBRARY_NAME_RULE                                                                          \
    "Library names can only contain letters, numbers, or underscores(_) and must be at least one " \
    "character long"

#endif
