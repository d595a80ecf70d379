/* See compression.h. */
#include "server/api/compression.h"

#include "base/assert.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "base/threads/worker.h"
#include "server/api/status.h"

#include <pthread.h>
#include <stdlib.h>
#define ZLIB_CONST
#include <zlib.h>

enum {
    INLINE_BYTES_MAX = 16 * 1024,
    INLINE_PLAIN_BYTES_MAX = 256 * 1024,
    SLICE_BYTES = 128 * 1024, /* of input or output: a few milliseconds */
    INFLATE_STATE_BYTES = 48 * 1024,
    DEFLATE_STATE_BYTES = 272 * 1024,
    STREAM_REQUEST_BYTES_MAX = 512 * 1024, /* holds a resume token of 30 bytes per shard */
    REPLY_BYTES_MIN = 1024,
    STEP_BYTES = 4096,
    WINDOW_GZIP = MAX_WBITS + 16,
    WINDOW_GZIP_OR_ZLIB = MAX_WBITS + 32,
    MEMORY_LEVEL = 8,
};

METRIC(api_compressed_requests_count, COUNTER, "compressed unary requests to the KeyValue service")
METRIC(api_compressed_replies_count, COUNTER, "compressed replies of the KeyValue service")

struct api_compression {
    struct budget *calls;
    pthread_mutex_t lock;
    struct worker *worker; /* under the lock; NULL until it is needed */
};

struct job {
    struct charge slot;
    struct charge memory;
    struct rpc_call *call;
    const struct api_handler *handler;
    struct blob *request;
    struct buf reply;
    z_stream stream;
    struct buf output;
};

struct api_compression *api_compression_create(struct budget *calls)
{
    struct api_compression *compression = mem_calloc(1, sizeof(*compression));
    compression->calls = calls;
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
    blob_unref(job->request);
    buf_deinit(&job->output);
    charge_release(&job->memory);
    charge_release(&job->slot);
    free(job);
}

/* takes the request. False: the server is overloaded, and `run` will not be called. */
static bool job_start(struct api_compression *compression, worker_job_fn run, struct job fields)
{
    struct job *job = mem_dup(&fields, sizeof(fields));
    uint64_t account = rpc_call_account(job->call);
    job->slot = api_charge(compression->calls, account);
    job->memory = api_charge(budget_client_memory(), account);
    if (!api_charge_set(&job->slot, 1) || !api_charge_set(&job->memory, job->reply.size)) {
        job_free(job);
        return false;
    }
    pthread_mutex_lock(&compression->lock);
    int error = compression->worker == NULL ? worker_create(&compression->worker) : 0;
    error = error != 0 ? error : worker_add_for(compression->worker, account, run, job);
    pthread_mutex_unlock(&compression->lock);
    if (error != 0) {
        job_free(job);
    }
    return error == 0;
}

/* ---- requests ---- */

/* Returns zlib's state; Z_OK: there is more. Start with a zeroed stream, and call inflateEnd. */
static int inflate_step(z_stream *stream, struct bytes input, struct buf *out)
{
    if (stream->state == NULL) {
        stream->next_in = input.data;
        int state = inflateInit2(stream, WINDOW_GZIP_OR_ZLIB);
        if (state != Z_OK) {
            return state;
        }
    }
    stream->avail_in =
        (uInt)min_of(input.size - (size_t)(stream->next_in - input.data), STEP_BYTES);
    stream->next_out = buf_reserve(out, STEP_BYTES);
    stream->avail_out = STEP_BYTES;
    int state = inflate(stream, Z_NO_FLUSH);
    out->size += STEP_BYTES - stream->avail_out;
    bool has_next_member = state == Z_STREAM_END && stream->next_in < input.data + input.size;
    return has_next_member ? inflateReset(stream) : state;
}

