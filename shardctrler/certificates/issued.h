/* The controller leader's list of the certificates that users have. It remembers its changes, so
 * that only those are replicated (record_table.h). Pure; not thread-safe.
 *
 * A record is an IssuedRecord of proto/control.proto: a certificate, or a *summary* of records that
 * did not fit. */
#ifndef SHARDCTRLER_CERTIFICATES_ISSUED_H
#define SHARDCTRLER_CERTIFICATES_ISSUED_H

#include "cluster/policy/revocations.h"
#include "shardctrler/certificates/record_table.h"

#include <jansson.h>

enum {
    ISSUED_MAX = 24576,     /* without summaries, as the next */
    ISSUED_MAX_V0_4 = 4096, /* while the records are stored in the topology */
    ISSUED_RECORD_BYTES_MAX = 460,
    ISSUED_BYTES_MAX = 11 * 1024 * 1024, /* of all records, with the CA and the summaries */
};

/* A record with its fields extracted, because most work is a pass over all records. */
struct issued {
    json_t *json; /* holds the strings, which are "" if missing */
    uint64_t id;  /* in the record table; 0: not stored there */
    const char *user;
    const char *ca;
    const char *host;
    struct certificate_id certificate; /* its serial is "" if the record has no valid one */
    uint64_t expires_ms;
    uint64_t last_ms; /* differs from expires_ms only in a summary */
    uint64_t count;   /* 0: not a summary */
    bool is_renewed;
    uint64_t valid_version; /* of rules that had its user and had not revoked it; 0: none */
};

/* It is empty when zeroed. */
struct issued_list {
    ARRAY(struct issued *) records; /* soonest expiry first */
    uint64_t last_id;
    struct buf removals; /* edits */
};

/* The result borrows `json`. */
struct issued issued_of_json(json_t *json);
bool issued_has_same_key(const struct issued *a, const struct issued *b);

void issued_list_clear(struct issued_list *list);
/* Adds the records of an encoded table. */
void issued_list_load(struct issued_list *list, struct bytes table);
/* takes `json` */
void issued_list_add(struct issued_list *list, json_t *json);
void issued_list_remove(struct issued_list *list, size_t index);
void issued_list_mark_renewed(struct issued_list *list, size_t index);
/* Appends the edits since the last call. If they are not replicated, load the list again. */
void issued_list_take_edits(struct issued_list *list, struct buf *out);
/* gives an array of the records. */
json_t *issued_list_json(const struct issued_list *list);

#endif
