/* Carries the access rules along with Raft traffic, so that rows never travel ahead of their rules.
 *
 * Every frame has a stamp that identifies the sender's rules. The sender adds the rules themselves
 * while the receiver's last stamp shows that it needs them. A receiver that needs them drops frames
 * that lack them. So a replica has the rules of every member whose entries, snapshot or vote it has
 * received, and a new leader has the newest rules of a majority.
 *
 * These are protobuf fields appended to the encoded message, which servers without TLS skip:
 *   70  stamp: u8 confirmed, u8 provisional, u8 enabled, varint version, u64 foundation,
 *       varint inherited_version, u64 hash of the secret, and from 0.5.0 u8 enum roles_reader
 *   71  rules: roles_encode's bytes, or the deltas since the receiver's stamp
 *   72  the sender's vouchers (vouchers.h)
 *
 * One thread at a time. Nothing here blocks. */
#ifndef AUTH_RULES_EXCHANGE_H
#define AUTH_RULES_EXCHANGE_H

#include "server/auth/auth.h"

struct msg_frame;
struct rules_exchange;

struct rules_exchange *rules_exchange_create(struct auth *auth, uint64_t cluster_id); /* gives */
void rules_exchange_destroy(struct rules_exchange *exchange); /* NULL is fine */
void rules_exchange_send(struct rules_exchange *exchange, uint64_t peer_id, struct buf *frame);
/* `instance_id` is that of this replica's group; 0: it has none. False: drop the frame. */
bool rules_exchange_receive(struct rules_exchange *exchange, uint64_t instance_id,
                            const struct msg_frame *frame);

/* Stamps a migration request. The source refuses it while this server lacks its rules. Any thread. */
void rules_exchange_stamp(struct auth *auth, struct buf *request);

#endif
