/* The rows of a class of a backup's shards (spread.h), all together in the order of their keys. Redis intents
 * are resolved (intents.h). One thread. */
#ifndef CLIENT_CTL_BACKUP_CLASS_ROWS_H
#define CLIENT_CTL_BACKUP_CLASS_ROWS_H

#include "backup/restore/intents.h"
#include "base/containers/heap.h"

struct class_source {        /* all borrowed */
    const struct past *past; /* as of past_rows_open, as the next two */
    const struct catalog *catalog;
    const struct catalog_entry *backup;
    struct intents *intents;
    uint32_t classes; /* shard N is in class N % classes; at most the number of shards */
};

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
