/* The rows of an etcd keyspace (docs/internals/etcd-gateway.md). Pure. */
#ifndef PROTO_ETCD_ROWS_H
#define PROTO_ETCD_ROWS_H

#include "base/bytes.h"

#define ETCD_DEFAULT_KEYSPACE "default"
/* The rows in which gateways advertise their URLs. No keyspace can have this name. */
#define ETCD_MEMBERS_PREFIX "etcd:{@gateways}"
enum { ETCD_NAME_BYTES_MAX = 63, ETCD_TURNS_MAX = 8 };

/* Letters, digits, '-', '_' and '.'. */
bool etcd_name_is_valid(struct bytes name);

enum etcd_row_kind {
    ETCD_ROW_HEAD = 'h',
    ETCD_ROW_LEASE = 'l',  /* by lease ID */
    ETCD_ROW_RECORD = 'r', /* by position */
    ETCD_ROW_TURN = 't',   /* by gateway ID */
    ETCD_ROW_VALUE = 'v',  /* by position */
};
/* These append. The prefix is "etcd:{NAME}". A number has 16 hex digits; the head has none. */
void etcd_row_prefix(struct bytes name, struct buf *out);
void etcd_row_key(struct bytes name, enum etcd_row_kind kind, uint64_t number, struct buf *out);
bool etcd_row_parse(struct bytes key, struct bytes *name, enum etcd_row_kind *kind,
                    uint64_t *number);

/* When gateways compact by themselves. With every kind but MANUAL, they also do when space runs short. */
enum etcd_retention_kind {
    ETCD_RETENTION_AUTO,
    ETCD_RETENTION_MANUAL,
    ETCD_RETENTION_REVISIONS,
    ETCD_RETENTION_TIME,
};
#define ETCD_RETENTION_AMOUNT_MAX (UINT64_C(1) << 50)

struct etcd_retention {
    enum etcd_retention_kind kind; /* any but AUTO needs NODE_LEVEL_V0_5 */
    uint64_t amount;               /* revisions or milliseconds to keep; otherwise 0 */
};

struct etcd_head {
    uint64_t id;       /* etcd's cluster ID; constant */
    uint64_t epoch;    /* random; a gateway reloads when it changes */
    uint64_t position; /* of the next record */
    int64_t revision;
    int64_t compacted;
    /* The garbage at this revision and position (etcd_index_garbage) has been deleted. */
    int64_t swept_revision;
    uint64_t swept;
    uint64_t importing_from; /* a source cluster's ID: only the importer may use the keyspace */
    uint64_t commit;         /* random and odd, or 0; lets a gateway recognize its own commit */
    uint32_t turns[ETCD_TURNS_MAX]; /* the IDs of the gateways that write next, then zeros */
    struct etcd_retention retention;
    bool is_full;      /* the NOSPACE alarm for a quota or disk; it needs a `commit` */
    bool is_restoring; /* gateways refuse all calls */
    bool is_rewound;   /* a forced recovery may have lost commits: a gateway must renew the head */
};
/* That of an empty keyspace. */
struct etcd_head etcd_head_first(uint64_t id);
/* The highest revision that a keyspace at `revision` can have reached by this Unix time, or `revision`
 * if the time is implausible. It is below 10^14 if `revision` is. */
int64_t etcd_revision_floor(int64_t revision, uint64_t clock_us);
/* Starts an epoch after history was lost. The revision exceeds `known_revision` and every lost one. */
void etcd_head_renew(struct etcd_head *head, uint64_t epoch, int64_t known_revision,
                     uint64_t clock_us);
/* Only the retention changes the size, so a full quota or disk admits every other change. */
void etcd_head_encode(const struct etcd_head *head, struct buf *out);
bool etcd_head_decode(struct bytes bytes, struct etcd_head *out);

enum etcd_record_kind {
    ETCD_RECORD_PUT = 1,
    ETCD_RECORD_DELETE,
    ETCD_RECORD_GRANT,
    ETCD_RECORD_REVOKE,
    /* Stands for a delete of each key of a lease, in key order. The last of these *implied* deletes has
     * this record's position. The others have the positions before it, and no rows. */
    ETCD_RECORD_DELETE_ATTACHED,
};

struct etcd_record {
    uint64_t position;
    int64_t revision; /* GRANT, REVOKE: the keyspace's at that time */
    struct bytes key;
    int64_t create_revision;
    int64_t version; /* REVOKE: how many of the following positions have no rows */
    int64_t lease;
    union {
        int64_t ttl_s; /* GRANT */
        int64_t tag;   /* PUT: lets its writer recognize it; the index omits it */
    };
    uint32_t value_size;
    enum etcd_record_kind kind;
};
/* The position is in the row's key. */
void etcd_record_encode(const struct etcd_record *record, struct buf *out);
bool etcd_record_decode(struct bytes bytes, struct etcd_record *out);

#endif
