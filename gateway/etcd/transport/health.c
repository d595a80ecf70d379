/* The version page and the health checks. */
#include "gateway/etcd/log/keyspace.h"
#include "gateway/etcd/transport/internal.h"

/* Encoded grpc.health.v1.HealthCheckResponse messages. */
#define SERVING         "\x08\x01"
#define NOT_SERVING     "\x08\x02"
#define SERVICE_UNKNOWN "\x08\x03"

static void send_text(struct etcd_call *call, const char *text)
{
    struct bytes bytes = bytes_of_string(text);
    etcd_call_send_encoded(call, &bytes, 1);
}

static void serve_version(struct etcd_call *call, const void *request)
{
    (void)request;
    send_text(call, "{\"etcdserver\":\"" ETCD_SERVER_VERSION
                    "\",\"etcdcluster\":\"" ETCD_CLUSTER_VERSION "\"}");
    etcd_call_end(call, ETCD_OK);
}

static void report_health(void *context, enum etcd_error error)
{
    struct etcd_call *call = context;
    bool is_json = is_text(call->route->path, "/health");
    /* As in etcd, /readyz ignores the alarm, so that clients can still connect to delete keys. */
    if (error == ETCD_OK && is_json && !call->request.excludes_no_space &&
        etcd_keyspace_is_full(call->keyspace)) {
        etcd_call_end_status(call,
                             (struct etcd_status){GRPC_STATUS_RESOURCE_EXHAUSTED, "ALARM NOSPACE"});
        return;
    }
    if (error == ETCD_OK) {
        send_text(call, is_json ? "{\"health\":\"true\",\"reason\":\"\"}" : "ok\n");
    }
    etcd_call_end(call, error);
}

static void serve_liveness(struct etcd_call *call, const void *request)
{
    (void)request;
    report_health(call, ETCD_OK);
}

static void serve_readiness(struct etcd_call *call, const void *request)
{
    (void)request;
    if (etcd_server__is_draining()) {
        report_health(call, ETCD_STOPPED);
    } else if (call->request.is_serializable) {
        enum etcd_error health = etcd_keyspace_health(call->keyspace);
        report_health(call, health == ETCD_NO_LEADER ? ETCD_OK : health);
    } else {
        etcd_keyspace_sync(call->keyspace, report_health, call);
    }
}

/* As in etcd, only the empty name is known. A tag and a length precede it, if it is encoded at all. */
static bool names_service(const struct bytes *request)
{
    return request->size > 2;
}

static void serve_check(struct etcd_call *call, const void *request)
{
    if (names_service(request)) {
        etcd_call_end_status(call, (struct etcd_status){GRPC_STATUS_NOT_FOUND, "unknown service"});
        return;
    }
    send_text(call, etcd_server__is_draining() ? NOT_SERVING : SERVING);
    etcd_call_end(call, ETCD_OK);
}

static void end_if_canceled(void *call, enum etcd_call_event event)
{
    if (event == ETCD_CALL_CANCELED) {
        etcd_call_end(call, ETCD_OK);
    }
}

static void serve_watch(struct etcd_call *call, const void *request)
{
    send_text(call, names_service(request) ? SERVICE_UNKNOWN : SERVING);
    etcd_call_listen(call, end_if_canceled, call);
}

const struct etcd_method etcd_public_methods[] = {
    {.path = "/version", .handle = serve_version},
    {.path = "/livez", .handle = serve_liveness},
    {.path = "/grpc.health.v1.Health/Check", .handle = serve_check},
    {.path = "/grpc.health.v1.Health/Watch", .streams_responses = true, .handle = serve_watch},
    {0},
};

const struct etcd_method etcd_readiness_methods[] = {
    {.path = "/health", .handle = serve_readiness},
    {.path = "/readyz", .handle = serve_readiness},
    {0},
};
