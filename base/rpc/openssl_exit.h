/* OpenSSL frees its state at exit, although gRPC's threads may still use it. Only its first user can
 * turn that off. */
#ifndef BASE_RPC_OPENSSL_EXIT_H
#define BASE_RPC_OPENSSL_EXIT_H

/* A program that uses OpenSSL before it creates an rpc with TLS must call this first. */
void rpc_keep_openssl_at_exit(void);

#endif
