/* See compression.h. */
#include "server/api/compression.h"

#include "base/assert.h"
#include "base/metrics.h"
#include "base/threads/worker.h"
#include "server/api/status.h"

#include <pthread.h>
#include <stdlib.h>
#define ZLIB_CONST
#include <zlib.h>

enum {
    INLINE_BYTES_MAX = 16 * 1024,
    STREAM_REQUEST_BYTES_MAX = 512 * 1024, /* holds the resume token of the largest cluster */
    REPLY_BYTES_MIN = 1024,
    OUTPUT_STEP_BYTES = 4096,
    WINDOW_GZIP = MAX_WBITS + 16,
    WINDOW_GZIP_OR_ZLIB = MAX_WBITS + 32,
    MEMORY_LEVEL = 8,
};

METRIC(api_compressed_requests_count, COUNTER, "compressed unary requests to the KeyValue service")
METRIC(api_compressed_replies_count, COUNTER, "compressed replies of the KeyValue service")

struct api_compression {
    struct api_budget *budget;
    pthread_mutex_t lock;
    struct worker *worker; /* under the lock; NULL until it is needed */
};

struct job {
    struct api_budget *budget;
    size_t bytes;
    struct rpc_call *call;
    const struct api_handler *handler;
    struct blob *request;
    struct buf reply;
};

struct api_compression *api_compression_create(struct api_budget *budget)
{
    struct api_compression *compression = mem_calloc(1, sizeof(*compression));
    compression->budget = budget;
    pthread_mutex_init(&compression->lock, NULL);
    return compression;
}

void api_compression_destroy(struct api_compression *compression)
{
    worker_destroy(compression->worker);
    pthread_mutex_destroy(&compression->lock);
    free(compression);
}

static void job_free(struct job *job)
{
    api_budget_release(job->budget, 1, job->bytes);
    free(job);
}

/* False: the server is overloaded, and `run` will not be called. */
static bool job_start(struct api_compression *compression, worker_job_fn run, struct job fields)
{
    if (!api_budget_reserve(compression->budget, 1, fields.bytes)) {
        return false;
    }
    struct job *job = mem_dup(&fields, sizeof(fields));
    job->budget = compression->budget;
    pthread_mutex_lock(&compression->lock);
    int error = compression->worker == NULL ? worker_create(&compression->worker) : 0;
    error = error != 0 ? error : worker_add(compression->worker, run, job);
    pthread_mutex_unlock(&compression->lock);
    if (error != 0) {
        job_free(job);
    }
    return error == 0;
}

/* ---- requests ---- */

/* ERR_PROTOCOL, or ERR_TOO_LARGE as soon as the output exceeds `bytes_max`. */
static int decompress(struct bytes input, size_t bytes_max, struct buf *out)
{
    z_stream stream = {.next_in = input.data, .avail_in = (uInt)input.size};
    int state = inflateInit2(&stream, WINDOW_GZIP_OR_ZLIB);
    ASSERT(state == Z_OK);
    while (state == Z_OK && out->size <= bytes_max) {
        stream.next_out = buf_reserve(out, OUTPUT_STEP_BYTES);
        stream.avail_out = OUTPUT_STEP_BYTES;
        state = inflate(&stream, Z_NO_FLUSH);
        out->size += OUTPUT_STEP_BYTES - stream.avail_out;
        if (state == Z_STREAM_END && stream.avail_in > 0) {
            state = inflateReset(&stream); /* gzip allows several members */
        }
    }
    inflateEnd(&stream);
    if (out->size > bytes_max) {
        return ERR_TOO_LARGE;
    }
    return state == Z_STREAM_END ? 0 : ERR_PROTOCOL;
}

int api_compression_stream_request(struct bytes message, struct buf *out)
{
    return message.size > STREAM_REQUEST_BYTES_MAX
               ? ERR_TOO_LARGE
               : decompress(message, STREAM_REQUEST_BYTES_MAX, out);
}

