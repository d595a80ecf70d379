/* shardctl cert issue: a client certificate from the cluster's built-in CA. Thread: main. */
#ifndef SHARDCTL_NODE_ISSUE_H
#define SHARDCTL_NODE_ISSUE_H

#include "shardctl/ctl.h"

struct issue_options {
    const char *user;
    const char *host; /* NULL: the certificate is only for a client */
    const char *dir;
    /* NULL, or what replaces USER in the files' names. Another user's key is then not kept. */
    const char *file_stem;
    uint64_t ttl_ns;
    bool is_silent; /* prints only errors */
};

/* Writes ca.pem, USER.pem and USER.key to `dir`. The user's existing key is kept, so that a running
 * client loads the new certificate by itself. Returns the exit code. */
int issue_certificate(struct ctl *ctl, const struct issue_options *options);

#endif
