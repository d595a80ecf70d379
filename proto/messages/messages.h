/* Every message of shardkv.proto and peer.proto as a C struct with one encoder and one decoder.
 * Nothing outside this room sees nanopb.
 *
 * Encoders append to `out` and cannot fail: what a struct holds (counts within their arrays, texts
 * that end) is the caller's promise and asserted. They borrow everything.
 *
 * Decoders check everything: wire format, the limits of proto/limits.h, texts (valid UTF-8 without
 * NUL; addresses printable ASCII), enum values. Fields this version does not know are skipped; what
 * is absent is zero. They give
 *   ERR_PROTOCOL    the bytes are not this message, or a field makes no sense
 *   ERR_TOO_LARGE   a field, or the number of its elements, is over its limit
 *   ERR_INVALID     a key of no bytes
 * and on an error there is nothing to free. Every `struct bytes` in a decoded message is a view
 * into the decoder's input, and lives as long as that. A message with a pointer to an array or a
 * config has a deinit, which frees what its decoder gave (and is for decoded messages alone); it is
 * safe on a zeroed or deinited struct.
 *
 * `error` fields are enum err: `code` on the wire is its positive number. Any thread; no state. */
#ifndef PROTO_MESSAGES_H
#define PROTO_MESSAGES_H

#include "base/bytes.h"
#include "base/error.h"
#include "proto/access.h"
#include "proto/config.h"
#include "proto/keys/gateway_keys.h"
#include "proto/keys/key_sample.h"
#include "proto/limits.h"

/* ---- parts ---- */

struct msg_request_header {
    uint64_t cluster_id; /* 0: not checked */
    uint64_t client_id;  /* 0: no exactly-once protection */
    uint64_t sequence;
    uint64_t acked_below;
    uint64_t age_ms;
    uint64_t config_number; /* 0: none */
    uint64_t map_version;   /* for shard_map_check */
};

struct msg_route {
    /* 0: group_id is no owner. Whoever tells this is fetching the shard from there, and there it is served. */
    uint64_t config_number;
    uint32_t shard;
    uint64_t group_id; /* 0: none */
    uint32_t address_count;
    char addresses[GROUP_REPLICAS_MAX][ADDRESS_BYTES_MAX];
    char leader_address[ADDRESS_BYTES_MAX]; /* "": unknown */
    uint64_t instance_id;                   /* of `group_id`; 0: not known */
};

/* 2 KiB: `{0}` one, then fill it. */
struct msg_response_header {
    int error; /* enum err */
    char message[TEXT_BYTES_MAX];
    bool has_route;
    struct msg_route route;
};

/* Sets header->error and copies err_text or, when not NULL, `message` (cut to fit) for people;
 * has_route stays. */
void msg_response_header_set(struct msg_response_header *header, int error, const char *message);
/* Fills the route's group and addresses from the config; leader_address stays as it is. */
void msg_route_from_config(struct msg_route *route, const struct config *config, uint32_t shard);
void msg_route_to_group(struct msg_route *route, const struct config *config, uint64_t group_id);

void msg_request_header_encode(const struct msg_request_header *message, struct buf *out);
int msg_request_header_decode(struct bytes bytes, struct msg_request_header *out) MUST_USE;
void msg_route_encode(const struct msg_route *message, struct buf *out);
int msg_route_decode(struct bytes bytes, struct msg_route *out) MUST_USE;
void msg_response_header_encode(const struct msg_response_header *message, struct buf *out);
int msg_response_header_decode(struct bytes bytes, struct msg_response_header *out) MUST_USE;

/* ---- key-value (Kv) ---- */

struct msg_get_request {
    struct msg_request_header header;
    struct bytes key;
};
struct msg_get_response {
    struct msg_response_header header;
    struct bytes value;
    uint64_t version; /* 0: absent */
};
struct msg_put_request {
    struct msg_request_header header;
    struct bytes key;
    struct bytes value;
};
struct msg_append_request {
    struct msg_request_header header;
    struct bytes key;
    struct bytes value;
};
struct msg_delete_request {
    struct msg_request_header header;
    struct bytes key;
};
struct msg_compare_and_set_request {
    struct msg_request_header header;
    struct bytes key;
    uint64_t expected_version;
    struct bytes value;
};
struct msg_write_response {
    struct msg_response_header header;
    uint64_t version;
};

