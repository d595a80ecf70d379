/* Encodes route updates for clients. It keeps the last one, because most clients need the same, and
 * because reading an old config from the history is expensive. Any thread. */
#ifndef SHARDCTRLER_HANDLERS_UPDATE_CACHE_H
#define SHARDCTRLER_HANDLERS_UPDATE_CACHE_H

#include "proto/messages/messages.h"
#include "proto/ranges/map_view.h"

struct config_machine;
struct update_cache;

struct update_cache *update_cache_create(struct config_machine *machine); /* gives */
void update_cache_destroy(struct update_cache *cache);
/* Appends the update from `known` to `config`, which `view` has redacted.
 * False: the client needs the whole config. */
bool update_cache_encode(struct update_cache *cache, struct msg_known_config known,
                         const struct map_view *view, const struct config *config, struct buf *out);

#endif