/* False: the request has more than `bytes_max` bytes, and the call is still unanswered. */
static bool dispatch_within(const struct api_handler *handler, struct rpc_call *call,
                            struct bytes request, size_t bytes_max)
{
    struct buf plain = {0};
    int error = request.size > bytes_max ? ERR_TOO_LARGE : decompress(request, bytes_max, &plain);
    if (error == 0) {
        struct blob *owner = blob_take_buf(&plain);
        handler->run(handler->context, call, blob_view(owner), owner);
        blob_unref(owner);
    } else if (error != ERR_TOO_LARGE) {
        api_call_fail(call, SKV_INVALID, SKV_NOT_DONE, "the compressed request is corrupt");
    }
    buf_deinit(&plain);
    return error != ERR_TOO_LARGE;
}

static bool run_request_job(void *context, bool stopping)
{
    struct job *job = context;
    (void)stopping; /* the server waits for every call before the worker is destroyed */
    if (!dispatch_within(job->handler, job->call, blob_view(job->request), RPC_MESSAGE_BYTES_MAX)) {
        struct rpc_status status;
        api_status_of(SKV_TOO_LARGE, SKV_NOT_DONE,
                      "the request exceeds 20 MiB after decompression; split it", &status);
        status.code = RPC_STATUS_RESOURCE_EXHAUSTED; /* as gRPC reports an uncompressed one */
        rpc_call_fail_status(job->call, &status);
    }
    blob_unref(job->request);
    job_free(job);
    return true;
}

void api_compression_dispatch(void *context, struct rpc_call *call, struct bytes request,
                              struct blob *owner)
{
    const struct api_handler *handler = context;
    if (rpc_call_encoding(call) == RPC_ENCODING_IDENTITY) {
        handler->run(handler->context, call, request, owner);
        return;
    }
    metric_add(&api_compressed_requests_count, 1);
    if (dispatch_within(handler, call, request, INLINE_BYTES_MAX)) {
        return;
    }
    struct job job = {
        .bytes = request.size, .call = call, .handler = handler, .request = blob_ref(owner)};
    if (!job_start(handler->compression, run_request_job, job)) {
        blob_unref(owner);
        api_call_fail(call, SKV_BUSY, SKV_NOT_DONE, NULL);
    }
}

/* ---- replies ---- */

/* False: the result would be larger than the input. */
static bool compress_gzip(struct bytes input, struct buf *out)
{
    z_stream stream = {.next_in = input.data,
                       .avail_in = (uInt)input.size,
                       .next_out = buf_reserve(out, input.size),
                       .avail_out = (uInt)input.size};
    int state = deflateInit2(&stream, Z_BEST_SPEED, Z_DEFLATED, WINDOW_GZIP, MEMORY_LEVEL,
                             Z_DEFAULT_STRATEGY);
    ASSERT(state == Z_OK);
    state = deflate(&stream, Z_FINISH);
    out->size = stream.total_out;
    deflateEnd(&stream);
    buf_trim(out);
    return state == Z_STREAM_END;
}

static bool run_reply_job(void *context, bool stopping)
{
    struct job *job = context;
    struct buf compressed = {0};
    if (!stopping && compress_gzip(buf_view(&job->reply), &compressed)) {
        metric_add(&api_compressed_replies_count, 1);
        rpc_call_reply_gzip(job->call, &compressed);
    } else {
        rpc_call_reply(job->call, &job->reply);
    }
    buf_deinit(&compressed);
    buf_deinit(&job->reply);
    job_free(job);
    return true;
}

static bool wants_gzip(const struct rpc_call *call)
{
    return rpc_call_encoding(call) == RPC_ENCODING_GZIP ||
           rpc_call_has_metadata(call, "shardkv-accept-encoding", "gzip");
}

void api_compression_reply(struct api_compression *compression, struct rpc_call *call,
                           struct buf *reply)
{
    if (reply->size >= REPLY_BYTES_MIN && wants_gzip(call) &&
        job_start(compression, run_reply_job,
                  (struct job){.bytes = reply->size, .call = call, .reply = *reply})) {
        buf_init(reply);
    } else {
        rpc_call_reply(call, reply);
    }
}
