/* See http_access.h. */
#include "server/monitor/http_access.h"

#include "base/limits/budget.h"
#include "proto/methods.h"
#include "server/auth/auth.h"

static void read_enabled(void *enabled, const struct roles *roles)
{
    *(bool *)enabled = roles->enabled;
}

static enum http_status authorize(struct auth *auth, const struct http_request *request,
                                  struct http_viewer *viewer)
{
    /* auth_still_admits would allow the status of a server that has neither rules nor members. */
    if (auth != NULL && !auth_is_confirmed(auth)) {
        return HTTP_UNAVAILABLE;
    }
    const struct http_certificate *certificate = &request->certificate;
    if (certificate->state == HTTP_CERTIFICATE_INVALID ||
        (request->token != NULL && request->token[0] == '\0')) {
        return HTTP_UNAUTHORIZED;
    }
    const struct rpc_caller caller = {
        .peer = "",
        .is_certified = true, /* otherwise auth ignores the token */
        .common_name = certificate->common_name != NULL ? certificate->common_name : "",
        .names = (const char *const *)certificate->names,
        .name_count = certificate->name_count,
        .token = request->token != NULL ? request->token : "",
        .certificate = certificate->pem != NULL ? certificate->pem : "",
    };
    char *user = viewer->user;
    auth_user_of(auth, &caller, user);
    if (certificate->state == HTTP_CERTIFICATE_NONE) {
        /* With authorization disabled, auth admits every caller, because it relies on the
         * handshake to require a certificate. This server's handshake does not. */
        bool enabled = false;
        if (user[0] != '\0') {
            auth_read_roles(auth, read_enabled, &enabled);
        }
        if (!enabled) {
            return HTTP_UNAUTHORIZED;
        }
    }
    if (auth_still_admits(auth, METHOD_ADMIN_STATUS, &caller)) {
        viewer->account =
            account_of_user(bytes_of_string(user[0] != '\0' ? user : caller.common_name));
        viewer->is_restricted = !auth_is_staff(auth, &caller);
        return HTTP_OK;
    }
    return user[0] != '\0' ? HTTP_FORBIDDEN : HTTP_UNAUTHORIZED;
}

static struct http_response refuse(enum http_status status)
{
    if (status == HTTP_UNAVAILABLE) {
        return http_text(status, "This server has not received the access rules yet. Try again.\n");
    }
    if (status == HTTP_FORBIDDEN) {
        return http_text(status, "This user has no permissions. Grant it a role.\n");
    }
    struct http_response response =
        http_text(status, "Present a valid client certificate. If authorization is enabled, you "
                          "can instead enter a user's token as the password.\n");
    response.header =
        (struct http_header){"WWW-Authenticate", "Basic realm=\"shardkv\", charset=\"UTF-8\""};
    return response;
}

struct http_response http_access_identify(struct auth *auth, const struct http_request *request,
                                          struct http_viewer *viewer)
{
    enum http_status status = authorize(auth, request, viewer);
    return status == HTTP_OK ? (struct http_response){.status = HTTP_OK} : refuse(status);
}

struct http_response http_access_admit(void *auth, const struct http_request *request)
{
    struct http_viewer viewer = {0};
    return http_access_identify(auth, request, &viewer);
}
