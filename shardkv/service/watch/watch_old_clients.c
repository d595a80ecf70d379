/* Refuses a watch of a client before 0.4 if it could miss ordered keys. */
#include "shardkv/service/watch/key_watch_internal.h"

#include "proto/ranges/watch_scope.h"

#include <stdlib.h>

enum {
    /* 0.2 keeps the low bits of a watch's ID when it retries. */
    LOSS_SLOTS = 1 << 16,
    LOSS_REPEAT_MS = 60 * 1000,
};

static const char OVERLAP_TEXT[] =
    "the watch overlaps an ordered prefix; upgrade the client to 0.4 or later";
static const char TAG_TEXT[] = "keys of an ordered prefix can have this tag; watch a prefix "
                               "instead, or upgrade the client to 0.4 or later";

/* The client retries without a pause after a loss, so most retries must not report one. */
static bool take_loss_turn(const struct key_watch *hub, const struct watch *watch)
{
    struct watcher *watcher = watch->watcher;
    uint64_t now_ms = node_log_time(hub->options.node);
    if (watcher->reported_losses == NULL || now_ms >= watcher->losses_expire_ms) {
        free(watcher->reported_losses);
        watcher->reported_losses = mem_calloc(LOSS_SLOTS / 8, 1);
        watcher->losses_expire_ms = now_ms + LOSS_REPEAT_MS;
    }
    uint8_t *byte = &watcher->reported_losses[watch->id % LOSS_SLOTS / 8];
    uint8_t bit = (uint8_t)(1U << watch->id % 8);
    bool is_due = (*byte & bit) == 0;
    *byte |= bit;
    return is_due;
}

bool watch__refuse_old_client(struct key_watch *hub, struct watch *watch,
                              const struct kv_table *table, const struct shard_map *map)
{
    const struct watch_scope scope = {watch->what, bytes_of(watch->name, watch->name_size)};
    if (watch->follows_ranges ||
        (!shard_map_is_range(map, watch->shard) && watch_scope_prefix_version(scope, map) == 0)) {
        return false;
    }
    /* No reply ends a watch of 0.2 that has a position, and its Python library hides all errors. A loss
     * makes the application read the keys again, and that read fails with the reason. */
    bool has_position = watch->resume || watch->state != WATCH_ASKED;
    if (has_position && !watch->watcher->names_instance && take_loss_turn(hub, watch)) {
        struct msg_watch_keys_response response = {.after = watch->after, .lost = true};
        watch__answer(hub, watch, 0, NULL, &response);
    }
    watch__refuse(hub, watch, table, ERR_DENIED,
                  watch->what == WATCH_TAG ? TAG_TEXT : OVERLAP_TEXT);
    return true;
}
