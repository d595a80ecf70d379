/* See kv_view.h. */
#include "shardkv/machine/read/kv_view.h"

#include "proto/ranges/snapshot_scope.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/ranges/tombstones.h"

#include <stdlib.h>

struct view_shard {
    bool held;
    uint64_t time_ms;
    struct blob *tombstones; /* one reference */
};

struct view {
    struct kv_mark *hold; /* of one shard; all shards of the view share its store view */
    uint64_t client_map_version;
    struct view_shard *shards;
};

/* The key's shard in the view, which may have another map than the group has now. */
static uint32_t find_shard(struct kv_machine *machine, uint64_t moment, struct bytes key)
{
    pthread_mutex_lock(&machine->state_mutex);
    const struct kv_mark *hold = machine->holds;
    while (hold != NULL && hold->index != moment) {
        hold = hold->next;
    }
    uint32_t shard = hold != NULL ? shard_map_find(hold->map, key) : SHARD_COUNT_MAX;
    pthread_mutex_unlock(&machine->state_mutex);
    return shard;
}

/* In any case view_close it. */
static int view_open(struct kv_machine *machine, const struct msg_snapshot_request *request,
                     struct view *out)
{
    uint64_t moment = request->moment;
    uint32_t shard = find_shard(machine, moment, request->keys.items[0]);
    *out = (struct view){.hold = kv__hold_read(machine, shard, moment),
                         .client_map_version = request->header.map_version};
    if (out->hold == NULL) {
        return ERR_NOT_FOUND;
    }
    out->shards = mem_calloc(out->hold->map->shard_count, sizeof(*out->shards));
    pthread_mutex_lock(&machine->state_mutex);
    for (const struct kv_mark *hold = machine->holds; hold != NULL; hold = hold->next) {
        if (hold->index == moment && hold->shared == out->hold->shared) {
            blob_unref(out->shards[hold->shard].tombstones);
            out->shards[hold->shard] =
                (struct view_shard){true, hold->shard_ms, blob_ref(hold->tombstones)};
        }
    }
    pthread_mutex_unlock(&machine->state_mutex);
    return 0;
}

static void view_close(struct kv_machine *machine, struct view *view)
{
    if (view->hold != NULL) {
        for (uint32_t i = 0; i < view->hold->map->shard_count; i++) {
            blob_unref(view->shards[i].tombstones);
        }
        kv__mark_unref(machine, view->hold);
    }
    free(view->shards);
}

/* *pinned holds the row's value; release it in any case. */
static int view_get(struct kv_machine *machine, const struct view *view, struct bytes key,
                    struct store_value *pinned, struct data_row *out)
{
    uint32_t shard = shard_map_find(view->hold->map, key);
    struct store_key store_key;
    if (!view->shards[shard].held ||
        snapshot_check_key(view->hold->map, key, view->client_map_version) != 0) {
        return ERR_NOT_FOUND;
    }
    key_of_data(kv__data_shard(machine, shard), key, &store_key);
    int error = machine->store.ops->get(machine->store.store, view->hold->view,
                                        store_key_view(&store_key), pinned);
    if (error != 0) {
        return error == ERR_NOT_FOUND ? 0 : error;
    }
    error = data_row_decode(pinned->bytes, out);
    if (error == 0 && ((out->end_ms != 0 && out->end_ms <= view->shards[shard].time_ms) ||
                       tombstones_hide(view->shards[shard].tombstones, key, out->version))) {
        *out = (struct data_row){0};
    }
    return error;
}

static int read_page(struct kv_machine *machine, const struct view *view,
                     const struct msg_snapshot_request *request, struct msg_snapshot_response *out,
                     struct buf *values)
{
    size_t read_bytes = 0; /* also of the values that the client already has */
    int error = 0;
    bool fits = true;
    for (uint32_t i = 0; i < request->keys.count && fits && error == 0; i++) {
        struct store_value pinned = {0};
        struct data_row row = {0};
        error = view_get(machine, view, request->keys.items[i], &pinned, &row);
        read_bytes +=
            row.version != 0 ? row.value.size : pinned.bytes.size; /* it may have expired */
        fits = i == 0 || read_bytes <= KV_VIEW_PAGE_BYTES;
        if (error == 0 && fits) {
            bool known = row.version == request->known_versions.items[i];
            struct bytes value = known ? BYTES_EMPTY : row.value;
            msg_numbers_add(&out->versions, row.version);
            msg_views_add(&out->values, bytes_of(NULL, value.size));
            buf_append_bytes(values, value);
            fits = read_bytes < KV_VIEW_PAGE_BYTES;
        }
        machine->store.ops->value_release(machine->store.store, &pinned);
    }
    msg_views_place(&out->values, values);
    return error;
}

int kv_view_read(struct kv_machine *machine, const struct msg_snapshot_request *request,
                 struct msg_snapshot_response *out, struct buf *values)
{
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    struct view view;
    error = view_open(machine, request, &view);
    error = error != 0 ? error : read_page(machine, &view, request, out, values);
    view_close(machine, &view);
    kv__gate_leave(machine);
    return error;
}
