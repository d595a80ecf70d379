/* The rpc of a client process, with TLS from files and a token when there are any. */
#ifndef CLIENT_CLIENT_RPC_H
#define CLIENT_CLIENT_RPC_H

#include "base/error.h"
#include <stdbool.h>
#include <stddef.h>

struct buf;
struct rpc;

struct client_tls_files {
    const char *ca, *certificate, *key; /* PEM; all NULL: plaintext */
    const char *token, *token_file;     /* of the user; with neither, that of SHARDKV_TOKEN */
    bool ignores_token_variable;        /* for calls that no user makes, such as enrollment */
};
/* Replaces *out with the token as a string, or with "" if none is configured. A blank or malformed
 * token is an error, and `why` does not quote it. The caller wipes *out. */
int client_token_read(const struct client_tls_files *files, struct buf *out, char *why,
                      size_t why_size) MUST_USE;
/* ERR_INVALID: only some of the files are named, or a token without them. `why` says what is
 * wrong. gives *out. */
int client__rpc_create(const struct client_tls_files *files, struct rpc **out, char *why,
                       size_t why_size) MUST_USE;
/* The part of the core's words about a failed connection that a person wants: "Connection refused".
 * A view of `text`. */
const char *client__plain_text(const char *text);

#endif