void msg_get_request_encode(const struct msg_get_request *message, struct buf *out);
int msg_get_request_decode(struct bytes bytes, struct msg_get_request *out) MUST_USE;
void msg_get_response_encode(const struct msg_get_response *message, struct buf *out);
int msg_get_response_decode(struct bytes bytes, struct msg_get_response *out) MUST_USE;
void msg_put_request_encode(const struct msg_put_request *message, struct buf *out);
int msg_put_request_decode(struct bytes bytes, struct msg_put_request *out) MUST_USE;
void msg_append_request_encode(const struct msg_append_request *message, struct buf *out);
int msg_append_request_decode(struct bytes bytes, struct msg_append_request *out) MUST_USE;
void msg_delete_request_encode(const struct msg_delete_request *message, struct buf *out);
int msg_delete_request_decode(struct bytes bytes, struct msg_delete_request *out) MUST_USE;
void msg_compare_and_set_request_encode(const struct msg_compare_and_set_request *message,
                                        struct buf *out);
int msg_compare_and_set_request_decode(struct bytes bytes,
                                       struct msg_compare_and_set_request *out) MUST_USE;
void msg_write_response_encode(const struct msg_write_response *message, struct buf *out);
int msg_write_response_decode(struct bytes bytes, struct msg_write_response *out) MUST_USE;

/* From this size on, the transfer time of a batch or of its answer counts toward timeouts. */
enum { BATCH_LARGE_BYTES = 512 * 1024 };
struct msg_batch_request {
    uint64_t batch_id;
    uint64_t cluster_id;
    uint64_t instance_id; /* instance_id.h */
    uint64_t config_number;
    uint64_t map_version;
    uint64_t map_view;
    bool reads;
    bool alone;         /* nothing follows before the answer */
    bool wants_notices; /* see next_bytes */
    bool follower_read;
    uint32_t max_staleness_ms;
    enum writer writer;
    struct bytes operations; /* a block: proto/command.h; its inside is not checked here */
};
struct msg_batch_response {
    uint64_t batch_id;
    uint32_t next_bytes; /* not 0: only a notice that an answer of this size follows */
    struct msg_response_header header;
    struct bytes results;
    uint64_t applied_index; /* these two: see shardkv.proto */
    struct bytes change_ages;
    struct bytes update;  /* ranges/route_update.h */
    uint32_t route_count; /* up to BATCH_ROUTES_MAX */
    struct msg_route *routes;
};

void msg_batch_request_encode(const struct msg_batch_request *message, struct buf *out);
int msg_batch_request_decode(struct bytes bytes, struct msg_batch_request *out) MUST_USE;
void msg_batch_response_encode(const struct msg_batch_response *message, struct buf *out);
int msg_batch_response_decode(struct bytes bytes, struct msg_batch_response *out) MUST_USE;

/* The same for an answer that is results alone, which are written where they leave from: `begin`, one
 * byte that means nothing here, the results, `end` with the size that `begin` left. */
void msg_batch_response_begin(uint64_t batch_id, struct buf *out);
void msg_batch_response_end(struct buf *out, size_t begun_size);
/* Appends these fields to an encoded response. */
void msg_batch_response_add_ages(struct buf *out, uint64_t applied_index, struct bytes change_ages);

void msg_batch_response_deinit(struct msg_batch_response *message);

struct msg_scan_request {
    struct msg_request_header header;
    uint32_t shard;
    struct bytes after_key; /* empty: from the first */
    struct bytes start_key; /* inclusive; not together with after_key */
    uint32_t rows_max;      /* 0: SCAN_ROWS_MAX */
    uint32_t bytes_max;     /* 0: SCAN_BYTES_MAX */
    bool keys_only;
    struct bytes before_key; /* empty: to the last */
    struct bytes prefix;
    bool backward;
    uint64_t moment; /* 0: now */
    /* with a moment: rows up to it come without values, unless they expire */
    uint64_t known_version;
    struct bytes shards; /* bitmap of the shards to merge; empty: only `shard` */
};
static inline bool msg_scan_has_shard(struct bytes shards, uint32_t shard)
{
    return shard / 8 < shards.size && (shards.data[shard / 8] >> shard % 8 & 1) != 0;
}
struct msg_scan_row {
    struct bytes key;
    uint64_t version;
    struct bytes value;
    uint64_t ttl_ms; /* 0: it does not expire */
};
struct msg_agreed_rows {
    uint64_t version; /* 0: the shard was not compared yet */
    uint64_t rows;
    uint64_t bytes;
    uint64_t checksum; /* sum of row_sum() */
};
struct msg_scan_response {
    struct msg_response_header header;
    uint32_t row_count; /* up to SCAN_ROWS_MAX */
    struct msg_scan_row *rows;
    bool end;
    uint64_t shard_version;
    struct msg_agreed_rows agreed;
    bool ranged;                 /* before_key, prefix and backward were looked at */
    bool strained;               /* of a moment: programs wait for the group longer than usual */
    struct bytes shard_versions; /* empty: `shards` were not merged */
};

