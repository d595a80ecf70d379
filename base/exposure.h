/* The one rule for every listener, and for every connection that carries a password or token:
 * beyond loopback it needs TLS and authentication, unless the operator has passed --insecure.
 *
 * Programs check their settings with it before they open anything. The only port that it does not
 * govern is a node's enrollment port, which serves machines that have no certificate yet. That port
 * carries no secret and no data (cluster/control/join_token.h).
 *
 * Thread-safe. Resolving a name may block. */
#ifndef BASE_EXPOSURE_H
#define BASE_EXPOSURE_H

#include "base/error.h"

#include <stdbool.h>
#include <stddef.h>

#define EXPOSURE_VARIABLE "SHARDKV_INSECURE"

/* The row of --insecure in a listening program's table of flags. `value` points to a bool. */
#define EXPOSURE_FLAG(value)                                                                       \
    {                                                                                              \
        "insecure", FLAG_BOOL, (value), 0, 0, false, EXPOSURE_VARIABLE, NULL,                      \
            "allow listening beyond loopback without TLS and authentication; every machine that "  \
            "can connect then has access"                                                          \
    }

/* The same for a program that logs in to another server. */
#define EXPOSURE_PASSWORD_FLAG(value)                                                              \
    {                                                                                              \
        "insecure", FLAG_BOOL, (value), 0, 0, false, EXPOSURE_VARIABLE, NULL,                      \
            "allow sending a password beyond loopback without TLS"                                 \
    }

#define EXPOSURE_PASSWORD_REFUSAL                                                                  \
    "the password would cross the network in plaintext; use TLS, or pass --insecure on a trusted " \
    "network"
#define EXPOSURE_SET_TLS_FILES "set --tls-ca, --tls-cert and --tls-key"

/* Whether the rule demands TLS and authentication at this HOST:PORT. A name that does not resolve
 * counts as beyond loopback. */
bool exposure_needs_protection(const char *address, bool insecure);

/* For code that has no flags: whether the process has EXPOSURE_VARIABLE set to true. */
bool exposure_is_waived(void);

struct listener {
    const char *flag;    /* that has set the address, with its dashes */
    const char *address; /* as it will be bound; NULL: the listener is disabled */
    bool is_protected;   /* it requires TLS, and a certificate or token */
    const char *remedy;  /* how to protect it, as an instruction */
};

/* ERR_INVALID: one of the listeners breaks the rule, and `why` explains. */
int exposure_check(const struct listener *listeners, size_t count, bool insecure, char *why,
                   size_t why_size) MUST_USE;

#endif
