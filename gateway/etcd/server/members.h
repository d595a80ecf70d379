/* The gateways among which a client can fail over. Each one renews a row that outlives it by a day,
 * so that clients keep its address through an outage. roster.h chooses which rows are listed. */
#ifndef GATEWAY_ETCD_SERVER_MEMBERS_H
#define GATEWAY_ETCD_SERVER_MEMBERS_H

#include "client/shardkv.h"
#include "gateway/etcd/wire/codec.h"
#include "gateway/etcd/wire/errors.h"
#include "gateway/etcd/wire/messages.h"

/* Call it once the port is open. */
void etcd_members_join(struct skv_client *client);
/* Of this gateway. It depends only on its URL. */
uint64_t etcd_member_id(void);
/* Suspends, and sets the members in `response`. During an outage, it gives the last known ones, unless
 * the list must be linearizable. */
enum etcd_error etcd_members_list(bool is_linearizable, struct message_arena *arena,
                                  struct etcd_member_list_response *response);

#endif