void msg_scan_request_encode(const struct msg_scan_request *message, struct buf *out);
int msg_scan_request_decode(struct bytes bytes, struct msg_scan_request *out) MUST_USE;
void msg_scan_response_encode(const struct msg_scan_response *message, struct buf *out);
int msg_scan_response_decode(struct bytes bytes, struct msg_scan_response *out) MUST_USE;
void msg_scan_response_deinit(struct msg_scan_response *message);

struct msg_hold_request {
    struct msg_request_header header;
    uint32_t shard;
    uint64_t moment; /* 0: a new one is wanted */
    bool release;
    uint32_t until_shard; /* 0: only `shard` */
    bool hurry;           /* the count gives way to nobody */
};
struct msg_hold_response {
    struct msg_response_header header;
    uint64_t moment;
    struct msg_agreed_rows rows;
};

void msg_hold_request_encode(const struct msg_hold_request *message, struct buf *out);
int msg_hold_request_decode(struct bytes bytes, struct msg_hold_request *out) MUST_USE;
void msg_hold_response_encode(const struct msg_hold_response *message, struct buf *out);
int msg_hold_response_decode(struct bytes bytes, struct msg_hold_response *out) MUST_USE;

/* ---- many rows at once (Kv.Fill) ---- */

struct msg_fill_request {
    struct msg_request_header header;
    uint32_t shard;
    struct bytes prefix;
    struct bytes rows; /* fill_rows.h */
    uint32_t rows_crc32c;
    uint64_t version_floor; /* not 0: raise the shard's version instead of putting rows */
    uint64_t version_below;
    enum writer writer;
};
struct msg_fill_response {
    struct msg_response_header header;
    bool same;
    uint64_t shard_version;
    uint64_t version_below;
};

void msg_fill_request_encode(const struct msg_fill_request *message, struct buf *out);
int msg_fill_request_decode(struct bytes bytes, struct msg_fill_request *out) MUST_USE;
void msg_fill_response_encode(const struct msg_fill_response *message, struct buf *out);
int msg_fill_response_decode(struct bytes bytes, struct msg_fill_response *out) MUST_USE;

/* ---- watching keys (Kv.Watch) ---- */

enum watch_what { WATCH_KEY = 0, WATCH_PREFIX = 1, WATCH_TAG = 2 };
struct msg_watch_keys_request {
    uint64_t cluster_id;
    uint64_t instance_id; /* instance_id.h */
    uint64_t watch_id;    /* not 0 */
    uint32_t shard;
    enum watch_what what;
    struct bytes name; /* the key, prefix or tag; only a prefix may be empty */
    bool resume;       /* behind change `after`, else from now on */
    uint64_t after;
    bool cancel;
    bool positions;        /* wanted, and no watch; the fields above but cluster_id are 0 */
    struct bytes progress; /* see WatchKeysRequest.progress */
    uint64_t reader_id;
    uint32_t filter; /* enum watch_filter */
    bool follows_ranges;
};
enum key_change_kind { KEY_PUT = 1, KEY_DELETE = 2, KEY_EXPIRED = 3, KEY_MARKER = 4 };
/* KeyChange.txn: any other value, up to CHANGE_TXN_MAX, identifies a transaction. */
enum { CHANGE_TXN_UNKNOWN = 0, CHANGE_TXN_NONE = 1 };
#define CHANGE_TXN_MAX ((1ull << 61) - 1)
/* The highest set bit of a cross-shard transaction's number shows whether the number depends on a user. */
#define CHANGE_TXN_WITH_USER    (1ull << 59)
#define CHANGE_TXN_WITHOUT_USER (1ull << 60)
/* KeyChange.locked_ms: the transaction was prepared before a restart or migration, and the duration is unknown. */
#define CHANGE_LOCKED_UNKNOWN UINT32_MAX
/* When a leader proposed a log entry, by its own log time. Kv.Clock relates that to another clock. */
struct entry_stamp {
    uint64_t term; /* 0: unknown */
    uint64_t time_us;
};
struct msg_key_change {
    uint32_t watch_count; /* up to WATCHES_MAX */
    uint64_t *watch_ids;  /* a decoded one's belong to the response */
    enum key_change_kind kind;
    uint64_t number;
    struct bytes key;
    struct bytes value;
    uint64_t time_ms;
    uint64_t ttl_ms;
    uint64_t txn;
    uint32_t locked_ms;
    struct entry_stamp stamp;
};
struct msg_shard_position {
    uint32_t shard;
    uint64_t after;
};
struct msg_watch_keys_response {
    struct msg_response_header header;
    uint64_t watch_id; /* 0: this is not about a single one */
    uint64_t after;
    bool lost;
    uint64_t next_group;
    uint32_t change_count; /* up to WATCH_CHANGES_MAX */
    struct msg_key_change *changes;
    uint32_t told_count; /* up to SHARD_COUNT_MAX */
    struct msg_shard_position *told;
    bool positions;
    uint64_t time_ms;
    bool prepared;
    uint64_t newest;
    struct key_interval range; /* an empty start: none */
    uint64_t prefix_version;
    uint64_t map_view;
    uint32_t shard_count;
};

