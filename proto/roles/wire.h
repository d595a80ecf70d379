/* Requests for a part of the access rules, and updates of the rules. Pure.
 *
 * An *update* is u8 kind, varint version (after it), sized body. The body of ROLES_UPDATE_FULL is
 * roles_encode's bytes, and that of ROLES_UPDATE_DELTA is in cluster/policy/roles/delta.h. No kind
 * is a `roles_format`, so the first byte distinguishes a list of updates from encoded rules. */
#ifndef PROTO_ROLES_WIRE_H
#define PROTO_ROLES_WIRE_H

#include "base/codec.h"
#include "proto/generated/shardkv.h"

/* WatchRequest.roles_reader. Each includes the ones before it. */
enum roles_reader {
    ROLES_READER_V0_4 = 0,
    ROLES_READER_LARGE = 1,  /* rules beyond the limits of 0.4.0 */
    ROLES_READER_DELTAS = 2, /* a list of deltas in place of the rules */
};

/* Of a QueryRolesRequest: see roles_excerpt. "" selects none. */
struct roles_filter {
    char user[ROLES_NAME_BYTES_MAX];
    char role[ROLES_NAME_BYTES_MAX];
};
/* Cuts names that are too long for any user or role. */
struct roles_filter roles_filter_of(const char *user, const char *role);
/* The request borrows from the filter. */
void roles_filter_to_request(const struct roles_filter *filter,
                             struct msg_query_roles_request *request);
/* False: the request has none, and asks for all rules. */
bool roles_filter_of_request(const struct msg_query_roles_request *request,
                             struct roles_filter *out);

enum roles_update_kind { ROLES_UPDATE_FULL = 0x80, ROLES_UPDATE_DELTA = 0x81 };
struct roles_update {
    enum roles_update_kind kind;
    uint64_t version;
    struct bytes body;
};
void roles_update_encode(const struct roles_update *update, struct buf *out);
/* False at the end of the list, or if it is malformed. `out` borrows from the list. */
bool roles_update_next(struct reader *list, struct roles_update *out);

/* A `message` is either encoded rules or a list of updates. */
bool roles_message_is_list(struct bytes message);
/* The version that it leads to; 0 if it is unreadable. */
uint64_t roles_message_version(struct bytes message);
/* Adds it to a list of updates that wait to be applied. Encoded rules replace the list. */
void roles_message_queue(struct buf *list, struct bytes message);

#endif
