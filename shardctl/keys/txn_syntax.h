/* Parses one step of `shardctl txn`. No state; any thread.
 *
 * A key is a word or a quoted string. A value is one quoted string, or else the rest of the step
 * exactly as it was typed. --ttl and --keep-ttl may stand before or after the key and the value.
 * An unquoted value is refused if it seems to contain another step or an unsupported option. */
#ifndef SHARDCTL_KEYS_TXN_SYNTAX_H
#define SHARDCTL_KEYS_TXN_SYNTAX_H

#include "base/bytes.h"
#include "client/shardkv.h"

struct typed_step {
    enum skv_step_kind kind; /* a put is SKV_THEN_PUT, whatever its TTL options */
    struct buf key, value;
    uint64_t version;
    int64_t delta;
    uint64_t ttl_ms;
    bool keep_ttl;
    bool quoted_key, quoted_value;
};

/* Returns NULL, or the reason in static storage. With `literal`, quotes and options are data.
 * Call typed_step_deinit in either case. */
const char *typed_step_parse(const char *text, bool literal, struct typed_step *out);
void typed_step_deinit(struct typed_step *step);

#endif
