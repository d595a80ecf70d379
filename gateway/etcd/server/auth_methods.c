/* The Auth calls that ordinary clients make. The transport has already checked the password. */
#include "gateway/etcd/access/access.h"
#include "gateway/etcd/access/password.h"
#include "gateway/etcd/log/keyspace.h"
#include "gateway/etcd/transport/call.h"

#include <grpc/status.h>

static struct etcd_response_header header_of(const struct etcd_call *call)
{
    const struct etcd_keyspace *keyspace = etcd_call_keyspace(call);
    return etcd_keyspace_header(keyspace, etcd_keyspace_head(keyspace)->revision);
}

static void handle_authenticate(struct etcd_call *call, const void *message)
{
    const struct etcd_authenticate_request *request = message;
    struct etcd_response_header header = header_of(call);
    const struct etcd_authenticate_response response = {
        .header = &header, .token = etcd_password_token(request->password)};
    if (response.token.size > 0 && etcd_access_has_passwords()) {
        etcd_call_send(call, &response);
        etcd_call_end(call, ETCD_OK);
    } else { /* the client needs no password: it recognizes this error, and continues without one */
        etcd_call_end_status(call,
                             (struct etcd_status){GRPC_STATUS_FAILED_PRECONDITION,
                                                  "etcdserver: authentication is not enabled"});
    }
}

static void handle_auth_status(struct etcd_call *call, const void *request)
{
    (void)request;
    struct etcd_response_header header = header_of(call);
    etcd_call_send(call, &(struct etcd_auth_status_response){.header = &header,
                                                             .enabled = etcd_access_has_passwords(),
                                                             .auth_revision = 1});
    etcd_call_end(call, ETCD_OK);
}

const struct etcd_method etcd_auth_methods[] = {
    {.path = "/etcdserverpb.Auth/Authenticate",
     .json_path = "auth/authenticate",
     .request = &etcd_authenticate_request_type,
     .response = &etcd_authenticate_response_type,
     .handle = handle_authenticate},
    {.path = "/etcdserverpb.Auth/AuthStatus",
     .json_path = "auth/status",
     .request = &etcd_auth_status_request_type,
     .response = &etcd_auth_status_response_type,
     .handle = handle_auth_status},
    {0},
};