void msg_watch_keys_request_encode(const struct msg_watch_keys_request *message, struct buf *out);
int msg_watch_keys_request_decode(struct bytes bytes, struct msg_watch_keys_request *out) MUST_USE;
/* What several of these append to one buffer is one response, with the changes and positions of all. */
void msg_watch_keys_response_encode(const struct msg_watch_keys_response *message, struct buf *out);
int msg_watch_keys_response_decode(struct bytes bytes,
                                   struct msg_watch_keys_response *out) MUST_USE;
void msg_watch_keys_response_deinit(struct msg_watch_keys_response *message);

/* ---- controller (Controller) ---- */

/* Replica, Group and Config of the .proto are struct config_replica, config_group and config:
 * config_encode, config_decode of proto/config.h. */

struct msg_join_request {
    struct msg_request_header header;
    uint32_t group_count; /* up to GROUPS_MAX */
    /* as sent: in any order, ids perhaps 0 or twice; the controller judges */
    struct config_group *groups;
    bool ahead; /* by jobs (struct config_job), where every server can */
};
struct msg_leave_request {
    struct msg_request_header header;
    bool force;
    bool ahead;
    uint32_t group_count;
    uint64_t group_ids[GROUPS_MAX];
};
struct msg_move_request {
    struct msg_request_header header;
    uint32_t shard;
    uint64_t group_id;
    bool ahead;
    bool balances; /* what its job says of why */
};
enum msg_job_action {
    MSG_JOB_HAND_OVER = 1,
    MSG_JOB_CANCEL,
    MSG_JOB_PAUSE,
    MSG_JOB_RESUME,
    MSG_JOB_LIMIT,
    MSG_JOB_TAKE_BACK,
    MSG_JOB_MOVED,
    MSG_JOB_BALANCE,
};
/* Answered with a msg_change_response. */
struct msg_change_jobs_request {
    struct msg_request_header header;
    enum msg_job_action action;
    uint32_t job_count;        /* 0: all; up to SHARD_COUNT_MAX */
    uint64_t *jobs;            /* numbers. Encoder: borrowed. Decoder: given, freed by deinit */
    uint64_t copy_bytes_per_s; /* LIMIT; 0: none */
    uint64_t from_group;       /* LIMIT: for what is copied from it, */
    uint64_t to_group;         /* or to it; both 0: for each group */
    bool on;                   /* BALANCE */
    uint32_t shard;            /* TAKE_BACK, MOVED, and so the next two */
    uint64_t config_number;    /* that gave it to another group */
    uint64_t waited_ms;        /* that commands on it had to wait by now */
    uint64_t group;            /* TAKE_BACK: the one that had it, and can serve it */
    uint64_t newest_number;    /* TAKE_BACK: of the config that this goes by */
};
/* How a shard was given over: Moved of shardkv.proto. */
struct msg_moved {
    uint32_t shard;
    uint64_t config_number;
    uint64_t waited_ms;
    bool taken_back;
};
enum { MSG_MOVED_MAX = 1000 }; /* of them are kept */
enum msg_change { MSG_CHANGE_JOIN = 1, MSG_CHANGE_LEAVE, MSG_CHANGE_MOVE };
/* Answered with a msg_query_response. */
struct msg_plan_request {
    struct msg_request_header header;
    enum msg_change change;
    struct bytes request; /* that change's, encoded. Decoder: a view into the input, not judged */
};
struct msg_update_members_request {
    struct msg_request_header header;
    struct config_group group; /* as sent */
    uint64_t former_foundation;
};
struct msg_restore_request {
    struct msg_request_header header;
    uint64_t replaces;
    bool keeps_ranges;
    uint32_t config_count;
    /* Each as config_encode writes it: many decoded ones would take a hundred times the room.
     * Decoder: an array that deinit frees, of views into the input, which nobody has judged. */
    struct bytes *configs;
};
struct msg_change_response {
    struct msg_response_header header;
    uint64_t config_number;
};
/* The config that a client has. */
struct msg_known_config {
    uint64_t number;      /* 0: none */
    uint64_t instance_id; /* of its controllers */
};
struct msg_query_request {
    struct msg_request_header header;
    uint64_t number;
    bool latest;
    bool with_moved;
    struct msg_known_config known;
    bool may_skip;
    uint64_t group_id;
    uint64_t group_instance_id;
    uint64_t applied;
};
struct msg_query_response {
    struct msg_response_header header;
    /* NULL: none. Encoder: borrowed. Decoder: given, freed by deinit */
    const struct config *config;
    struct bytes update; /* in place of `config`: ranges/route_update.h */
    uint64_t roles_version;
    uint32_t moved_count;
    struct msg_moved *moved; /* as `config`; up to MSG_MOVED_MAX, oldest first */
    bool balances;
    bool has_nodes;
    struct range_info *ranges; /* as `config`; only with_moved. NULL: range_info_init applies */
};
struct msg_watch_request {
    uint64_t cluster_id;
    uint64_t instance_id; /* instance_id.h */
    uint64_t from_number;
    bool latest_only;
    bool with_roles;
    bool with_quotas;
    bool with_credentials;
    bool with_rotations;
    bool with_updates;
    struct msg_known_config known;
};
struct msg_watch_response {
    struct msg_response_header header;
    const struct config *config; /* as in msg_query_response */
    struct bytes update;         /* likewise */
    struct bytes roles;          /* roles_encode's; empty: it is about a config */
};

