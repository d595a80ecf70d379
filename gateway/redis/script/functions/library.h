/* A library's code, and the functions that it registers.
 *
 * A Lua state caches only the compiled code. Each FCALL runs the library's top level again, and so gets
 * fresh upvalues: nothing passes from one user to another, or from a discarded run to its repetition. */
#ifndef REDIS_SCRIPT_FUNCTIONS_LIBRARY_H
#define REDIS_SCRIPT_FUNCTIONS_LIBRARY_H

#include "gateway/redis/script/sources.h"
#include "gateway/redis/script/vm.h"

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

/* Whether this state has compiled the library for the current user. If not, `code` must be set. */
bool library_is_compiled(struct vm *vm, const struct library *library);
/* Pushes the callback of the function with exactly this name. */
bool library_push_callback(struct vm *vm, const struct library *library, struct bytes name,
                           struct reply *errors);

/* ---- registration.c ---- */

/* What redis.register_function does. It adds each function to `library`, unless that is NULL. */
struct registrar {
    struct library *library;
    struct function *last;
    struct bytes wanted; /* otherwise it ignores the functions with another name */
};
/* Replaces the compiled code on the stack with a table of its callbacks by name. False: with an error. */
bool library__register(struct vm *vm, struct registrar *registrar);
bool library__is_name(struct bytes name);
#define LIBRARY_NAME_RULE                                                                          \
    "Library names can only contain letters, numbers, or underscores(_) and must be at least one " \
    "character long"

#endif
