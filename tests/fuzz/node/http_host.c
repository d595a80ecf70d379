/* See http_host.h. */
#include "fuzz/node/http_host.h"

#include "base/assert.h"

#include <microhttpd.h>
#include <stdarg.h>
#include <string.h>
#include <unistd.h>

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

struct MHD_Daemon {
    MHD_AccessHandlerCallback handler;
    void *context;
    int listener;
};

struct MHD_Connection {
    const struct http_host_request *request;
    unsigned status; /* 0: no response yet */
};

static struct MHD_Daemon server;

int __wrap_bind(int listener, const struct sockaddr *address, socklen_t size);
int __wrap_bind(int listener, const struct sockaddr *address, socklen_t size)
{
    (void)listener;
    (void)address;
    (void)size;
    return 0;
}

int __wrap_listen(int listener, int backlog);
int __wrap_listen(int listener, int backlog)
{
    (void)listener;
    (void)backlog;
    return 0;
}

__typeof__(MHD_start_daemon) __wrap_MHD_start_daemon;
struct MHD_Daemon *__wrap_MHD_start_daemon(unsigned flags, uint16_t port,
                                           MHD_AcceptPolicyCallback policy, void *policy_context,
                                           MHD_AccessHandlerCallback handler, void *context, ...)
{
    (void)flags;
    (void)port;
    (void)policy;
    (void)policy_context;
    va_list options;
    va_start(options, context);
    int first_option = va_arg(options, int);
    ASSERT(first_option == MHD_OPTION_LISTEN_SOCKET);
    server = (struct MHD_Daemon){handler, context, va_arg(options, int)};
    va_end(options);
    return &server;
}

__typeof__(MHD_stop_daemon) __wrap_MHD_stop_daemon;
void __wrap_MHD_stop_daemon(struct MHD_Daemon *stopped)
{
    (void)close(stopped->listener);
}

__typeof__(MHD_lookup_connection_value) __wrap_MHD_lookup_connection_value;
const char *__wrap_MHD_lookup_connection_value(struct MHD_Connection *connection,
                                               enum MHD_ValueKind kind, const char *name)
{
    ASSERT(kind == MHD_HEADER_KIND);
    if (strcmp(name, "Host") == 0) {
        return connection->request->host;
    }
    ASSERT(strcmp(name, "Authorization") == 0); /* any other header needs an input here */
    return connection->request->authorization;
}

char *__wrap_MHD_basic_auth_get_username_password(struct MHD_Connection *connection, char **out);
char *__wrap_MHD_basic_auth_get_username_password(struct MHD_Connection *connection, char **out)
{
    if (connection->request->password == NULL) {
        return NULL;
    }
    *out = mem_strdup(connection->request->password);
    return mem_strdup("user");
}

__typeof__(MHD_get_connection_info) __wrap_MHD_get_connection_info;
const union MHD_ConnectionInfo *__wrap_MHD_get_connection_info(struct MHD_Connection *connection,
                                                               enum MHD_ConnectionInfoType type,
                                                               ...)
{
    (void)connection;
    static union MHD_ConnectionInfo info;
    ASSERT(type == MHD_CONNECTION_INFO_CONNECTION_FD);
    info.connect_fd = server.listener; /* any socket will do */
    return &info;
}

__typeof__(MHD_queue_response) __wrap_MHD_queue_response;
enum MHD_Result __wrap_MHD_queue_response(struct MHD_Connection *connection, unsigned status,
                                          struct MHD_Response *response)
{
    (void)response;
    ASSERT_CMP(connection->status, ==, 0);
    connection->status = status;
    return MHD_YES;
}

static void deliver(struct MHD_Connection *connection, struct bytes body, void **state)
{
    const struct http_host_request *request = connection->request;
    ASSERT_CMP(connection->status, ==, 0);
    enum MHD_Result result =
        server.handler(server.context, connection, request->path, request->method, "HTTP/1.1",
                       (const char *)body.data, &body.size, state);
    ASSERT(result == MHD_YES);
    ASSERT_CMP(body.size, ==, 0);
}

unsigned http_host_send(const struct http_host_request *request)
{
    struct MHD_Connection connection = {.request = request};
    void *state = NULL;
    deliver(&connection, BYTES_EMPTY, &state);
    if (request->body.size > 0) {
        deliver(&connection, request->body, &state);
    }
    deliver(&connection, BYTES_EMPTY, &state);
    ASSERT_CMP(connection.status, !=, 0);
    return connection.status;
}

/* NOLINTEND(bugprone-reserved-identifier) */
