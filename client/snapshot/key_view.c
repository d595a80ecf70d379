/* See key_view.h.
 *
 * Views serve more than 1,024 keys, or more than 4 MiB of values:
 *
 * 1. The client sends the keys in requests of 1,024. The leader authorizes them, and keeps only
 *    their hashes.
 * 2. The client observes twice, the second time with a pause. Its limit is that of a deferral.
 * 3. Validation pins the views. With several groups, the client validates again, which ends the
 *    pause.
 * 4. The client reads the keys in pages of 1 MiB, off the apply thread, and releases the views.
 *
 * No key is written from Observe until all views are pinned. Expiries are thus ordered correctly
 * against all its writes. Two expiries in different groups during that time may appear in either
 * order. */
#include "client/snapshot/key_view.h"

#include "base/assert.h"
#include "client/caller.h"
#include "client/snapshot/cluster_snapshot.h"
#include "client/snapshot/snapshot_protocol.h"

#include <stdlib.h>

/* Of one group. Its part's `key_indexes` lists its keys, and `response` has a page of their rows. */
struct cursor {
    uint32_t key;   /* the next one, in `key_indexes` */
    uint32_t row;   /* the next one, in the page */
    uint32_t asked; /* keys of the next request */
};

struct key_view {
    struct skv_client *client;
    struct key_view_options options;
    struct cluster_snapshot snapshot;
    uint32_t next;               /* in options.keys */
    uint32_t *part_of;           /* [shard count] */
    uint32_t part_count;         /* that have a group */
    struct snapshot_part *parts; /* as snapshot.groups */
    struct cursor *cursors;
};

static struct bytes key_at(const struct key_view *view, uint64_t index)
{
    return bytes_of(view->options.keys[index].key, view->options.keys[index].size);
}

static uint32_t shard_at(const struct key_view *view, uint32_t index)
{
    return shard_map_find(view->snapshot.map, key_at(view, index));
}

static int assign_keys(struct key_view *view)
{
    const struct cluster_snapshot *snapshot = &view->snapshot;
    view->parts = mem_calloc(snapshot->groups.count, sizeof(*view->parts));
    view->cursors = mem_calloc(snapshot->groups.count, sizeof(*view->cursors));
    view->part_of = mem_calloc(snapshot->shard_count, sizeof(*view->part_of));
    for (uint32_t i = 0; i < snapshot->groups.count; i++) {
        const struct snapshot_group *group = &snapshot->groups.items[i];
        struct snapshot_part *part = &view->parts[i];
        int error =
            client__group_use_by_id(view->client, group->id, group->addresses, &part->group);
        if (error != 0) {
            return error;
        }
        view->part_count++;
        view->cursors[i].asked = SNAPSHOT_REQUEST_KEYS_MAX;
        part->request =
            (struct msg_snapshot_request){.header = {.cluster_id = view->client->cluster_id,
                                                     .map_version = snapshot->map->version},
                                          .step = SNAPSHOT_READ,
                                          .id = snapshot->id,
                                          .moment = group->index};
        for (uint32_t shard = 0; shard < snapshot->shard_count; shard++) {
            if (snapshot->shards[shard].group == group->id) {
                view->part_of[shard] = i;
            }
        }
    }
    for (uint32_t i = 0; i < view->options.key_count; i++) {
        msg_numbers_add(&view->parts[view->part_of[shard_at(view, i)]].key_indexes, i);
    }
    return 0;
}

int key_view_open(struct skv_client *client, const struct key_view_options *options,
                  struct key_view **out)
{
    char why[SKV_ERROR_TEXT_BYTES];
    uint64_t now_ns = clock_now_ns(client->clock);
    if (now_ns >= options->deadline_ns) {
        return ERR_TIMEOUT;
    }
    struct key_view *view = mem_calloc(1, sizeof(*view));
    view->client = client;
    view->options = *options;
    const struct cluster_snapshot_options wanted = {.keys = options->keys,
                                                    .key_count = options->key_count,
                                                    .range = {.prefix = key_at(view, 0)},
                                                    .pin = true,
                                                    .timeout_ns = options->deadline_ns - now_ns};
    int error = 0;
    if (options->pinned != NULL) {
        view->snapshot = *options->pinned;
    } else {
        error = cluster_snapshot_take(client, &wanted, &view->snapshot, why, sizeof(why));
    }
    error = error != 0 ? error : assign_keys(view);
    if (error != 0) {
        key_view_close(view);
        return error;
    }
    *out = view;
    return 0;
}

