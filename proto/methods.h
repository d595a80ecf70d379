/* Every gRPC method, a row each: METHOD_<NAME> is its full name, as gRPC sends it. Those of the
 * operations on a key follow from proto/operations.h.
 *
 * A server registers what it serves from its list, with a function that is named after the `word`
 * of the row. So a row without a function does not compile, nor does a function without a row.
 * tests/structure/check_methods.sh compares the rows with the services of the .proto files, which
 * clients in other languages read.
 *
 *   served by   METHOD_BY_REPLICAS of groups, METHOD_BY_CONTROLLERS
 *   needs       METHOD_NEEDS_LEADER: of that group, or of the controllers; another server answers
 *               NOT_LEADER. METHOD_NEEDS_ANY: each speaks for itself
 *   whom        it is for, once rights are switched on (cluster/policy/roles.h): see enum method_for. An
 *               operation on a key is for those who may READ or WRITE that key, as its row says */
#ifndef PROTO_METHODS_H
#define PROTO_METHODS_H

#include "proto/operations.h"

enum method_server {
    METHOD_BY_REPLICAS = 1,
    METHOD_BY_CONTROLLERS = 2,
    METHOD_BY_ALL = METHOD_BY_REPLICAS | METHOD_BY_CONTROLLERS,
    METHOD_BY_NODES = 4,
};
enum method_needs { METHOD_NEEDS_ANY, METHOD_NEEDS_LEADER };
enum method_for {
    METHOD_FOR_NONE = 1, /* needs no right */
    METHOD_FOR_USER,     /* whoever has any right at all, and servers of the cluster */
    METHOD_FOR_KEYS,     /* who may read and write the keys that the request is about */
    METHOD_FOR_ADMIN,
    METHOD_FOR_NODE,  /* servers of the cluster */
    METHOD_FOR_STAFF, /* either of the two */
};

