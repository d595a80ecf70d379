/* What the files of the history share. */
#ifndef SHARDCTRLER_HISTORY_HISTORY_INTERNAL_H
#define SHARDCTRLER_HISTORY_HISTORY_INTERNAL_H

#include "base/containers/array.h"
#include "shardctrler/history.h"

/* A group's need for a segment: some configs from `first` to `last` change the group's shards. Such a
 * config pins its own segment and that of its predecessor. */
struct history_pin {
    uint64_t group_id;
    uint64_t lineage; /* proto/instance_id.h; 0: any instance */
    uint64_t first;
    uint64_t last;
    bool is_released; /* the group has applied a config after `last` */
};

/* Consecutive configs, which are truncated together. The first record is full. */
struct history_segment {
    uint64_t first;
    uint32_t count;
    struct buf records; /* each is sized */
    ARRAY(struct history_pin) pins;
};

struct history {
    ARRAY(struct history_segment) segments; /* ascending; the last one ends with `latest` */
    struct config *latest;
    struct config **cache; /* by number modulo its size; reads fill it too */
    bool is_unlimited;
};

/* takes `config`, whose number is above the latest. It need not follow from that config. */
void history__append_any(struct history *history, struct config *config);
/* Appends the latest config again. It must equal its own transition_repeat but for the number. */
void history__repeat(struct history *history);
bool history__has_shards_of(const struct config *config, const struct config *before);
/* Pins the last segment for each group whose shards `config` changes. */
void history__pin(struct history *history, const struct config *config);

#endif
