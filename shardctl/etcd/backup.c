/* See backup.h. */
#include "shardctl/etcd/backup.h"

#include "backup/files/shard_file.h"
#include "base/min_max.h"
#include "shardctl/progress.h"

int keyspace_save(struct keyspace *keyspace, struct place *place, const char *folder,
                  struct rate rate, struct manifest *manifest)
{
    const struct ctl *ctl = keyspace->ctl;
    struct manifest_shard *shard = &manifest->shards[0];
    struct progress progress = progress_start("rows", clock_now_ns(ctl->clock));
    struct shard_writer writer;
    struct skv_scan *scan;
    const struct skv_row *row;
    shard_writer_open(&writer, place, folder, (struct shard_file_id){.backup = manifest->id});
    int code = keyspace_scan(keyspace, (struct skv_scan_options){.consistent = 1}, &scan);
    while (!writer.failed && (row = keyspace_next(keyspace, scan, &code)) != NULL) {
        const struct shard_row saved = {bytes_of(row->key, row->key_size), row->version,
                                        row->ttl_ms, bytes_of(row->value, row->value_size)};
        if (bytes_equal(saved.key, buf_view(&keyspace->head_key))) {
            keyspace->exists = etcd_head_decode(saved.value, &keyspace->head);
        }
        (void)shard_writer_put(&writer, &saved);
        shard->change = max_of(shard->change, row->version);
        rate_wait(&rate, row->key_size + row->value_size, ctl->clock);
        progress_show(&progress, writer.sums.rows, 0, 0, clock_now_ns(ctl->clock));
    }
    progress_end(&progress);
    skv_scan_close(scan);
    if (!shard_writer_close(&writer, code == CTL_DONE) && code == CTL_DONE) {
        return ctl_fail(ctl, CTL_NOT_DONE, "cannot write to %s: %s", place->path, writer.why);
    }
    code = code == CTL_DONE ? keyspace_require(keyspace) : code;
    if (code == CTL_DONE && (keyspace->head.is_restoring || keyspace->head.importing_from != 0)) {
        return ctl_fail(ctl, CTL_NOT_DONE, "keyspace %s is being restored, imported or deleted",
                        keyspace->name);
    }
    shard->file_bytes = writer.offset;
    shard->time_ms = manifest->begun_ms;
    manifest->total = shard->sums = shard->stored = writer.sums;
    manifest->consistent = true;
    return code;
}