/* Asks for the part's next page if it has returned all of the current one. */
static void prepare_read(struct key_view *view, struct snapshot_part *part, struct cursor *cursor)
{
    struct msg_snapshot_request *request = &part->request;
    uint32_t count = part->key_indexes.count;
    part->pending = cursor->row == part->response.versions.count && cursor->key < count;
    request->keys.count = 0;
    request->known_versions.count = 0;
    for (uint32_t at = cursor->key;
         part->pending && at < count && request->keys.count < cursor->asked; at++) {
        uint64_t index = part->key_indexes.items[at];
        const struct skv_result *known = view->options.known;
        msg_views_add(&request->keys, key_at(view, index));
        msg_numbers_add(&request->known_versions, known != NULL ? known[index].version : 0);
    }
}

static void take_page(struct snapshot_part *part, struct cursor *cursor)
{
    uint32_t count = part->response.versions.count;
    if (part->error == 0 &&
        (count == 0 || count > part->request.keys.count || count != part->response.values.count)) {
        part->error = ERR_PROTOCOL;
    }
    cursor->row = 0;
    if (part->error != 0) {
        msg_snapshot_response_deinit(&part->response);
        return;
    }
    /* With large values, most keys of a full request would be sent and authorized in vain. */
    cursor->asked = count < SNAPSHOT_REQUEST_KEYS_MAX / 4 ? 4 * count : SNAPSHOT_REQUEST_KEYS_MAX;
}

/* Fetches a page for `needed`, and at the same time for every other group that lacks one. */
static int fetch(struct key_view *view, const struct snapshot_part *needed, uint64_t deadline_ns)
{
    if (client_caller_has_left()) {
        return ERR_CANCELED;
    }
    uint64_t sent_ns = clock_now_ns(view->client->clock);
    for (uint32_t i = 0; i < view->part_count; i++) {
        prepare_read(view, &view->parts[i], &view->cursors[i]);
    }
    (void)snapshot__call_all(view->parts, view->part_count, deadline_ns);
    for (uint32_t i = 0; i < view->part_count; i++) {
        if (view->parts[i].pending) {
            take_page(&view->parts[i], &view->cursors[i]);
        }
    }
    if (needed->error == ERR_DENIED) {
        pthread_mutex_lock(&view->client->mutex);
        router_note_denied(view->client->router, needed->text);
        pthread_mutex_unlock(&view->client->mutex);
    }
    bool lost = cluster_snapshot_note_read(view->client, needed->group, sent_ns, needed->error);
    return lost ? ERR_NOT_FOUND : needed->error;
}

int key_view_next(struct key_view *view, uint64_t deadline_ns, struct key_view_row *out)
{
    ASSERT_CMP(view->next, <, view->options.key_count);
    uint32_t shard = shard_at(view, view->next);
    const struct snapshot_part *part = &view->parts[view->part_of[shard]];
    struct cursor *cursor = &view->cursors[view->part_of[shard]];
    int error = cursor->row == part->response.versions.count ? fetch(view, part, deadline_ns) : 0;
    if (error != 0) {
        return error;
    }
    *out = (struct key_view_row){.version = part->response.versions.items[cursor->row],
                                 .value = part->response.values.items[cursor->row]};
    /* A barrier does not see the keys of an ingested file. */
    if (view->options.pinned == NULL && out->version > view->snapshot.shards[shard].version) {
        return ERR_NOT_FOUND;
    }
    view->next++;
    cursor->key++;
    cursor->row++;
    return 0;
}

size_t key_view_page_bytes(const struct key_view *view)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < view->part_count; i++) {
        bytes += view->parts[i].reply.capacity;
    }
    return bytes;
}

void key_view_close(struct key_view *view)
{
    if (view == NULL) {
        return;
    }
    if (view->options.pinned == NULL) {
        cluster_snapshot_unpin(view->client, &view->snapshot);
        cluster_snapshot_free(&view->snapshot);
    }
    for (uint32_t i = 0; i < view->part_count; i++) {
        snapshot__part_deinit(view->client, &view->parts[i]);
    }
    free(view->part_of);
    free(view->parts);
    free(view->cursors);
    free(view);
}
