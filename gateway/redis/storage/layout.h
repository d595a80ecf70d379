/* The keys of the rows that hold Redis data (docs/internals/redis-gateway.md). Any thread.
 *
 *   head       PREFIX DB ":" KEY                 a 00 byte in KEY is written as 00 FF
 *   auxiliary  HEAD 00 01 [ "{" HEAD "}" ] KIND COMMIT NUMBER
 *   other      PREFIX, followed by something other than a DB: channels, scripts, cursors
 *
 * proto/redis/convention.c reserves each of these. Add a new kind of row there too.
 *
 * All rows of a Redis key start with its head, so permissions and quotas on a prefix cover them,
 * and a scan returns them right after the head. The optional tag puts them in the head's shard. */
#ifndef REDIS_STORAGE_LAYOUT_H
#define REDIS_STORAGE_LAYOUT_H

#include "gateway/redis/storage/tree.h"
#include "proto/keys/gateway_keys.h"

#define LAYOUT_PREFIX_DEFAULT GATEWAY_KEYS_REDIS_PREFIX
#define LAYOUT_FUNCTIONS_TAG  "{function}"

enum {
    LAYOUT_DATABASES = 16,
    /* The database of function catalogs, which clients cannot select. Its DB is the tag above. */
    LAYOUT_FUNCTIONS = LAYOUT_DATABASES,
    LAYOUT_PREFIX_BYTES_MAX = 64,
    LAYOUT_KEY_BYTES_MAX = 4000, /* of a Redis key, where a 00 byte counts twice */
};

enum row_kind {
    ROW_HEAD = 'h',
    ROW_PAGE = 'p',
    /* Gateways of version 0.3 may have left these two. */
    ROW_LEASE = 'l',    /* has no effect, and expires */
    ROW_DECISION = 'd', /* legacy/intents.h */
};

struct row_name {
    enum row_kind kind;
    uint32_t db;
    struct bytes head; /* a view into the row's key */
    struct page_id id; /* of an auxiliary row; `number` is 0 except for pages */
};

/* Call it at most once, at startup. False: the prefix is empty, too long, or contains a brace. */
bool layout_set_prefix(const char *prefix);
const char *layout_prefix(void);

bool layout_key_fits(struct bytes key);
uint64_t layout_hash(uint32_t db, struct bytes key); /* for tables in memory */
/* These append. The head of a prefix of a key is a prefix of that key's head. */
void layout_head(struct buf *out, uint32_t db, struct bytes key);
void layout_auxiliary_prefix(struct buf *out, struct bytes head);
void layout_auxiliary(struct buf *out, struct bytes head, enum row_kind kind, struct page_id id);
void layout_key_of_head(struct buf *out, struct bytes head);

/* False: it is neither a head nor an auxiliary row. */
bool layout_parse(struct bytes row_key, struct row_name *out);

/* Only intents (legacy/intents.h) have a longer TTL. */
#define LAYOUT_TTL_MS_MAX (90LL * 365 * 24 * 3600 * 1000)
/* The sweeper reads such heads: intents, and hashes that have field TTLs but never expire as a
 * whole, whose rows get LAYOUT_TTL_MS_MAX. */
static inline bool layout_is_marked(uint64_t ttl_ms)
{
    return ttl_ms > LAYOUT_TTL_MS_MAX / 2;
}

#endif
