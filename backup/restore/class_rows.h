/* The rows of a class of a backup's shards (spread.h), all together in the order of their keys. Redis intents
 * are resolved (legacy/intents.h). One thread. */
#ifndef CLIENT_CTL_BACKUP_CLASS_ROWS_H
#define CLIENT_CTL_BACKUP_CLASS_ROWS_H

#include "backup/legacy/intents.h"
#include "base/containers/heap.h"

struct class_source {        /* all borrowed */
    const struct past *past; /* as of past_rows_open, as the next two */
    const struct catalog *catalog;
    const struct catalog_entry *backup;
    struct intents *intents;
    /* Hash shard N is in class N % classes, and there are at least as many hash shards. Each range shard
 * is a class of its own; these follow in the order of their keys. */
    uint32_t classes;
};

/* Of both kinds. */
uint32_t class_count(const struct class_source *source);
/* All keys for a class of hash shards. */
struct key_interval class_keys(const struct class_source *source, uint32_t class);
bool class_has(const struct class_source *source, uint32_t class, struct bytes key);

struct class_rows {
    struct intents *intents;
    struct class_shard *shards;
    size_t count;
    struct heap heap; /* those with a row, the lowest key first */
    bool given;       /* the first one's row is behind */
    const char *why;  /* after a failure, until it is closed */
};

/* False: rows->why. In any case class_rows_close it. */
bool class_rows_open(struct class_rows *rows, const struct class_source *source, uint32_t class);
/* As past_rows_next. */
enum shard_step class_rows_next(struct class_rows *rows, struct shard_row *row);
void class_rows_close(struct class_rows *rows); /* also of a zeroed or closed one */

#endif
