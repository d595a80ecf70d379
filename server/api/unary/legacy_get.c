/* Servers before 0.3.0 cannot return a value together with its TTL. This sends a get and a TTL query
 * in one batch, and repeats them if the key's version changed between the two. */
#include "server/api/unary/call.h"

#include "base/codec.h"

#include <stdlib.h>

struct legacy_get {
    struct api_call *call;
    struct bytes key;
    skv_done_fn done;
    void *context;
    atomic_uint pending;
    struct skv_result row;
    struct buf value;
    struct skv_result ttl;
    int64_t ttl_ms;
};

static void part_completed(struct legacy_get *get)
{
    if (atomic_fetch_sub(&get->pending, 1) > 1) {
        return;
    }
    bool has_ttls = get->ttl.code != SKV_UNSUPPORTED; /* release 0.1.0 has none */
    if (get->row.code != SKV_OK) {
        get->done(get->context, &get->row);
    } else if (has_ttls && get->ttl.code != SKV_OK) {
        get->done(get->context, &get->ttl);
    } else if (has_ttls && get->ttl.version != get->row.version) {
        api_legacy_get(get->call, get->key, get->done, get->context);
    } else {
        put_u64(&get->value, get->ttl_ms > 0 ? (uint64_t)get->ttl_ms : 0);
        get->row.value = get->value.data;
        get->row.value_size = get->value.size;
        get->done(get->context, &get->row);
    }
    buf_deinit(&get->value);
    free(get);
}

static void row_completed(void *context, const struct skv_result *result)
{
    struct legacy_get *get = context;
    get->row = *result;
    buf_append(&get->value, result->value, result->value_size);
    part_completed(get);
}

static void ttl_completed(void *context, const struct skv_result *result)
{
    struct legacy_get *get = context;
    get->ttl = *result;
    get->ttl_ms = skv_result_ttl_ms(result);
    part_completed(get);
}

void api_legacy_get(struct api_call *call, struct bytes key, skv_done_fn done, void *context)
{
    struct legacy_get *get = mem_alloc(sizeof(*get));
    *get = (struct legacy_get){
        .call = call, .key = key, .done = done, .context = context, .pending = 2};
    struct skv_command command = {.op = SKV_TTL, .key = key.data, .key_size = key.size};
    api_call_start(call, command, BYTES_EMPTY, ttl_completed, get);
    command.op = SKV_GET;
    api_call_start(call, command, BYTES_EMPTY, row_completed, get);
}