/* ERR_PROTOCOL, or ERR_TOO_LARGE as soon as the output exceeds `bytes_max`. */
static int decompress(struct bytes input, size_t bytes_max, struct buf *out)
{
    z_stream stream = {0};
    int state = Z_OK;
    while (state == Z_OK && out->size <= bytes_max) {
        state = inflate_step(&stream, input, out);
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

/* Runs the handler, or fails the call with the error of decompression. takes the memory of `plain`. */
static void deliver(const struct api_handler *handler, struct rpc_call *call, int error,
                    struct buf *plain)
{
    if (error == 0) {
        struct blob *owner = blob_take_buf(plain);
        handler->run(handler->context, call, blob_view(owner), owner);
        blob_unref(owner);
    } else if (error == ERR_TOO_LARGE) {
        struct rpc_status status;
        api_status_of(SKV_TOO_LARGE, SKV_NOT_DONE,
                      "the request exceeds 20 MiB after decompression; split it", &status);
        status.code = RPC_STATUS_RESOURCE_EXHAUSTED; /* as gRPC reports an uncompressed one */
        rpc_call_fail_status(call, &status);
    } else if (error == ERR_BUSY) {
        api_call_fail(call, SKV_BUSY, SKV_NOT_DONE, API_MEMORY_TEXT);
    } else {
        api_call_fail(call, SKV_INVALID, SKV_NOT_DONE, "the compressed request is corrupt");
    }
    buf_deinit(plain);
}

/* False: there is more. */
static bool inflate_slice(struct job *job)
{
    bool fits =
        api_charge_request(&job->memory, INFLATE_STATE_BYTES + job->output.size + SLICE_BYTES);
    int state = fits ? Z_OK : Z_MEM_ERROR;
    for (int i = 0; i < SLICE_BYTES / STEP_BYTES && state == Z_OK; i++) {
        state = inflate_step(&job->stream, blob_view(job->request), &job->output);
    }
    bool is_too_large = job->output.size > RPC_MESSAGE_BYTES_MAX;
    if (state == Z_OK && !is_too_large) {
        return false;
    }
    int error = state == Z_STREAM_END ? 0 : state == Z_MEM_ERROR ? ERR_BUSY : ERR_PROTOCOL;
    charge_release(&job->memory); /* the handler charges what it keeps */
    deliver(job->handler, job->call, is_too_large ? ERR_TOO_LARGE : error, &job->output);
    return true;
}

static bool run_request_job(void *context, bool stopping)
{
    struct job *job = context;
    (void)stopping; /* the server waits for every call before the worker is destroyed */
    if (rpc_call_is_abandoned(job->call)) {
        api_call_fail(job->call, SKV_TIMEOUT, SKV_NOT_DONE, "the call expired before it started");
    } else if (rpc_call_encoding(job->call) == RPC_ENCODING_IDENTITY) {
        job->handler->run(job->handler->context, job->call, blob_view(job->request), job->request);
    } else if (!inflate_slice(job)) {
        return false;
    }
    inflateEnd(&job->stream);
    job_free(job);
    return true;
}

/* False: the request is too large for an RPC thread. */
static bool dispatch_inline(const struct api_handler *handler, struct rpc_call *call,
                            struct bytes request, struct blob *owner)
{
    if (rpc_call_encoding(call) == RPC_ENCODING_IDENTITY) {
        if (request.size <= INLINE_PLAIN_BYTES_MAX) {
            handler->run(handler->context, call, request, owner);
        }
        return request.size <= INLINE_PLAIN_BYTES_MAX;
    }
    metric_add(&api_compressed_requests_count, 1);
    struct buf plain = {0};
    int error = request.size > INLINE_BYTES_MAX ? ERR_TOO_LARGE
                                                : decompress(request, INLINE_BYTES_MAX, &plain);
    if (error == ERR_TOO_LARGE) {
        buf_deinit(&plain);
        return false;
    }
    deliver(handler, call, error, &plain);
    return true;
}

void api_compression_dispatch(void *context, struct rpc_call *call, struct bytes request,
                              struct blob *owner)
{
    const struct api_handler *handler = context;
    if (!dispatch_inline(handler, call, request, owner) &&
        !job_start(handler->compression, run_request_job,
                   (struct job){.call = call, .handler = handler, .request = blob_ref(owner)})) {
        api_call_fail(call, SKV_BUSY, SKV_NOT_DONE, NULL);
    }
}

/* ---- replies ---- */

/* Returns zlib's state; Z_OK: there is more. It fails if the result would be larger than the input. */
static int deflate_slice(struct job *job)
{
    z_stream *stream = &job->stream;
    size_t size = job->reply.size;
    if (stream->state == NULL) {
        if (!charge_set(&job->memory, DEFLATE_STATE_BYTES + 2 * size) ||
            deflateInit2(stream, Z_BEST_SPEED, Z_DEFLATED, WINDOW_GZIP, MEMORY_LEVEL,
                         Z_DEFAULT_STRATEGY) != Z_OK) {
            return Z_MEM_ERROR;
        }
        stream->next_in = job->reply.data;
        stream->next_out = buf_reserve(&job->output, size);
        stream->avail_out = (uInt)size;
    }
    size_t left = size - stream->total_in;
    stream->avail_in = (uInt)min_of(left, SLICE_BYTES);
    return deflate(stream, left <= SLICE_BYTES ? Z_FINISH : Z_NO_FLUSH);
}

static bool run_reply_job(void *context, bool stopping)
{
    struct job *job = context;
    int state = stopping || rpc_call_is_abandoned(job->call) ? Z_STREAM_ERROR : deflate_slice(job);
    if (state == Z_OK) {
        return false;
    }
    charge_release(&job->memory); /* the RPC server charges the reply */
    if (state == Z_STREAM_END) {
        job->output.size = job->stream.total_out;
        buf_trim(&job->output);
        metric_add(&api_compressed_replies_count, 1);
        rpc_call_reply_gzip(job->call, &job->output);
    } else {
        rpc_call_reply(job->call, &job->reply);
    }
    deflateEnd(&job->stream);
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
        job_start(compression, run_reply_job, (struct job){.call = call, .reply = *reply})) {
        buf_init(reply);
    } else {
        rpc_call_reply(call, reply);
    }
}
