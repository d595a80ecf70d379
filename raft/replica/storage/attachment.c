/* See attachment.h. */
#include "raft/replica/storage/attachment.h"

#include "base/assert.h"
#include "base/crc32c.h"
#include "base/log.h"
#include "base/mutant.h"
#include "raft/replica/storage/log_entry.h"
#include "raft/replica/replica_types.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SUFFIX ".attached"

enum {
    STUB_VERSION = 2,
    NUMBER_DIGITS = 16,
    SUFFIX_AT = 2 * NUMBER_DIGITS + 1,
    NAME_BYTES = SUFFIX_AT + sizeof(SUFFIX),
};

static void name_of(struct raft_position position, char out[NAME_BYTES])
{
    snprintf(out, NAME_BYTES, "%016" PRIx64 "-%016" PRIx64 SUFFIX, position.index, position.term);
}

static int path_of(const struct attached_log *log, struct raft_position position,
                   char out[VFS_PATH_BYTES_MAX])
{
    char name[NAME_BYTES];
    name_of(position, name);
    return vfs_path(out, log->dir, name);
}

/* Of a whole entry; 0: it has none. Only a command that is alone in its entry, as all large ones are, can have one. */
static size_t attached_bytes(const struct attached_log *log, const struct raft_entry *entry)
{
    struct log_entry_reader reader;
    struct bytes command;
    if (log->sm->ops->attached_bytes == NULL || entry->kind != RAFT_ENTRY_COMMAND ||
        log_entry_open(entry->data, &reader) != 0 || reader.count != 1 ||
        log_entry_next(&reader, &command) != 0 || !reader_done(&reader.reader)) {
        return 0;
    }
    size_t size = log->sm->ops->attached_bytes(command);
    ASSERT_CMP(size, <=, command.size);
    return size;
}

static bool is_stub(const struct raft_entry *entry)
{
    return entry->kind == RAFT_ENTRY_COMMAND && entry->data.size > 0 &&
           entry->data.data[0] == STUB_VERSION;
}

char *attached_log_path(const struct attached_log *log, const struct raft_entry *entry)
{
    char path[VFS_PATH_BYTES_MAX];
    bool has = attached_bytes(log, entry) > 0 && path_of(log, entry->position, path) == 0;
    return has ? mem_strdup(path) : NULL;
}

/* ---- writing ---- */

/* Writes the file, and makes *entry its stub, with an owner that is the caller's also after an error. */
static int detach(const struct attached_log *log, struct raft_entry *entry, size_t size)
{
    char name[NAME_BYTES];
    struct bytes head = bytes_of(entry->data.data, entry->data.size - size);
    struct bytes attached = bytes_of(head.data + head.size, size);
    struct buf stub = {0};
    put_u8(&stub, STUB_VERSION);
    put_u32(&stub, crc32c_extend(0, attached.data, attached.size));
    put_varint(&stub, size);
    buf_append_bytes(&stub, head);
    entry->owner = blob_take_buf(&stub);
    entry->data = blob_view(entry->owner);
    name_of(entry->position, name);
    (void)atomic_fetch_add(log->file_bytes, size);
    if (MUTANT(attachment_name_not_synced)) {
        char path[VFS_PATH_BYTES_MAX];
        int error = vfs_path(path, log->dir, name);
        return error != 0 ? error : vfs_write_synced(log->vfs, path, attached);
    }
    return vfs_write_atomic(log->vfs, log->dir, name, attached);
}

int attached_log_write(const struct attached_log *log, const struct wal_append *append)
{
    struct wal_append stored = *append;
    struct raft_entry *entries = NULL; /* made for the first attachment */
    int error = 0;
    for (size_t i = 0; i < append->entry_count && error == 0; i++) {
        size_t size = attached_bytes(log, &append->entries[i]);
        if (size > 0 && entries == NULL) {
            entries = mem_dup(append->entries, append->entry_count * sizeof(*entries));
            stored.entries = entries;
        }
        error = size > 0 ? detach(log, &entries[i], size) : 0;
    }
    error = error != 0 ? error : wal_write(log->wal, &stored);
    for (size_t i = 0; entries != NULL && i < append->entry_count; i++) {
        if (entries[i].owner != append->entries[i].owner) {
            blob_unref(entries[i].owner);
        }
    }
    free(entries);
    return error;
}

/* ---- reading ---- */

/* A file that is gone is damage, unless its entry went meanwhile, too. */
static int read_file(const struct attached_log *log, struct raft_position position, uint32_t crc,
                     size_t size, struct buf *out)
{
    char path[VFS_PATH_BYTES_MAX] = "";
    struct wal_stats stats;
    int error = path_of(log, position, path);
    error = error != 0 ? error : vfs_read_all(log->vfs, path, size, out);
    wal_stats(log->wal, &stats);
    if (error == ERR_NOT_FOUND && position.index <= stats.base.index) {
        return ERR_NOT_FOUND;
    }
    if (error == ERR_NOT_FOUND || error == ERR_TOO_LARGE ||
        (error == 0 && (out->size != size || crc32c_extend(0, out->data, size) != crc))) {
        log_event(LOG_ERROR, "log.attachment_damaged", "path=%s reason=%s", path,
                  error == ERR_NOT_FOUND ? "missing" : "checksum");
        return ERR_CORRUPT;
    }
    return error;
}

