/* See fill_bound.h. */
#include "backup/restore/fill_bound.h"

#include "proto/methods.h"

int fill_bound_set(const struct asked_group *group, struct msg_fill_request *request,
                   uint64_t deadline_ns, struct msg_fill_response *response)
{
    if (request->version_below != 0) {
        return 0;
    }
    const struct msg_fill_request empty = {
        .header = request->header, .shard = request->shard, .prefix = request->prefix};
    struct buf bytes = {0};
    struct buf reply = {0};
    msg_fill_request_encode(&empty, &bytes);
    int error = controller_client_call_wait(group->calls, METHOD_KV_FILL, &bytes, deadline_ns,
                                            &reply, NULL, 0);
    if (msg_fill_response_decode(buf_view(&reply), response) != 0) {
        *response = (struct msg_fill_response){0};
    }
    request->version_below = response->version_below;
    buf_deinit(&bytes);
    buf_deinit(&reply);
    return error == ERR_INVALID ? 0 : error;
}