/* clang-format off */
/* shardkv/service: service__add_<word> */
#define METHODS_REPLICA(METHOD)                                                                    \
    METHOD(KV_BATCH, batch, "/shardkv.v1.Kv/Batch",                                                \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_KEYS)                               \
    METHOD(KV_SCAN, scan, "/shardkv.v1.Kv/Scan",                                                   \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_KEYS)                               \
    METHOD(KV_HOLD, hold, "/shardkv.v1.Kv/Hold",                                                   \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_KEYS)                               \
    METHOD(KV_SNAPSHOT, snapshot, "/shardkv.v1.Kv/Snapshot",                                       \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_KEYS)                               \
    METHOD(KV_CLOCK, clock, "/shardkv.v1.Kv/Clock",                                                \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_USER)                               \
    METHOD(KV_COUNT_KEYS, count_keys, "/shardkv.v1.Kv/CountRedisKeys",                             \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_USER)                               \
    METHOD(KV_ETCD_ACCESS, etcd_access, "/shardkv.v1.Kv/CheckEtcdAccess",                          \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_USER)                               \
    METHOD(KV_FILL, fill, "/shardkv.v1.Kv/Fill",                                                   \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_KEYS)                               \
    METHOD(KV_WATCH, watch, "/shardkv.v1.Kv/Watch",                                                 \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_KEYS)                               \
    METHOD(ADMIN_SCRUB, scrub, "/shardkv.v1.Admin/Scrub",                                          \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                              \
    METHOD(ADMIN_RECLAIM, reclaim, "/shardkv.v1.Admin/Reclaim",                                    \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                              \
    METHOD(ADMIN_COMPACT, compact, "/shardkv.v1.Admin/Compact",                                    \
           METHOD_BY_REPLICAS, METHOD_NEEDS_ANY, METHOD_FOR_ADMIN)                                 \
    METHOD(ADMIN_KNOWN_ROLES, known_roles, "/shardkv.v1.Admin/KnownRoles",                         \
           METHOD_BY_REPLICAS, METHOD_NEEDS_ANY, METHOD_FOR_ADMIN)
/* shardkv/service: service__add_<word>; shardctrler: handle_<word> */
#define METHODS_STATUS(METHOD)                                                                     \
    METHOD(ADMIN_STATUS, status, "/shardkv.v1.Admin/Status",                                       \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)
/* shardkv/move: move__<word>. Totals is called Freeze where it travels, as in the first release, where it froze. */
#define METHODS_MOVE(METHOD)                                                                       \
    METHOD(SHARD_MOVE_OPEN, open, "/shardkv.peer.v1.ShardMove/Open",                               \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                               \
    METHOD(SHARD_MOVE_READ, read, "/shardkv.peer.v1.ShardMove/Read",                               \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                               \
    METHOD(SHARD_MOVE_READ_LIVE, read_live, "/shardkv.peer.v1.ShardMove/ReadLive",                 \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                               \
    METHOD(SHARD_MOVE_CHANGES, changes, "/shardkv.peer.v1.ShardMove/Changes",                      \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                               \
    METHOD(SHARD_MOVE_HISTORY, history, "/shardkv.peer.v1.ShardMove/History",                      \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                               \
    METHOD(SHARD_MOVE_HAND_OVER, hand_over, "/shardkv.peer.v1.ShardMove/HandOver",                 \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                               \
    METHOD(SHARD_MOVE_TOTALS, totals, "/shardkv.peer.v1.ShardMove/Freeze",                         \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                               \
    METHOD(SHARD_MOVE_COUNT, count, "/shardkv.peer.v1.ShardMove/Count",                            \
           METHOD_BY_REPLICAS, METHOD_NEEDS_ANY, METHOD_FOR_NODE)                                  \
    METHOD(SHARD_MOVE_DROP, drop, "/shardkv.peer.v1.ShardMove/Drop",                               \
           METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)
/* shardctrler: handle_<word> */
#define METHODS_CONTROLLER(METHOD)                                                                 \
    METHOD(CONTROLLER_JOIN, join, "/shardkv.v1.Controller/Join",                                   \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                           \
    METHOD(CONTROLLER_LEAVE, leave, "/shardkv.v1.Controller/Leave",                                \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                           \
    METHOD(CONTROLLER_MOVE, move, "/shardkv.v1.Controller/Move",                                   \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                           \
    METHOD(CONTROLLER_PLAN, plan, "/shardkv.v1.Controller/Plan",                                   \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                           \
    METHOD(CONTROLLER_QUERY, query, "/shardkv.v1.Controller/Query",                                \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_USER)                            \
    METHOD(CONTROLLER_UPDATE_MEMBERS, update_members, "/shardkv.v1.Controller/UpdateMembers",      \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                            \
    METHOD(CONTROLLER_CHANGE_JOBS, change_jobs, "/shardkv.v1.Controller/ChangeJobs",               \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_STAFF)                           \
    METHOD(CONTROLLER_CHANGE_RANGES, change_ranges, "/shardkv.v1.Controller/ChangeRanges",         \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                           \
    METHOD(CONTROLLER_RESTORE, restore, "/shardkv.v1.Controller/Restore",                          \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                           \
    METHOD(CONTROLLER_CHANGE_ROLES, change_roles, "/shardkv.v1.Controller/ChangeRoles",            \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                           \
    METHOD(CONTROLLER_QUERY_ROLES, query_roles, "/shardkv.v1.Controller/QueryRoles",               \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                           \
    METHOD(CONTROLLER_SHARE_QUOTAS, share_quotas, "/shardkv.v1.Controller/ShareQuotas",            \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)
/* shardctrler/placement: placement__<word> */
#define METHODS_PLACEMENT(METHOD)                                                                  \
    METHOD(CONTROLLER_REPORT, report, "/shardkv.v1.Controller/Report",                             \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_USER)                            \
    METHOD(CONTROLLER_CHANGE_NODES, change_nodes, "/shardkv.v1.Controller/ChangeNodes",            \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                           \
    METHOD(CONTROLLER_ISSUE_CERTIFICATE, issue, "/shardkv.v1.Controller/IssueCertificate",         \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_STAFF)                           \
    METHOD(CONTROLLER_HEARTBEAT, heartbeat, "/shardkv.v1.Controller/Heartbeat",                    \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                            \
    METHOD(CONTROLLER_REMOVE_LOST, remove_lost, "/shardkv.v1.Controller/RemoveLostNodes",          \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                            \
    METHOD(CONTROLLER_ENROLL, enroll, "/shardkv.v1.Controller/Enroll",                             \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)
/* agent: not part of METHODS, because no replica serves them. */
#define METHODS_NODE(METHOD)                                                                       \
    METHOD(NODE_PROBE, probe, "/shardkv.v1.Node/Probe",                                            \
           METHOD_BY_NODES, METHOD_NEEDS_ANY, METHOD_FOR_NONE)                                     \
    METHOD(NODE_INIT, init, "/shardkv.v1.Node/Init",                                               \
           METHOD_BY_NODES, METHOD_NEEDS_ANY, METHOD_FOR_NONE)
/* node/recovery: likewise, and never on the enrollment port. */
#define METHODS_RECOVERY(METHOD)                                                                   \
    METHOD(NODE_RECOVER, recover, "/shardkv.v1.Node/Recover",                                      \
           METHOD_BY_NODES, METHOD_NEEDS_ANY, METHOD_FOR_NODE)                                     \
    METHOD(NODE_SUPERSEDED, superseded, "/shardkv.v1.Node/Superseded",                             \
           METHOD_BY_NODES, METHOD_NEEDS_ANY, METHOD_FOR_NONE)
/* Likewise, but not on the enrollment port. */
#define METHODS_NODE_GUARDED(METHOD)                                                               \
    METHOD(NODE_CALL_BACK, call_back, "/shardkv.v1.Node/CallBack",                                 \
           METHOD_BY_NODES, METHOD_NEEDS_ANY, METHOD_FOR_NODE)
/* For support bundles: server/monitor/metrics_call.h, node/diagnostics.h. Not part of METHODS. */
#define METHODS_SUPPORT(METHOD)                                                                    \
    METHOD(ADMIN_METRICS, metrics, "/shardkv.v1.Admin/Metrics",                                    \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_ADMIN)                                      \
    METHOD(NODE_DIAGNOSTICS, diagnostics, "/shardkv.v1.Node/Diagnostics",                          \
           METHOD_BY_NODES, METHOD_NEEDS_ANY, METHOD_FOR_ADMIN)
/* shardctrler: grants_events, watch_hub_events */
#define METHODS_WATCH(METHOD)                                                                      \
    METHOD(CONTROLLER_GRANTS, grants, "/shardkv.v1.Controller/Grants",                             \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_USER)                            \
    METHOD(CONTROLLER_WATCH, watch, "/shardkv.v1.Controller/Watch",                                \
           METHOD_BY_CONTROLLERS, METHOD_NEEDS_LEADER, METHOD_FOR_USER)
/* raft/runtime: <word>_call */
#define METHODS_MEMBERSHIP(METHOD)                                                                 \
    METHOD(ADMIN_TRANSFER, transfer, "/shardkv.v1.Admin/Transfer",                                 \
           METHOD_BY_ALL, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                                   \
    METHOD(ADMIN_CHANGE_MEMBER, change, "/shardkv.v1.Admin/ChangeMember",                          \
           METHOD_BY_ALL, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)                                   \
    METHOD(ADMIN_PLACE_LEADER, transfer, "/shardkv.v1.Admin/PlaceLeader",                          \
           METHOD_BY_ALL, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                                    \
    METHOD(ADMIN_PLACE_MEMBER, change, "/shardkv.v1.Admin/PlaceMember",                            \
           METHOD_BY_ALL, METHOD_NEEDS_LEADER, METHOD_FOR_NODE)                                    \
    METHOD(ADMIN_FINISH_UPGRADE, finish_upgrade, "/shardkv.v1.Admin/FinishUpgrade",                \
           METHOD_BY_ALL, METHOD_NEEDS_LEADER, METHOD_FOR_ADMIN)
/* raft/runtime: peer_message, peer_closed */
#define METHODS_PEER(METHOD)                                                                       \
    METHOD(PEER_MESSAGES, peer, "/shardkv.peer.v1.Peer/Messages",                                  \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_NODE)
/* monitor: handle_<word>, or <word>_events of a stream. Every gRPC server may have them, and they are
 * described in proto/grpc/; they are no part of METHODS. */
#define METHODS_STANDARD(METHOD)                                                                   \
    METHOD(HEALTH_CHECK, health_check, "/grpc.health.v1.Health/Check",                             \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_NONE)                                       \
    METHOD(HEALTH_WATCH, health_watch, "/grpc.health.v1.Health/Watch",                             \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_NONE)                                       \
    METHOD(REFLECTION, reflection,                                                                 \
           "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",                            \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_NONE)                                       \
    METHOD(REFLECTION_ALPHA, reflection,                                                           \
           "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",                       \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_NONE)
/* api: the service of shardkv_api.proto, which is not part of METHODS either. The leader that a call
 * is forwarded to checks the caller's permissions for the keys. */
#define METHODS_API_SINGLE_KEY(METHOD)                                                             \
    METHOD(API_GET, get, "/shardkv.api.v1.KeyValue/Get",                                           \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_PUT, put, "/shardkv.api.v1.KeyValue/Put",                                           \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_APPEND, append, "/shardkv.api.v1.KeyValue/Append",                                  \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_DELETE, delete, "/shardkv.api.v1.KeyValue/Delete",                                  \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_COMPARE_AND_SET, compare_and_set, "/shardkv.api.v1.KeyValue/CompareAndSet",         \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_INCREMENT, increment, "/shardkv.api.v1.KeyValue/Increment",                         \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_TOUCH, touch, "/shardkv.api.v1.KeyValue/Touch",                                     \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_PERSIST, persist, "/shardkv.api.v1.KeyValue/Persist",                               \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)
#define METHODS_API_MULTI_KEY(METHOD)                                                              \
    METHOD(API_BATCH, batch, "/shardkv.api.v1.KeyValue/Batch",                                     \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_TRANSACTION, transaction, "/shardkv.api.v1.KeyValue/Transaction",                   \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_SNAPSHOT_READ, snapshot_read, "/shardkv.api.v1.KeyValue/SnapshotRead",              \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_SNAPSHOT_STREAM, snapshot_stream, "/shardkv.api.v1.KeyValue/SnapshotStream",        \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_INTERACT, interact, "/shardkv.api.v1.KeyValue/Interact",                            \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_SCAN, scan, "/shardkv.api.v1.KeyValue/Scan",                                        \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_WATCH, watch, "/shardkv.api.v1.KeyValue/Watch",                                     \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)                                       \
    METHOD(API_DELETE_RANGE, delete_range, "/shardkv.api.v1.KeyValue/DeleteRange",                 \
           METHOD_BY_ALL, METHOD_NEEDS_ANY, METHOD_FOR_USER)
#define METHODS_API(METHOD) METHODS_API_SINGLE_KEY(METHOD) METHODS_API_MULTI_KEY(METHOD)
/* All but those and the operations'. */
#define METHODS(METHOD)                                                                            \
    METHODS_REPLICA(METHOD) METHODS_STATUS(METHOD) METHODS_MOVE(METHOD) METHODS_CONTROLLER(METHOD) \
    METHODS_PLACEMENT(METHOD) METHODS_WATCH(METHOD) METHODS_MEMBERSHIP(METHOD) METHODS_PEER(METHOD)
/* clang-format on */

#define METHOD_NAME(NAME, word, path, server, needs, whom) static const char METHOD_##NAME[] = path;
METHODS(METHOD_NAME)
METHODS_STANDARD(METHOD_NAME)
METHODS_API(METHOD_NAME)
METHODS_NODE(METHOD_NAME)
METHODS_RECOVERY(METHOD_NAME)
METHODS_NODE_GUARDED(METHOD_NAME)
METHODS_SUPPORT(METHOD_NAME)
#undef METHOD_NAME

#define METHOD_NAME(NAME, number, word, Method, access, arguments, level, others, help, more)      \
    static const char METHOD_KV_##NAME[] = "/shardkv.v1.Kv/" #Method;
OPERATIONS_ALL(METHOD_NAME)
#undef METHOD_NAME

#endif