struct msg_change_roles_request {
    struct msg_request_header header;
    struct roles_change change; /* an unknown kind is refused by who judges it */
};
struct msg_query_roles_request {
    struct msg_request_header header;
    bool with_quotas;
    bool with_credentials;
    bool with_rotations;
};
struct msg_query_roles_response {
    struct msg_response_header header;
    struct bytes roles;      /* roles_encode_for's */
    struct bytes quota_uses; /* quota_uses_encode's */
    uint32_t silent_groups;
};
struct msg_share_quotas_request {
    struct msg_request_header header;
    uint64_t group_id;
    struct bytes quota_uses;
};
struct msg_share_quotas_response {
    struct msg_response_header header;
    struct bytes quota_uses;
    uint32_t silent_groups;
};

void msg_join_request_encode(const struct msg_join_request *message, struct buf *out);
int msg_join_request_decode(struct bytes bytes, struct msg_join_request *out) MUST_USE;
void msg_join_request_deinit(struct msg_join_request *message);
void msg_leave_request_encode(const struct msg_leave_request *message, struct buf *out);
int msg_leave_request_decode(struct bytes bytes, struct msg_leave_request *out) MUST_USE;
void msg_move_request_encode(const struct msg_move_request *message, struct buf *out);
int msg_move_request_decode(struct bytes bytes, struct msg_move_request *out) MUST_USE;
void msg_change_jobs_request_encode(const struct msg_change_jobs_request *message, struct buf *out);
int msg_change_jobs_request_decode(struct bytes bytes,
                                   struct msg_change_jobs_request *out) MUST_USE;
void msg_change_jobs_request_deinit(struct msg_change_jobs_request *message);
void msg_plan_request_encode(const struct msg_plan_request *message, struct buf *out);
int msg_plan_request_decode(struct bytes bytes, struct msg_plan_request *out) MUST_USE;
void msg_update_members_request_encode(const struct msg_update_members_request *message,
                                       struct buf *out);
int msg_update_members_request_decode(struct bytes bytes,
                                      struct msg_update_members_request *out) MUST_USE;
void msg_restore_request_encode(const struct msg_restore_request *message, struct buf *out);
int msg_restore_request_decode(struct bytes bytes, struct msg_restore_request *out) MUST_USE;
void msg_restore_request_deinit(struct msg_restore_request *message);
void msg_change_response_encode(const struct msg_change_response *message, struct buf *out);
int msg_change_response_decode(struct bytes bytes, struct msg_change_response *out) MUST_USE;
void msg_query_request_encode(const struct msg_query_request *message, struct buf *out);
int msg_query_request_decode(struct bytes bytes, struct msg_query_request *out) MUST_USE;
void msg_query_response_encode(const struct msg_query_response *message, struct buf *out);
int msg_query_response_decode(struct bytes bytes, struct msg_query_response *out) MUST_USE;
void msg_query_response_deinit(struct msg_query_response *message);
void msg_watch_request_encode(const struct msg_watch_request *message, struct buf *out);
int msg_watch_request_decode(struct bytes bytes, struct msg_watch_request *out) MUST_USE;
void msg_watch_response_encode(const struct msg_watch_response *message, struct buf *out);
int msg_watch_response_decode(struct bytes bytes, struct msg_watch_response *out) MUST_USE;
void msg_watch_response_deinit(struct msg_watch_response *message);
void msg_change_roles_request_encode(const struct msg_change_roles_request *message,
                                     struct buf *out);
int msg_change_roles_request_decode(struct bytes bytes,
                                    struct msg_change_roles_request *out) MUST_USE;
void msg_query_roles_request_encode(const struct msg_query_roles_request *message, struct buf *out);
int msg_query_roles_request_decode(struct bytes bytes,
                                   struct msg_query_roles_request *out) MUST_USE;
void msg_query_roles_response_encode(const struct msg_query_roles_response *message,
                                     struct buf *out);
