/* What a request is about: the keys it reads and writes, and words for the audit log. Pure. */
#ifndef AUTH_REQUEST_H
#define AUTH_REQUEST_H

#include "cluster/policy/roles.h"
#include "proto/command.h"
#include "proto/methods.h"

struct request_method {
    const char *name; /* of proto/methods.h */
    enum method_for whom;
    enum op_kind kind; /* of an operation on a key; 0: another method */
};
/* NULL: no table has it. */
const struct request_method *request_method_find(const char *name);

/* Keys, and what is done with them. */
struct claim {
    enum right right; /* or several: any of them is enough */
    bool or_server;   /* servers of the cluster may do it, too */
    bool is_key;      /* range.prefix is one key, not a prefix */
    bool keys_only;   /* a scan that returns no values */
    struct roles_range range;
};
/* False: no more are wanted. */
typedef bool (*claim_fn)(void *context, const struct claim *claim);

/* All that an operation does; a transaction has one for each step. ERR_INVALID: it is not one. */
int request_op_claims(const struct op *op, claim_fn take, void *context) MUST_USE;
/* The same of a call whose method is METHOD_FOR_KEYS, but not of a stream's messages. What the
 * decoder of its message refuses it with. */
int request_claims(const struct request_method *method, struct bytes request, claim_fn take,
                   void *context) MUST_USE;

/* What an administrator asks for, in a few words: never a value or a secret. "" when the method
 * says it all, or the request cannot be read. */
void request_describe(const struct request_method *method, struct bytes request, char *out,
                      size_t size);

#endif
