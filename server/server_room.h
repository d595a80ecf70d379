/* How much room the disk of --data has, for the replica (replica_room.c). Called by server_main.c alone; main thread. */
#ifndef RAFT_NODE_SERVER_ROOM_H
#define RAFT_NODE_SERVER_ROOM_H

#include "server/server_main.h"

/* What is kept free, of --disk-reserve, on a disk of this size. */
uint64_t server_room_reserve(uint64_t asked_bytes, uint64_t disk_bytes);
/* What so much free space is. Once there was less, a little more than the bound is needed to get out of it, or every
 * merge of tables would change it. */
enum node_room server_room_judge(uint64_t free_bytes, uint64_t reserve_bytes,
                                 enum node_room before);

/* Sizes the Raft log in server->node. An automatic flush size grows to the memtable's, and all sizes
 * shrink to what a small disk has space for. */
void server_room_fit_log(struct server *server);
/* The same for a disk of the given size. */
void server_room_fit_log_to(struct server *server, uint64_t disk_bytes);

/* Looks, and tells the node. Gives the time until it wants to look again: no disk is so fast that it would be full by
 * then. */
uint64_t server_room_tend(const struct server *server, struct node *node, enum node_room *room);

#endif