int msg_query_roles_response_decode(struct bytes bytes,
                                    struct msg_query_roles_response *out) MUST_USE;
void msg_share_quotas_request_encode(const struct msg_share_quotas_request *message,
                                     struct buf *out);
int msg_share_quotas_request_decode(struct bytes bytes,
                                    struct msg_share_quotas_request *out) MUST_USE;
void msg_share_quotas_response_encode(const struct msg_share_quotas_response *message,
                                      struct buf *out);
int msg_share_quotas_response_decode(struct bytes bytes,
                                     struct msg_share_quotas_response *out) MUST_USE;

/* ---- administration (Admin) ---- */

struct msg_status_request {
    uint64_t cluster_id;
    bool with_hash;
    bool with_map;
    bool without_sizes;
    bool with_operations;
    bool with_ranges;
    bool with_range_stats;
    uint64_t split_bytes;
};
struct msg_member {
    uint64_t id;
    char address[ADDRESS_BYTES_MAX];
    bool learner;
    uint64_t match;
    bool active;
};
/* What keeps a move from ending: ShardStatus.delays of shardkv.proto. */
enum msg_delay {
    MSG_DELAY_FULL = 1,
    MSG_DELAY_CHANGES = 2,
    MSG_DELAY_OUTRUN = 4,
    MSG_DELAY_UPGRADE = 8,
    MSG_DELAY_UNCONFIRMED = 16,
    MSG_DELAY_SUSPECT = 32,
};
enum msg_fence { MSG_FENCE_UNKNOWN, MSG_FENCE_CLEAR, MSG_FENCE_HAS_KEYS, MSG_FENCE_CLEAR_WATCHED };
struct msg_shard_status {
    uint32_t shard;
    enum shard_state state;
    uint64_t config_number;
    uint64_t keys;
    uint64_t bytes;
    uint64_t moved_bytes;
    uint64_t peer_group; /* PULLING: the source; FROZEN, DROPPING: the destination, 0: nobody */
    uint64_t operations; /* that this replica answered from its rows */
    uint64_t waiting_ms; /* FROZEN for another group: since when commands wait */
    uint32_t delays;     /* bits of enum msg_delay; later versions may have more */
    uint32_t fence;      /* enum msg_fence; see shardkv.proto for these three */
    uint64_t version;
    uint64_t ttl_clock_ms;
    bool transferable;
};
struct msg_operation_times {
    uint64_t total_ns;
    /* by how long they took: shardkv.proto has the bounds */
    uint64_t counts[OPERATION_TIMES_COUNT];
};
enum { HOT_KEYS_MAX = 8, HOT_KEY_BYTES_MAX = 128 };
struct msg_hot_key {
    uint32_t per_mille; /* of what was asked of this replica lately */
    uint16_t key_size;
    uint8_t key[HOT_KEY_BYTES_MAX];
};
enum { SLOW_CALLS_MAX = 8, SLOW_OPERATION_BYTES_MAX = 32 };
struct msg_slow_parts { /* of an entry of the log: shardkv.proto */
    uint64_t gathered_ms;
    uint64_t own_disk_ms;
    uint64_t majority_ms;
    uint64_t apply_ms;
};
struct msg_slow_call {
    uint64_t ago_ms; /* since it was answered */
    uint64_t took_ms;
    char operation[SLOW_OPERATION_BYTES_MAX]; /* the first of them, as the shard and the key */
    uint32_t operation_count;
    uint32_t shard;
    uint16_t key_size; /* 0: not to be told, or too long */
    uint8_t key[HOT_KEY_BYTES_MAX];
    bool has_parts;
    struct msg_slow_parts parts;
};
struct msg_operation_counts {
    uint64_t clock_ns; /* 0: nothing was asked for, or it is an older server */
    struct msg_operation_times reads;
    struct msg_operation_times writes;
    uint64_t failed;
};
struct msg_scrub_difference {
    uint32_t shard;
    uint64_t replica_id;
};
struct msg_scrub_status {
    uint64_t finished_unix_ms; /* 0: no round has ended */
    uint32_t shards_done;
    uint32_t shards_total; /* 0: no round is under way */
    uint32_t difference_count;
    struct msg_scrub_difference differences[SCRUB_DIFFERENCES_MAX];
    uint32_t mismatch_count; /* shards whose stored rows do not match their key sample */
    uint32_t first_mismatch_shard;
    uint32_t unsampled_count; /* served shards whose key sample has no baseline yet */
};
struct msg_status_response {
    struct msg_response_header header;
    uint64_t cluster_id;
    uint64_t group_id;
    uint64_t replica_id;
    char version[VERSION_BYTES_MAX];
    char role[ROLE_BYTES_MAX];
    uint64_t term;
    uint64_t leader_id;
    char leader_address[ADDRESS_BYTES_MAX];
    uint64_t commit;
    uint64_t applied;
    uint64_t log_first;
    uint64_t log_last;
    uint64_t log_bytes;
    uint64_t config_number;
    uint32_t member_count;
    struct msg_member members[GROUP_REPLICAS_MAX];
    uint32_t shard_count; /* up to SHARD_COUNT_MAX */
    struct msg_shard_status *shards;
    struct buf range_stats;  /* proto/ranges/range_stats.h; deinit frees it */
    uint32_t cluster_shards; /* its hash shards; 0: not known yet */
    uint64_t roles_version;  /* by which it judges who may do what; 0: none */
    const struct shard_map *map; /* one reference; NULL: not requested, or never changed */
    struct buf other_bounds;     /* with `map`: see shardkv.proto; deinit frees it */
    uint64_t state_hash;
    uint64_t state_hash_applied;
    uint64_t former_controllers;
    uint64_t foundation;            /* 0: belongs to no group yet */
    char attention[TEXT_BYTES_MAX]; /* "": nothing */
    char peers[TEXT_BYTES_MAX];     /* a controller's --peers: "host:port,host:port" */
    uint64_t unix_time_ns;          /* a controller's wall clock; 0: not reported */
    uint64_t disk_free_bytes;
    uint64_t disk_total_bytes; /* 0: not known */
    struct msg_scrub_status scrub;
    struct msg_operation_counts operations;
    uint32_t hot_key_count;
    struct msg_hot_key hot_keys[HOT_KEYS_MAX];
    uint32_t slow_call_count;
    /* the latest first */
    struct msg_slow_call slow_calls[SLOW_CALLS_MAX];
    uint32_t level;       /* the group's */
    uint32_t reads_level; /* this replica's */
    bool exposed_plaintext;
    bool exposed_without_auth;
    bool loopback_name;
    bool members_committed;
    uint64_t duplicate_id;
    char duplicate_host[ADDRESS_BYTES_MAX];
    bool keeps_level;
};
struct msg_finish_upgrade_request {
    uint64_t cluster_id;
};
struct msg_scrub_request {
    uint64_t cluster_id;
    bool accept_loss;
};
struct msg_reclaim_request {
    uint64_t cluster_id;
    uint64_t lost_group;
};
struct msg_transfer_request {
    uint64_t cluster_id;
    uint64_t target_id; /* 0: the most up-to-date voter */
};
enum msg_member_change {
    MSG_MEMBER_NONE = 0, /* the decoder refuses it */
    MSG_MEMBER_ADD_LEARNER = 1,
    MSG_MEMBER_PROMOTE = 2,
    MSG_MEMBER_ADD_VOTER = 3,
    MSG_MEMBER_REMOVE = 4,
    MSG_MEMBER_SET_ADDRESS = 5,
};
struct msg_change_member_request {
    uint64_t cluster_id;
    enum msg_member_change kind;
    uint64_t id;
    char address[ADDRESS_BYTES_MAX]; /* "": not given */
};
struct msg_admin_response {
    struct msg_response_header header;
};

