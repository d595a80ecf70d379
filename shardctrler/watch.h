/* Pushes configs to those who watch: each gets every config from a number on, in order (or only
 * the newest ones); servers of the cluster get users and roles, too. Only a leader has watchers;
 * when it stops leading, each is told and its stream ends, so that it looks for the new one.
 * Thread-safe. */
#ifndef SHARDCTRLER_WATCH_H
#define SHARDCTRLER_WATCH_H

#include "base/rpc/rpc.h"
#include "shardctrler/config_machine.h"

struct auth;
struct watch_hub;

/* Of Watch, Query, Status and Report. Decoding megabytes of unknown fields would stall a thread. */
enum { READ_REQUEST_BYTES_MAX = 256 * 1024 };

/* `auth`: who may go on watching, and who may know the roles; NULL: everybody. gives */
struct watch_hub *watch_hub_create(struct config_machine *machine, uint64_t cluster_id,
                                   struct auth *auth);
struct node;
/* Before the server starts. */
void watch_hub_set_node(struct watch_hub *hub, struct node *node);
struct worker;
/* The thread that sends to clients; it must have no other jobs. NULL: the calling thread sends. */
void watch_hub_set_worker(struct watch_hub *hub, struct worker *worker);
/* While held, servers receive nothing: a log that is still being replayed may lack the roles. */
void watch_hub_hold_servers(struct watch_hub *hub, bool held);
/* Queries share it. It lives as long as the hub. */
struct update_cache *watch_hub_updates(struct watch_hub *hub);
void watch_hub_destroy(
    struct watch_hub *hub); /* after the server was shut down: no stream is left */
struct rpc_stream_events watch_hub_events(void); /* the context is the hub */
/* A config was made or the roles were changed, or may have been. */
void watch_hub_push(struct watch_hub *hub);
/* leading false: every watcher is told NOT_LEADER with `leader_address` ("" if unknown) and ended. */
void watch_hub_set_leading(struct watch_hub *hub, bool leading, const char *leader_address);

struct msg_response_header;
/* Puts the addresses of all controllers into the route, so that clients follow membership changes. */
void watch_list_controllers(struct node *node, struct msg_response_header *header);

#endif
