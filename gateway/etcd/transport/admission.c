/* Decides whether a call may start or go on, and in which keyspace. */
#include "gateway/etcd/access/password.h"
#include "gateway/etcd/log/keyspace.h"
#include "gateway/etcd/transport/internal.h"

static const struct etcd_status wrong_password = {
    GRPC_STATUS_INVALID_ARGUMENT, "etcdserver: authentication failed, invalid user ID or password"};
static const struct etcd_status wrong_token = {GRPC_STATUS_UNAUTHENTICATED,
                                               "etcdserver: invalid auth token"};

static bool is_permitted(const struct etcd_access *access, const struct etcd_keyspace *keyspace)
{
    return keyspace != NULL && is_text(etcd_keyspace_name(keyspace), access->keyspace);
}

/* A unary call that has started may have written, so its outcome is unknown. */
static bool refuse(struct etcd_call *call, struct etcd_status status)
{
    bool is_unknown = call->is_started && !call->route->method->streams_responses;
    etcd_call__finish(call, is_unknown ? etcd_status_of(ETCD_TIMEOUT) : status);
    return false;
}

/* Clients read their certificate only when they connect, and its files may have been replaced. So a
 * refused certificate ends the connection. If it has worked before, the call fails as in an outage,
 * which makes clients resume their watches and leases. */
static bool refuse_login(struct etcd_call *call)
{
    struct etcd_connection *connection = call->connection;
    const struct etcd_login *login = call->login;
    struct etcd_status status = login->access->refusal;
    bool is_invalid = status.code == GRPC_STATUS_UNAUTHENTICATED;
    bool is_guess = login->token.size > 0 && !connection->is_admitted;
    if (status.code != GRPC_STATUS_UNAVAILABLE && (login->has_certificate || is_guess)) {
        etcd_connection__retire(connection, status.message);
    }
    if (is_invalid && login->has_certificate && connection->is_admitted) {
        status.code = GRPC_STATUS_UNAVAILABLE;
    } else if (is_invalid && !login->has_certificate && call->request.has_token) {
        status = call->route->takes_password ? wrong_password : wrong_token;
    }
    return refuse(call, status);
}

void etcd_admission__present(struct etcd_call *call, struct bytes text)
{
    struct bytes token = etcd_password_token(text);
    call->request.has_token = true;
    if (etcd_access_has_passwords() && token.size > 0) {
        struct etcd_login *login = etcd_login__find(call->connection, token);
        call->login = login != NULL ? login : call->login;
        if (login == NULL) {
            etcd_call__finish(call, etcd_status_of(ETCD_TOO_MANY_REQUESTS));
        }
    }
}

/* The password replaces any token in the headers. False: it has not arrived, or the call has failed. */
static bool present_password(struct etcd_call *call)
{
    const struct etcd_authenticate_request *request = etcd_request__next(call);
    if (request == NULL) {
        return false;
    }
    struct bytes token = etcd_password_token(request->password);
    if (etcd_access_has_passwords() && token.size > 0 && !etcd_token_is_for(token, request->name)) {
        return refuse(call, wrong_password);
    }
    call->login = call->connection->logins.items[0];
    etcd_admission__present(call, request->password);
    return !call->is_finished;
}

static bool bind_keyspace(struct etcd_call *call)
{
    struct etcd_connection *connection = call->connection;
    struct etcd_login *login = call->login;
    if (!etcd_server__admit(connection, login->access->account)) {
        return refuse(call, etcd_status_of(ETCD_TOO_MANY_REQUESTS));
    }
    if (!is_permitted(login->access, login->keyspace) || !etcd_keyspace_is_open(login->keyspace)) {
        etcd_login__advance(login);
        return false;
    }
    call->keyspace = etcd_keyspace_ref(login->keyspace);
    if (call->charge.account != connection->charge.account) {
        charge_release(&call->charge);
        call->charge.account = connection->charge.account;
    }
    return true;
}

bool etcd_admission__check(struct etcd_call *call)
{
    if (call->route->takes_password && !present_password(call)) {
        return false;
    }
    const struct etcd_access *access = call->login->access;
    if (!call->route->is_public && access != NULL && access->refusal.code != 0) {
        bool is_stranger = !call->login->has_certificate && !call->request.has_token;
        return (is_stranger && call->route->serves_strangers) || refuse_login(call);
    }
    if (call->route->is_open_ended && call->connection->retirement != NULL) {
        return refuse(call,
                      (struct etcd_status){GRPC_STATUS_UNAVAILABLE, call->connection->retirement});
    }
    if (call->route->is_public) {
        return true;
    }
    if (access == NULL) {
        etcd_login__advance(call->login);
        return false;
    }
    if (call->keyspace == NULL && !bind_keyspace(call)) {
        return false;
    }
    bool is_writing =
        call->is_started && call->may_write && !call->route->method->streams_responses;
    if (!is_permitted(access, call->keyspace) || (is_writing && !access->may_write)) {
        return refuse(call, etcd_status_of(ETCD_PERMISSION_DENIED));
    }
    call->may_write = access->may_write;
    if (call->request.requires_leader && etcd_keyspace_health(call->keyspace) == ETCD_NO_LEADER) {
        return refuse(call, etcd_status_of(ETCD_NO_LEADER));
    }
    return true;
}
