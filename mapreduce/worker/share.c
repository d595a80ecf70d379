/* See share.h. */
#include "mapreduce/worker/share.h"

#include "base/host.h"
#include "base/clock.h"
#include "base/codec.h"
#include "base/exposure.h"
#include "base/threads/queue.h"
#include "base/threads/thread.h"
#include "base/vfs/fd_read.h"
#include "mapreduce/runs.h"
#include "mapreduce/worker/ticket.h"
#include "base/rpc/rpc.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { READERS = 2, QUESTIONS_MAX = 4096, NAME_BYTES = 256, PATH_BYTES = 4096, HOST_BYTES = 256 };

struct share {
    const char *folder;
    struct rpc *rpc;
    struct rpc_server *server;
    struct queue *questions;
    pthread_t readers[READERS];
    uint32_t reader_count;
    char address[SHARE_ADDRESS_BYTES];
};

struct question {
    struct rpc_call *call;
    struct blob *owner;
    struct bytes request;
};

/* ---- answering ---- */

/* "JOB/RUN", and nothing that would lead out of the folder. */
static bool is_name(const char *name)
{
    const char *slash = strchr(name, '/');
    return slash != NULL && name[0] != '.' && slash[1] != '.' && slash[1] != '\0' &&
           strchr(slash + 1, '/') == NULL;
}

static int read_part(const struct share *share, struct bytes request, struct buf *reply)
{
    struct reader reader = reader_of(request);
    uint8_t version = get_u8(&reader);
    uint32_t part = get_u32(&reader);
    uint64_t from = get_u64(&reader);
    uint64_t size = get_u32(&reader);
    size_t name_size = reader_left(&reader);
    struct bytes bytes = get_bytes(&reader, name_size);
    char name[NAME_BYTES] = "", path[PATH_BYTES + NAME_BYTES];
    if (reader.failed || version != SHARE_VERSION || name_size == 0 || name_size >= sizeof(name)) {
        return ERR_PROTOCOL;
    }
    memcpy(name, bytes.data, name_size);
    if (!ticket_redeem(name) || !is_name(name)) {
        return ERR_INVALID;
    }
    (void)snprintf(path, sizeof(path), "%s/%s", share->folder, name);
    int fd = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0) {
        return errno == ENOENT ? ERR_NOT_FOUND : ERR_IO;
    }
    struct run_extent extent;
    int error = run_locate(fd, part, &extent);
    uint64_t total = error == 0 ? extent.to - extent.from : 0;
    if (error == 0 && from > total) {
        error = ERR_INVALID;
    }
    if (error == 0) {
        size = size < SHARE_BYTES_MAX ? size : SHARE_BYTES_MAX;
        size = size < total - from ? size : total - from;
        put_u64(reply, total);
        put_u32(reply, extent.sum);
        error = fd_read_at(fd, extent.from + from, buf_reserve(reply, size), size);
        reply->size += error == 0 ? size : 0;
    }
    (void)close(fd);
    return error;
}

static void *answer_questions(void *context)
{
    struct share *share = context;
    void *item;
    while (queue_pop(share->questions, &item, 1, UINT64_MAX) > 0) {
        struct question *question = item;
        struct buf reply = {0};
        int error = read_part(share, question->request, &reply);
        if (error == 0) {
            rpc_call_reply(question->call, &reply);
        } else {
            rpc_call_fail(question->call, error, err_text(error));
        }
        buf_deinit(&reply);
        blob_unref(question->owner);
        free(question);
    }
    return NULL;
}

static void take_question(void *context, struct rpc_call *call, struct bytes request,
                          struct blob *owner)
{
    struct share *share = context;
    struct question *question = mem_alloc(sizeof(*question));
    *question = (struct question){call, blob_ref(owner), request};
    int error = queue_push(share->questions, question, request.size);
    if (error != 0) {
        rpc_call_fail(call, error, err_text(error));
        blob_unref(question->owner);
        free(question);
    }
}

/* ---- the address ---- */

/* From where this machine reaches the first of the controllers whose name it knows. Nothing is sent for that.
 * A name that resolves to loopback, as Debian's own host name does, is the last choice. */
