/* Lets this project's programs write the gateways' rows (proto/keys/gateway_keys.h). The shared library does
 * not export it. Thread-safe. */
#ifndef CLIENT_ACCESS_WRITER_H
#define CLIENT_ACCESS_WRITER_H

#include "client/shardkv.h"
#include "proto/keys/gateway_keys.h"

/* Call it before the client's first write. Never call it for a client that writes keys of a user's choice. */
void client_declare_gateway(struct skv_client *client);
/* WRITER_APPLICATION until then. */
enum writer client_writer(struct skv_client *client);

#endif
