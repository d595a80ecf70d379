/* Describes a client's certificate to the cluster. Pure. */
#ifndef GATEWAY_ETCD_ACCESS_IDENTITY_H
#define GATEWAY_ETCD_ACCESS_IDENTITY_H

#include "base/bytes.h"

#include <openssl/types.h>

/* Appends the encoding of server/auth/forwarded.h. Returns the account of the certificate's name. */
uint64_t etcd_identity_encode(X509 *x509, struct buf *out);

#endif
