/* See folder_check.h. */
#include "backup/files/folder_check.h"

#include "backup/files/journal_file.h"
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static struct shard_file_id id_of(const struct manifest *manifest, uint32_t shard)
{
    return (struct shard_file_id){manifest->id, shard, manifest->shards[shard].changes};
}

static void path_of(const char *folder, uint32_t shard, char out[BACKUP_PATH_BYTES_MAX])
{
    char name[BACKUP_NAME_BYTES_MAX];
    shard_file_name(shard, name);
    place_name(folder, name, out);
}

bool backup_check_shard(struct place *place, const char *folder, const struct manifest *manifest,
                        uint32_t shard, const struct backup_watcher *watcher)
{
    const struct manifest_shard *wanted = &manifest->shards[shard];
    char name[BACKUP_PATH_BYTES_MAX];
    struct shard_reader reader;
    struct shard_row row;
    enum shard_step step = SHARD_FILE_BROKEN;
    uint64_t told = 0;
    path_of(folder, shard, name);
    if (shard_reader_open(&reader, place, folder, id_of(manifest, shard))) {
        while ((step = shard_reader_next(&reader, &row)) == SHARD_FILE_ROW) {
            if (watcher->read != NULL && reader.offset > told) {
                watcher->read(watcher->context, reader.offset - told);
                told = reader.offset;
            }
        }
    }
    if (step == SHARD_FILE_BROKEN) {
        watcher->fault(watcher->context, name, reader.why);
        return false;
    }
    /* Whole by itself, but another one than the backup was written with. */
    if (!backup_sums_equal(&reader.sums, &wanted->stored) || reader.offset != wanted->file_bytes) {
        char what[BACKUP_WHY_BYTES];
        (void)snprintf(what, sizeof(what),
                       "the file (%" PRIu64 " rows, %" PRIu64 " bytes) does not match the "
                       "manifest (%" PRIu64 " rows, %" PRIu64 " bytes) in size or checksum",
                       reader.sums.rows, reader.offset, wanted->stored.rows, wanted->file_bytes);
        watcher->fault(watcher->context, name, what);
        return false;
    }
    return true;
}

bool backup_look_at_shard(struct place *place, const char *folder, const struct manifest *manifest,
                          uint32_t shard, const struct backup_watcher *watcher)
{
    uint64_t wanted = manifest->shards[shard].file_bytes;
    char name[BACKUP_PATH_BYTES_MAX];
    struct shard_reader reader;
    path_of(folder, shard, name);
    bool good = shard_reader_open(&reader, place, folder, id_of(manifest, shard));
    if (good && reader.source->size != wanted) {
        (void)snprintf(reader.why, sizeof(reader.why),
                       "the file has %" PRIu64 " bytes, but the manifest says %" PRIu64,
                       reader.source->size, wanted);
        good = false;
    }
    if (!good) {
        watcher->fault(watcher->context, name, reader.why);
    }
    shard_reader_close(&reader);
    return good;
}

static bool is_known(const char *folder, const struct manifest *manifest, const char *name)
{
    unsigned shard = 0;
    size_t size = strlen(name);
    char text[BACKUP_NAME_BYTES_MAX];
    if (size > 0 && name[size - 1] == '/') { /* another backup, which has a check of its own */
        (void)snprintf(text, sizeof(text), "%.*s", (int)(size - 1), name);
        if (folder[0] == '\0' && strcmp(text, JOURNAL_FOLDER) == 0) {
            return true;
        }
        return folder[0] == '\0' && size <= sizeof(text) && backup_is_folder_name(text);
    }
    if (strcmp(name, BACKUP_MANIFEST_NAME) == 0) {
        return true;
    }
    return manifest != NULL && sscanf(name, "shard-%5u.rows", &shard) == 1 &&
           shard < manifest->shard_count && backup_is_file_name(name);
}

bool backup_check_foreign(struct place *place, const char *folder, const struct manifest *manifest,
                          const struct backup_watcher *watcher)
{
    struct place_names names = {0};
    bool good = place->ops->list(place, folder, &names);
    if (!good) {
        watcher->fault(watcher->context, folder[0] != '\0' ? folder : ".", place->why);
    }
    for (size_t i = 0; i < names.count; i++) {
        if (!is_known(folder, manifest, names.items[i])) {
            struct buf path = {0};
            buf_printf(&path, "%s%s%s", folder, folder[0] != '\0' ? "/" : "", names.items[i]);
            buf_append(&path, "", 1);
            watcher->fault(watcher->context, (const char *)path.data,
                           "the file is not part of the backup");
            buf_deinit(&path);
            good = false;
        }
    }
    place_names_deinit(&names);
    return good;
}
