/* Maps a client's certificate or token to a keyspace. The cluster decides, and the gateway asks again
 * every second. */
#ifndef GATEWAY_ETCD_ACCESS_ACCESS_H
#define GATEWAY_ETCD_ACCESS_ACCESS_H

#include "gateway/etcd/wire/errors.h"
#include "proto/etcd/rows.h"

#include <openssl/types.h>

struct etcd_access_options {
    struct skv_client *client;
    const char *default_keyspace; /* must stay valid */
    bool allows_anonymous;
    bool has_passwords; /* the cluster has TLS, and thus users */
    uint32_t timeout_ms;
};
void etcd_access_init(const struct etcd_access_options *options);
bool etcd_access_has_passwords(void);

/* Connections with the same credential share one. Its fields change when the access rules do. */
struct etcd_access {
    struct etcd_status refusal; /* code 0: the client may read the keyspace */
    bool may_write;
    uint64_t account;
    char keyspace[ETCD_NAME_BYTES_MAX + 1];
};

/* Suspends, and gives a reference. The TLS handshake has verified `certificate`; NULL: there is none. */
struct etcd_access *etcd_access_acquire(X509 *certificate);
/* The same for a token from etcd_password_token, which has not been verified. */
struct etcd_access *etcd_access_acquire_token(struct bytes token);
void etcd_access_release(struct etcd_access *access);
/* Suspends until no verdict is older than this call. False: the cluster has not answered in time. */
bool etcd_access_refresh(void);

#endif
