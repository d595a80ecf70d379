/* Which keys are asked for most often, by a sample of the operations: about HOT_KEYS_SAMPLES of each span between two looks,
 * however many there are. Any thread. */
#ifndef SHARDKV_SERVICE_HOT_KEYS_H
#define SHARDKV_SERVICE_HOT_KEYS_H

#include "base/bytes.h"
#include "proto/messages/messages.h"

struct hot_keys;

enum { HOT_KEYS_SAMPLES = 1024 };
/* Looks that follow each other sooner see the same span, so that several may look. */
#define HOT_KEYS_SPAN_NS (1000 * 1000 * 1000ull)

struct hot_keys *hot_keys_create(void); /* gives */
void hot_keys_destroy(struct hot_keys *keys);

/* `count` operations have come: which of them is to be given to hot_keys_take, from 0 on; `count`: none is. */
uint64_t hot_keys_pick(struct hot_keys *keys, uint64_t count);
void hot_keys_take(struct hot_keys *keys, struct bytes key);

/* The keys that stand out, the hottest first; returns how many. Keys of more than HOT_KEY_BYTES_MAX count for the others'
 * shares alone. */
uint32_t hot_keys_look(struct hot_keys *keys, uint64_t now_ns,
                       struct msg_hot_key out[HOT_KEYS_MAX]);

#endif
