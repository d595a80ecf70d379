/* Rows by key: what get --prefix, ls and count share. Thread: main. */
#ifndef CLIENT_CTL_LIST_H
#define CLIENT_CTL_LIST_H

#include "shardctl/ctl.h"
#include "backup/formats/encoding.h"

struct list_flags {
    bool prefix, from_key;
    bool keys_only;
    bool reverse;
    bool consistent;
    bool internal;
    const char *start, *end; /* still encoded; NULL: no such bound */
    uint64_t limit;
    bool hex, base64; /* of ls and count; a get has its own */
};
enum { LIST_FLAG_COUNT = 9 };
/* The flags of a get that is about many rows. */
void list_flags_of_get(struct list_flags *flags, struct flag rows[LIST_FLAG_COUNT]);
/* Only --start or --end select the rows, so a get takes no KEY. */
bool list_is_range(const struct list_flags *flags);
/* True when any of them was given; *code: not CTL_DONE when they do not go together, said already. */
bool list_is_wanted(const struct ctl *ctl, const struct list_flags *flags, int *code);
/* get KEY --prefix, get KEY --from-key, get --start=KEY --end=KEY. */
int list_get(struct ctl *ctl, const struct list_flags *flags, enum encoding encoding,
             struct bytes key);

/* get KEY KEY ...: those that there are, all as of one moment. */
int list_get_keys(struct ctl *ctl, enum encoding encoding, const struct skv_key *keys,
                  uint32_t count);

/* {"key": ..., "value": ..., "version": ...}; names end with _base64 where the bytes are no text, or are
 * wanted so. `value` NULL: left out. gives */
json_t *list_row_json(enum encoding encoding, struct bytes key, const struct bytes *value,
                      uint64_t version);

/* Prints a key or a value of a listing, and a newline. */
void list_print_line(enum encoding encoding, struct bytes field, struct buf *scratch);
/* For a prefix that has matched no key. Users of redis-cli end it with *, and must not conclude that
 * there are no such keys. Returns an exit code. */
int list_refuse_pattern(const struct ctl *ctl, struct bytes prefix);

#endif