void msg_status_request_encode(const struct msg_status_request *message, struct buf *out);
int msg_status_request_decode(struct bytes bytes, struct msg_status_request *out) MUST_USE;
void msg_status_response_encode(const struct msg_status_response *message, struct buf *out);
int msg_status_response_decode(struct bytes bytes, struct msg_status_response *out) MUST_USE;
void msg_status_response_deinit(struct msg_status_response *message);
void msg_transfer_request_encode(const struct msg_transfer_request *message, struct buf *out);
int msg_transfer_request_decode(struct bytes bytes, struct msg_transfer_request *out) MUST_USE;
void msg_change_member_request_encode(const struct msg_change_member_request *message,
                                      struct buf *out);
int msg_change_member_request_decode(struct bytes bytes,
                                     struct msg_change_member_request *out) MUST_USE;
void msg_scrub_request_encode(const struct msg_scrub_request *message, struct buf *out);
int msg_scrub_request_decode(struct bytes bytes, struct msg_scrub_request *out) MUST_USE;
void msg_reclaim_request_encode(const struct msg_reclaim_request *message, struct buf *out);
int msg_reclaim_request_decode(struct bytes bytes, struct msg_reclaim_request *out) MUST_USE;
void msg_finish_upgrade_request_encode(const struct msg_finish_upgrade_request *message,
                                       struct buf *out);
int msg_finish_upgrade_request_decode(struct bytes bytes,
                                      struct msg_finish_upgrade_request *out) MUST_USE;
void msg_admin_response_encode(const struct msg_admin_response *message, struct buf *out);
int msg_admin_response_decode(struct bytes bytes, struct msg_admin_response *out) MUST_USE;

