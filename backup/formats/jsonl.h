/* Rows as JSON objects: {"key": "...", "value": "..."}; bytes that are not UTF-8 stand in base64
 * under "key_base64" and "value_base64". A number, true or false as a value is taken as it is
 * written, digit by digit. A row that is to expire has "ttl_ms", too (ttl_field.h). */
#ifndef CLIENT_CTL_JSONL_H
#define CLIENT_CTL_JSONL_H

#include "base/bytes.h"
#include "base/error.h"
#include <stdio.h>

/* Whose objects these are. The other stores write base64 under the plain names. */
enum jsonl_dialect {
    JSONL_PLAIN,
    JSONL_ETCD,   /* key and value in base64, an empty value left out; revisions beside them */
    JSONL_CONSUL, /* the value in base64, or null for none; flags beside it */
    JSONL_JOB,    /* as PLAIN, but not to be stored: of any size, the key may be empty */
};

enum { JSONL_NAME_BYTES_MAX = 48 };

struct jsonl_row {
    struct buf key;
    struct buf value;
    uint64_t ttl_ms;                    /* 0: it does not expire */
    /* The names of the members that are not stored, each followed by NUL. The dialect's own
     * bookkeeping is omitted, and so are members that are null, empty or 0. */
    struct buf ignored;
    bool has_revision;                  /* which only etcd writes */
};

/* Replaces what `out` holds. ERR_INVALID: `why` says what is wrong with the object. */
int jsonl_parse(struct bytes line, struct jsonl_row *out, char *why, size_t why_size) MUST_USE;
int jsonl_parse_as(enum jsonl_dialect dialect, struct bytes line, struct jsonl_row *out, char *why,
                   size_t why_size) MUST_USE;
void jsonl_row_deinit(struct jsonl_row *row);

/* Whose object it seems to be by its members; JSONL_PLAIN when it is none at all. */
enum jsonl_dialect jsonl_guess(struct bytes line);

/* One line; `value` NULL: the key alone. ERR_IO. */
int jsonl_print(FILE *out, struct bytes key, const struct bytes *value) MUST_USE;
/* The same of one that expires; `ttl_ms` 0: it does not. */
int jsonl_print_ttl(FILE *out, struct bytes key, const struct bytes *value,
                    uint64_t ttl_ms) MUST_USE;

#endif
