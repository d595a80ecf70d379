/* See routes.h. */
#include "gateway/etcd/transport/routes.h"

#include "base/assert.h"
#include "gateway/etcd/transport/server.h"

#include <stdio.h>
#include <string.h>

#define CALLS   "shardkv_etcd_calls_total"
#define SECONDS "shardkv_etcd_call_seconds"
#define OPEN    "shardkv_etcd_open_calls"
enum { ROUTES_MAX = 64, LABEL_BYTES = 160 };

static struct etcd_route routes[ROUTES_MAX];
static _Atomic size_t route_count;

static void add_routes(const struct etcd_method *table)
{
    for (const struct etcd_method *method = table; method->path != NULL; method++) {
        const char *name = strrchr(method->path, '/');
        ASSERT(route_count < ROUTES_MAX);
        struct etcd_route *route = &routes[route_count];
        route->method = method;
        route->path = bytes_of_string(method->path);
        route->is_page = name == method->path;
        route->is_public = table == etcd_public_methods;
        route->is_open_ended = method->streams_responses || strcmp(name, "/Lock") == 0 ||
                               strcmp(name, "/Campaign") == 0;
        route->only_reads = strcmp(name, "/Range") == 0;
        route->takes_password = strcmp(name, "/Authenticate") == 0;
        route->serves_strangers = strcmp(name, "/MemberList") == 0;
        route_count++;
    }
}

void etcd_routes_init(void)
{
    add_routes(etcd_kv_methods);
    add_routes(etcd_watch_methods);
    add_routes(etcd_lease_methods);
    add_routes(etcd_lock_methods);
    add_routes(etcd_cluster_methods);
    add_routes(etcd_auth_methods);
    add_routes(etcd_public_methods);
    add_routes(etcd_readiness_methods);
}

static bool strip(struct bytes *path, const char *prefix)
{
    if (!bytes_has_prefix(*path, bytes_of_string(prefix))) {
        return false;
    }
    *path = bytes_of(path->data + strlen(prefix), path->size - strlen(prefix));
    return true;
}

struct bytes etcd_route_json_name(struct bytes path)
{
    if (!strip(&path, "/v3/") && !strip(&path, "/v3beta/") && !strip(&path, "/v3alpha/")) {
        return BYTES_EMPTY;
    }
    if (bytes_has_prefix(path, bytes_of_string("kv/lease/"))) { /* as before etcd 3.3 */
        strip(&path, "kv/");
    }
    return path;
}

static bool matches(const struct etcd_route *route, enum call_format format, struct bytes name)
{
    const char *json_path = route->method->json_path;
    if (format == CALL_FORMAT_JSON) {
        return json_path != NULL && bytes_equal(name, bytes_of_string(json_path));
    }
    return route->is_page == (format == CALL_FORMAT_PAGE) && bytes_equal(name, route->path);
}

struct etcd_route *etcd_route_find(enum call_format format, struct bytes path)
{
    struct bytes name = format == CALL_FORMAT_JSON ? etcd_route_json_name(path) : path;
    for (size_t i = 0; i < route_count; i++) {
        if (matches(&routes[i], format, name)) {
            return &routes[i];
        }
    }
    return NULL;
}

static void write_counts(const struct etcd_route *route, struct buf *out)
{
    static const char *const names[STATUS_CODE_COUNT] = {
        "OK",       "Canceled",       "Unknown",          "InvalidArgument",   "DeadlineExceeded",
        "NotFound", "AlreadyExists",  "PermissionDenied", "ResourceExhausted", "FailedPrecondition",
        "Aborted",  "OutOfRange",     "Unimplemented",    "Internal",          "Unavailable",
        "DataLoss", "Unauthenticated"};
    for (size_t code = 0; code < STATUS_CODE_COUNT; code++) {
        uint64_t count = route->ended_counts[code];
        if (count > 0 || code == GRPC_STATUS_OK) {
            char labels[LABEL_BYTES];
            snprintf(labels, sizeof(labels), "method=\"%s\",code=\"%s\"", route->method->path + 1,
                     names[code]);
            metrics_line(out, CALLS, labels, (double)count);
        }
    }
}

static const char *label_of(const struct etcd_route *route, char label[LABEL_BYTES])
{
    snprintf(label, LABEL_BYTES, "method=\"%s\"", route->method->path + 1);
    return label;
}

void etcd_server_metrics(struct buf *out)
{
    char label[LABEL_BYTES];
    metrics_head(out, CALLS, METRIC_COUNTER, "calls that have ended, by method and gRPC code");
    for (size_t i = 0; i < route_count; i++) {
        write_counts(&routes[i], out);
    }
    metrics_head(out, OPEN, METRIC_GAUGE, "calls and streams in progress");
    for (size_t i = 0; i < route_count; i++) {
        metrics_line(out, OPEN, label_of(&routes[i], label), (double)routes[i].open_count);
    }
    metrics_head(out, SECONDS, METRIC_HISTOGRAM, "latency of unary calls");
    for (size_t i = 0; i < route_count; i++) {
        if (!routes[i].is_open_ended) {
            metrics_histogram(out, SECONDS, label_of(&routes[i], label), &routes[i].seconds);
        }
    }
}