static int find_own_host(const char *controllers, char host[HOST_BYTES])
{
    char *copy = mem_strdup(controllers), *rest = copy, *one;
    int error = ERR_UNAVAILABLE;
    bool is_loopback = false;
    while ((error != 0 || is_loopback) && (one = strsep(&rest, ",")) != NULL) {
        enum host_scope scope = host_scope_of(one);
        char *colon = strrchr(one, ':');
        struct addrinfo *found = NULL;
        const struct addrinfo wanted = {.ai_socktype = SOCK_DGRAM};
        if (colon == NULL) {
            continue;
        }
        *colon = '\0';
        size_t size = strlen(one);
        if (one[0] == '[' && one[size - 1] == ']') {
            one[size - 1] = '\0';
            one++;
        }
        if (getaddrinfo(one, colon + 1, &wanted, &found) != 0) {
            continue;
        }
        struct sockaddr_storage own;
        socklen_t own_size = sizeof(own);
        int fd = socket(found->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
        if (fd >= 0 && connect(fd, found->ai_addr, found->ai_addrlen) == 0 &&
            getsockname(fd, (struct sockaddr *)&own, &own_size) == 0 &&
            getnameinfo((struct sockaddr *)&own, own_size, host, HOST_BYTES, NULL, 0,
                        NI_NUMERICHOST) == 0) {
            error = 0;
            is_loopback = scope == HOST_LOOPBACK_NAME;
        }
        if (fd >= 0) {
            (void)close(fd);
        }
        freeaddrinfo(found);
    }
    free(copy);
    return error;
}

static int listen_at(struct share *share, const struct share_options *options, char *why,
                     size_t why_size)
{
    char host[HOST_BYTES], listened[SHARE_ADDRESS_BYTES];
    if (options->address != NULL) {
        (void)snprintf(listened, sizeof(listened), "%s", options->address);
    } else if (find_own_host(options->controllers, host) == 0) {
        bool is_v6 = strchr(host, ':') != NULL;
        (void)snprintf(listened, sizeof(listened), is_v6 ? "[%s]:0" : "%s:0", host);
    } else {
        (void)snprintf(why, why_size,
                       "cannot determine this worker's address; set --address=HOST:PORT");
        return ERR_UNAVAILABLE;
    }
    const struct listener listener = {"--address", listened, options->tls.ca != NULL,
                                      EXPOSURE_SET_TLS_FILES};
    if (exposure_check(&listener, 1, options->insecure, why, why_size) != 0) {
        return ERR_INVALID;
    }
    const struct rpc_server_options server = rpc_server_options_default(listened);
    int error = rpc_server_create(share->rpc, &server, &share->server);
    error =
        error != 0 ? error : rpc_server_add_unary(share->server, SHARE_READ, take_question, share);
    error = error != 0 ? error : rpc_server_start(share->server);
    if (error != 0) {
        (void)snprintf(why, why_size, "cannot listen at %s: %s", listened,
                       error == ERR_EXISTS ? "the address is already in use" : err_text(error));
        return error;
    }
    (void)snprintf(share->address, sizeof(share->address), "%.*s:%u",
                   (int)(strrchr(listened, ':') - listened), listened,
                   (unsigned)rpc_server_port(share->server));
    return 0;
}

/* ---- life ---- */

int share_start(const struct share_options *options, struct share **out, char *why, size_t why_size)
{
    struct share *share = mem_calloc(1, sizeof(*share));
    share->folder = options->folder;
    share->questions = queue_create((struct queue_limits){QUESTIONS_MAX, UINT32_MAX});
    int error = client__rpc_create(&options->tls, &share->rpc, why, why_size);
    while (error == 0 && share->reader_count < READERS) {
        error = thread_start(&share->readers[share->reader_count], "run-reader", answer_questions,
                             share);
        share->reader_count += error == 0;
        if (error != 0) {
            (void)snprintf(why, why_size, "cannot start a thread: %s", err_text(error));
        }
    }
    error = error != 0 ? error : listen_at(share, options, why, why_size);
    if (error != 0) {
        share_stop(share);
        return error;
    }
    *out = share;
    return 0;
}

void share_stop(struct share *share)
{
    if (share == NULL) {
        return;
    }
    if (share->server != NULL) {
        rpc_server_shutdown(share->server, NS_PER_S);
    }
    queue_close(share->questions);
    for (uint32_t i = 0; i < share->reader_count; i++) {
        (void)pthread_join(share->readers[i], NULL);
    }
    if (share->server != NULL) {
        rpc_server_destroy(share->server);
    }
    if (share->rpc != NULL) {
        rpc_destroy(share->rpc);
    }
    queue_destroy(share->questions);
    free(share);
}

const char *share_address(const struct share *share)
{
    return share->address;
}
