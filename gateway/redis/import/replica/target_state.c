/* Reads and prunes what the target already has. */
#include "gateway/redis/import/replica/writer.h"

#include "gateway/redis/commands/keys/listing.h"

#include <xxhash.h>

/* Returns a page whose keys start at element 1. After the last one, the position is empty again. */
static const redisReply *list_keys(struct import_writer *writer, uint32_t db,
                                   struct key_position *position)
{
    const redisReply *page = writer_call(writer, REDIS_REPLY_ARRAY, "IMPORT KEYS %u %b", db,
                                         position->key, position->size);
    if (page->elements == 0 || page->element[0]->len > sizeof(position->key)) {
        remote_throw("the target's list of keys is malformed");
    }
    position->size = page->element[0]->len;
    if (position->size > 0) {
        memcpy(position->key, page->element[0]->str, position->size);
    }
    return page;
}

void writer_delete_keys(struct import_writer *writer, uint32_t db, key_filter_fn filter,
                        void *context)
{
    struct key_position position = {0};
    do {
        const redisReply *page = list_keys(writer, db, &position);
        for (size_t i = 1; i < page->elements; i++) {
            struct bytes key = bytes_of(page->element[i]->str, page->element[i]->len);
            if (filter(context, db, key)) {
                BATCH_PUT(&writer->batch.commands, db, WORD("DEL"), key);
                (void)writer_end_unit(writer);
            }
        }
        if (writer->batch.units.count > 0) {
            writer_commit(writer);
        }
    } while (position.size > 0);
}

static bool has_keys(struct import_writer *writer, uint32_t db)
{
    struct key_position position = {0};
    do {
        if (list_keys(writer, db, &position)->elements > 1) {
            return true;
        }
    } while (position.size > 0);
    return false;
}

bool writer_is_empty(struct import_writer *writer)
{
    uint32_t db = 0;
    while (db < LAYOUT_DATABASES && !has_keys(writer, db)) {
        db++;
    }
    return db == LAYOUT_DATABASES;
}

uint64_t writer_positions(struct import_writer *writer)
{
    const redisReply *info = writer_call(writer, REDIS_REPLY_STRING, "INFO positions");
    unsigned count = 0;
    for (const char *at = info->str; (at = strstr(at, "_position:")) != NULL; at++) {
        count++;
    }
    return count == LAYOUT_DATABASES ? XXH3_64bits(info->str, info->len) : 0;
}

void writer_copy_libraries(struct import_writer *writer)
{
    const redisReply *list = writer_call(writer, REDIS_REPLY_ARRAY, IMPORT_LIST_LIBRARIES);
    (void)import__compare_libraries(writer->import, list, &writer->batch.commands);
    if (writer->batch.commands.size > 0) {
        writer_commit(writer);
    }
}
