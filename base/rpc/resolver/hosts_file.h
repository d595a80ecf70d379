/* Resolves names from the hosts file without a name server. Any thread.
 *
 * gRPC looks up a name's IPv4 and IPv6 addresses separately, and waits for both. If the hosts file
 * has only one family, it therefore waits for the name server. Its other resolver, getaddrinfo,
 * cannot be canceled, and selecting it would affect the application's own channels. */
#ifndef RPC_HOSTS_FILE_H
#define RPC_HOSTS_FILE_H

/* gives a numeric gRPC target for `address`, which is "NAME:PORT". Returns NULL if gRPC should
 * resolve the name: the file at `path` lists it with neither address family, or with both. */
char *rpc__hosts_file_target(const char *path, const char *address);

#endif
