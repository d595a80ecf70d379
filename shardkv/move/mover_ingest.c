/* Decides which chunks become SST files (shardkv/machine/migration/kv_ingest.h).
 *
 * An ingestion flushes the write buffer while all commands of the group wait. It therefore pays off
 * only for large chunks, and only under `moves limit max`, where speed matters more than latency.
 *
 * Such chunks have 8 MiB, or less if the leader's disk is small or nearly full. Chunks of up to
 * 1 MiB are written as rows. The log entry also carries the rows' checksum and expiry times. If
 * the leader reads back other rows, it restarts the copy and builds no more files until its next
 * start. A new leader does not read back the chunks that were in flight. */
#include "base/log.h"
#include "base/mutant.h"
#include "shardkv/move/mover_internal.h"

#include <inttypes.h>

enum { SMALL_CHUNK_DIVISOR = 8 }; /* of options.sst_chunk_bytes */

bool mover__is_at_full_speed(const struct mover *mover)
{
    return mover->table->config != NULL &&
           config_share_get(mover->table->config)->copy_bytes_per_s == CONFIG_COPY_FULL_SPEED;
}

static bool has_group_limit(const struct mover *mover, const struct task *task)
{
    const struct config *config = config_share_get(mover->table->config);
    const struct config_group *own = config_find_group(config, mover->options.group_id);
    const struct config_group *source = config_find_group(config, task->source);
    return (own != NULL && own->copy_to_bytes_per_s != 0) ||
           (source != NULL && source->copy_from_bytes_per_s != 0);
}

bool mover__ingests(const struct mover *mover, const struct task *task, uint64_t bytes)
{
    return bytes > mover->options.sst_chunk_bytes / SMALL_CHUNK_DIVISOR &&
           !mover->ingest.disabled && mover__is_at_full_speed(mover) &&
           !has_group_limit(mover, task);
}

void mover__size_chunk(const struct mover *mover, const struct task *task,
                       struct mover_action *call)
{
    uint64_t bytes = mover->options.sst_chunk_bytes;
    bytes = mover->ingest.bytes_max < bytes ? mover->ingest.bytes_max : bytes;
    if (call->verb == MOVER_READ_LIVE && !request_rows_follow(buf_view(&call->after_row)) &&
        mover__ingests(mover, task, bytes)) {
        call->bytes_max = (uint32_t)bytes;
    }
}

void mover_set_ingest_bytes_max(struct mover *mover, uint64_t bytes)
{
    mover->ingest.bytes_max = bytes;
}

void mover_ingest_failed(struct mover *mover, uint32_t shard)
{
    ASSERT_CMP(shard, <, SHARD_COUNT_MAX);
    mover->ingest.disabled = true;
    mover->ingest.must_restart[shard] = !MUTANT(wrong_sst_chunk_installed);
    log_event(LOG_WARN, "move.ingest_failed",
              "shard=%" PRIu32 " text=\"the ingested rows failed verification; the copy restarts "
              "without SST files\"",
              shard);
}

bool mover__restart_after_ingest(struct mover *mover, struct task *task)
{
    const struct shard_record *record = &mover->table->shards[task->shard];
    bool *restart = &mover->ingest.must_restart[task->shard];
    *restart = *restart && record->live && !record->complete;
    if (*restart) {
        mover__propose(mover, task,
                       &(struct kv_command){.kind = KV_COMMAND_PULL_ANEW,
                                            .shard = task->shard,
                                            .number = task->number,
                                            .generation = record->generation});
    }
    return *restart;
}
