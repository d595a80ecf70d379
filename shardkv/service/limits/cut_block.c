/* See cut_block.h. */
#include "shardkv/service/limits/cut_block.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "shardkv/machine/kv_command.h"

#include <stdlib.h>

struct cut_block *cut_block_create(struct bytes block, uint64_t now_ms)
{
    struct cut_block *cut = mem_calloc(1, sizeof(*cut));
    int error = block_open(block, &cut->rest);
    ASSERT(error == 0);
    cut->part_count = cut->rest.header.count;
    cut->cut_ms = now_ms;
    put_u8(&cut->answer, 0);
    results_put_count(&cut->answer, cut->part_count);
    return cut;
}

void cut_block_destroy(struct cut_block *cut)
{
    if (cut != NULL) {
        buf_deinit(&cut->answer);
        free(cut);
    }
}

static uint32_t left_count(const struct cut_block *cut)
{
    return cut->rest.header.count - cut->rest.read_count;
}

static void skip_op(struct block_reader *reader)
{
    struct op op;
    int error = block_next(reader, &op);
    ASSERT(error == 0); /* the leader checked the block before it proposed it */
}

bool cut_block_add(struct cut_block *cut, struct bytes answer)
{
    struct reader reader = reader_of(answer);
    cut->answer.data[0] |= get_u8(&reader) & KV_RESULT_REFUSED;
    uint64_t count = get_varint(&reader);
    ASSERT_CMP(count, ==, cut->part_count);
    struct op_result result;
    for (cut->last_count = 0; results_next(&reader, OP_PUT, &result) == 0; cut->last_count++) {
        results_put(&cut->answer, OP_PUT, &result);
        skip_op(&cut->rest);
    }
    cut->part_count = 0;
    return left_count(cut) == 0;
}

struct blob *cut_block_next_part(struct cut_block *cut, uint64_t now_ms)
{
    /* Proposing all the rest each time would make the log grow quadratically. */
    cut->part_count = (uint32_t)min_of(left_count(cut), 2 * cut->last_count + 1);
    struct block_header header = cut->rest.header;
    header.count = cut->part_count;
    header.age_ms += now_ms - min_of(now_ms, cut->cut_ms);
    struct block_reader end = cut->rest;
    for (uint32_t i = 0; i < cut->part_count; i++) {
        skip_op(&end);
    }
    struct buf part = {0};
    block_put_header(&part, &header);
    buf_append(&part, cut->rest.reader.at, (size_t)(end.reader.at - cut->rest.reader.at));
    return blob_take_buf(&part);
}

void cut_block_fail(struct cut_block *cut, int error)
{
    for (uint32_t i = 0; i < left_count(cut); i++) {
        const struct op_result result = {.error = i < cut->part_count ? error : ERR_BUSY};
        results_put(&cut->answer, OP_PUT, &result);
    }
}
