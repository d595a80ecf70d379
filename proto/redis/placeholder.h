/* Recognizes the head that stands for an absent key (gateway/redis/storage/placeholder.h). */
#ifndef PROTO_REDIS_PLACEHOLDER_H
#define PROTO_REDIS_PLACEHOLDER_H

#include "proto/redis/head_row.h"

/* A held string. Gateways of 0.3 ignore deadlines, but refuse a held head. */
enum { REDIS_PLACEHOLDER_TAG = REDIS_TAG_EXPIRES | 0x09, REDIS_PLACEHOLDER_DEADLINE_MS = 1 };

/* Any value is safe, and its first nine bytes suffice. */
static inline bool redis_head_is_placeholder(struct bytes value)
{
    return value.size > 0 && value.data[0] == REDIS_PLACEHOLDER_TAG &&
           redis_head_deadline(value) == REDIS_PLACEHOLDER_DEADLINE_MS;
}

#endif
