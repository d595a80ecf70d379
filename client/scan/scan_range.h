/* Which keys a scan is about, and the cursor that says how far it came. Pure; any thread. */
#ifndef CLIENT_SCAN_RANGE_H
#define CLIENT_SCAN_RANGE_H

#include "base/bytes.h"
#include "base/error.h"
#include "client/shardkv.h"

/* Keys in (after, before), as Kv.Scan takes bounds. Empty: none on this side. */
struct scan_range {
    struct buf after;
    struct buf before;
    struct buf from; /* the key that follows `after` */
    struct buf tag; /* only keys with this {tag}; empty: any */
    /* the tag that all its keys have, asked for or not; empty: they have several */
    struct buf hashed;
    bool backward;
    bool empty; /* no key can be in it */
};

/* Copies a program's options, which may be NULL or of another version. In *out, only `from`, `to` and
 * `backward` are set, and not their other names. ERR_INVALID: `why` has the reason. */
int scan_options_take(const struct skv_scan_options *given, struct skv_scan_options *out, char *why,
                      size_t why_size) MUST_USE;

/* The range that such options name, without their cursor. ERR_INVALID, ERR_TOO_LARGE: `why` says what is wrong.
 * In either case scan_range_deinit it. */
int scan_range_init(struct scan_range *range, const struct skv_scan_options *options, char *why,
                    size_t why_size) MUST_USE;
void scan_range_deinit(struct scan_range *range);

/* True when all its keys lie in one shard. */
bool scan_range_one_shard(const struct scan_range *range, uint32_t shard_count, uint32_t *shard);
bool scan_range_has_tag(const struct scan_range *range, struct bytes key);

/* Replaces `out`. `last`: the key of the last row given; empty: none yet. */
void scan_cursor_encode(const struct scan_range *range, struct bytes last, struct buf *out);
/* ERR_INVALID: not a cursor of a scan over this range. `last` is a view into `cursor`. */
int scan_cursor_decode(const struct scan_range *range, struct bytes cursor,
                       struct bytes *last) MUST_USE;

#endif