struct stub {
    uint32_t crc;
    uint64_t size;
    struct bytes head; /* empty: it is none */
};

static struct stub stub_of(const struct raft_entry *entry)
{
    struct reader reader = reader_of(entry->data);
    struct stub stub;
    (void)get_u8(&reader);
    stub.crc = get_u32(&reader);
    stub.size = get_varint(&reader);
    stub.head = get_bytes(&reader, reader_left(&reader));
    return stub;
}

struct bytes attached_log_head(const struct raft_entry *entry)
{
    return is_stub(entry) ? stub_of(entry).head : entry->data;
}

uint32_t attached_log_checksum(const struct raft_entry *entry)
{
    const struct raft_entry head = {.kind = entry->kind, .data = attached_log_head(entry)};
    return is_stub(entry) && head.data.size < RAFT_CHECKSUM_BYTES ? 0 : raft_entry_checksum(&head);
}

/* Makes a stub the entry that it stands for. */
static int attach(const struct attached_log *log, struct raft_entry *entry)
{
    const struct stub stub = stub_of(entry);
    struct buf attached = {0};
    int error = stub.head.size == 0 || stub.size > NODE_COMMAND_BYTES_MAX
                    ? ERR_CORRUPT
                    : read_file(log, entry->position, stub.crc, (size_t)stub.size, &attached);
    if (error == 0) {
        struct buf whole = {0};
        (void)buf_reserve(&whole, stub.head.size + attached.size);
        buf_append_bytes(&whole, stub.head);
        buf_append_bytes(&whole, buf_view(&attached));
        blob_unref(entry->owner);
        entry->owner = blob_take_buf(&whole);
        entry->data = blob_view(entry->owner);
    }
    buf_deinit(&attached);
    return error;
}

int attached_log_read(const struct attached_log *log, uint64_t from, uint64_t to_max,
                      uint64_t bytes_max, struct raft_entry **entries, size_t *count)
{
    int error = wal_read(log->wal, from, to_max, bytes_max, entries, count);
    if (error != 0) {
        return error;
    }
    /* The log has counted stubs: thousands of them would fit. So one comes alone. */
    size_t kept = 1;
    while (kept < *count && !is_stub(&(*entries)[0]) && !is_stub(&(*entries)[kept])) {
        kept++;
    }
    while (*count > kept) {
        blob_unref((*entries)[--*count].owner);
    }
    error = is_stub(&(*entries)[0]) ? attach(log, &(*entries)[0]) : 0;
    if (error != 0) {
        wal_entries_free(*entries, *count);
    }
    return error;
}

void attached_log_cut_tail(struct wal_recovery *recovery)
{
    size_t cut = recovery->tail_count;
    while (cut > 0 && !is_stub(&recovery->tail[cut - 1])) {
        cut--;
    }
    for (size_t i = 0; i < cut; i++) {
        blob_unref(recovery->tail[i].owner);
    }
    recovery->tail_count -= cut;
    for (size_t i = 0; i < recovery->tail_count; i++) {
        recovery->tail[i] = recovery->tail[cut + i];
    }
}

/* ---- sweeping ---- */

/* `context`: a buf of names, each with its NUL. Also of a file that a crash left under the name that it is written under,
 * which begins the same. */
static void note_name(void *context, const char *name)
{
    if (strlen(name) > SUFFIX_AT && strncmp(name + SUFFIX_AT, SUFFIX, strlen(SUFFIX)) == 0) {
        buf_append(context, name, strlen(name) + 1);
    }
}

static int add_size(const struct vfs *vfs, const char *path, uint64_t *bytes)
{
    struct vfs_file *file;
    uint64_t size = 0;
    int error = vfs->open(vfs->context, path, VFS_READ, &file);
    if (error != 0) {
        return error;
    }
    error = vfs->size(vfs->context, file, &size);
    *bytes += size;
    int close_error = vfs->close(vfs->context, file);
    return error != 0 ? error : close_error;
}

/* Not synced: what comes back after a crash is swept at the start. */
int attached_log_sweep(const struct attached_log *log)
{
    if (log->sm->ops->attached_bytes == NULL) {
        return 0;
    }
    struct wal_stats stats;
    struct buf names = {0};
    uint64_t kept_bytes = 0;
    wal_stats(log->wal, &stats);
    int error = log->vfs->list(log->vfs->context, log->dir, note_name, &names);
    for (size_t at = 0; at < names.size && error == 0;) {
        char path[VFS_PATH_BYTES_MAX];
        const char *name = (const char *)names.data + at;
        bool needed = strtoull(name, NULL, 16) >
                      stats.base.index + (MUTANT(attachment_deleted_early) ? 1 : 0);
        error = vfs_path(path, log->dir, name);
        error = error != 0 ? error
                : needed   ? add_size(log->vfs, path, &kept_bytes)
                           : log->vfs->remove(log->vfs->context, path);
        at += strlen(name) + 1;
    }
    atomic_store(log->file_bytes, kept_bytes);
    buf_deinit(&names);
    return error;
}