/* ---- peers (peer.proto) ---- */

enum { PEER_VERSION = 1 }; /* of Frame; a receiver refuses another */

struct msg_frame {
    uint32_t version;
    uint64_t cluster_id;
    uint64_t group_id;
    uint64_t from;
    uint64_t from_incarnation;
    uint64_t to;
    uint64_t foundation; /* 0: none, or not known */
    uint32_t reads;      /* 0: the first release */
    bool empty;
    uint64_t to_incarnation; /* 0: not known */
    uint64_t members_term;
    uint64_t members_index;
    bool keeps_level;
    bool little_room;
    bool disk_exhausted;
    bool apply_slow;
    uint64_t leader_term; /* 0: log_time_ms is not set */
    uint64_t log_time_ms;
    bool uses_tickets; /* false: a version before 0.4.0, which sends nothing from here to loss_id */
    uint64_t ticket;
    uint64_t echo;
    uint64_t refused_echo;
    char address[ADDRESS_BYTES_MAX];
    uint32_t listen_port;
    uint64_t committed_term;
    uint64_t committed_index;
    uint32_t committed_checksum;
    uint64_t committed_members_index;
    uint64_t only_voter;
    uint64_t only_voter_since;
    uint64_t last_term;
    uint64_t last_index;
    uint32_t last_checksum;
    uint64_t to_stored_term;
    uint64_t to_stored_index;
    uint64_t loss_id;
    uint32_t message_count;
    struct bytes messages[FRAME_MESSAGES_MAX]; /* packed raft messages; not looked into */
};
struct msg_peer_move_request {
    uint64_t cluster_id;
    uint32_t shard;
    uint64_t config_number;
    uint64_t from_group;
    uint64_t to_group;
    uint64_t mark_index;
    bool live;
    bool rows_end;
    bool parts;
    bool requests;
    bool large_txns;
    bool forget;
    bool hurry;
};
struct msg_peer_move_response {
    int error; /* enum err */
    char message[TEXT_BYTES_MAX];
    char leader_address[ADDRESS_BYTES_MAX];
    uint64_t rows;
    uint64_t bytes;
    uint64_t checksum;
    bool live;
    uint64_t after_change;
    uint64_t waited_ms;     /* TOTALS, DROP: since the shard froze; 0: not known */
    uint64_t shard_time_ms; /* TOTALS; 0: not known */
    bool has_history;
    struct key_sample sample;
};
struct msg_peer_read_request {
    struct msg_peer_move_request move;
    struct bytes after_row; /* empty: from the first */
    uint32_t bytes_max;
    uint64_t after_change;
    bool brakes;
};
struct msg_peer_read_response {
    int error; /* enum err */
    char message[TEXT_BYTES_MAX];
    char leader_address[ADDRESS_BYTES_MAX];
    struct bytes rows; /* packed; not looked into, checksum not verified here */
    uint32_t rows_crc32c;
    struct bytes last_row;
    bool end;
    uint64_t to_change;
    bool frozen;
    bool strained;
    uint64_t write_bytes_per_s;
    bool has_history;
};

void msg_frame_encode(const struct msg_frame *message, struct buf *out);
/* A frame made piece by piece, so that a large message is written where it will be sent from:
 * begin, append the message to `out`, at most `size_max` bytes, end; then the next one; and
 * msg_frame_encode with message_count 0 before or behind them. */
struct msg_frame_place {
    size_t at;
    size_t head_size;
};
struct msg_frame_place msg_frame_begin_message(struct buf *out, size_t size_max);
void msg_frame_end_message(struct buf *out, struct msg_frame_place place);
/* Both add fields to an encoded frame. The first also sets uses_tickets. */
void msg_frame_append_echoes(struct buf *frame, uint64_t echo, uint64_t refused_echo);
void msg_frame_append_ticket(struct buf *frame, uint64_t ticket);
int msg_frame_decode(struct bytes bytes, struct msg_frame *out) MUST_USE;
void msg_peer_move_request_encode(const struct msg_peer_move_request *message, struct buf *out);
int msg_peer_move_request_decode(struct bytes bytes, struct msg_peer_move_request *out) MUST_USE;
void msg_peer_move_response_encode(const struct msg_peer_move_response *message, struct buf *out);
int msg_peer_move_response_decode(struct bytes bytes, struct msg_peer_move_response *out) MUST_USE;
void msg_peer_read_request_encode(const struct msg_peer_read_request *message, struct buf *out);
int msg_peer_read_request_decode(struct bytes bytes, struct msg_peer_read_request *out) MUST_USE;
void msg_peer_read_response_encode(const struct msg_peer_read_response *message, struct buf *out);
int msg_peer_read_response_decode(struct bytes bytes, struct msg_peer_read_response *out) MUST_USE;

#endif
