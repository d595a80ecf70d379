/* Copies the records of a shared log back into the logs that depend on it. The shared log is only
 * read, and a marker is removed only after its log is synced, so a replay can be interrupted and
 * repeated. No process may be writing the shared log. */
#include "raft/wal/shared_internal.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/mutant.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { READ_BYTES = 1024 * 1024, WHY_BYTES = 1024 };

/* A log that is being replayed. */
struct dependent {
    uint64_t token;
    char *dir;
    uint64_t sequence; /* of its last record, as is the salt; 0: none yet */
    uint64_t salt;
    struct vfs_file *file; /* NULL: the log no longer has that segment */
};

struct replay {
    const struct vfs *vfs;
    const char *dir;
    ARRAY(struct dependent) dependents;
    ARRAY(uint64_t) tokens; /* of the member files */
    uint64_t record_count;
    char why[WHY_BYTES];
};

static void replay_deinit(struct replay *replay)
{
    for (size_t i = 0; i < replay->dependents.count; i++) {
        struct dependent *dependent = &replay->dependents.items[i];
        if (dependent->file != NULL) {
            (void)replay->vfs->close(replay->vfs->context, dependent->file);
        }
        free(dependent->dir);
    }
    ARRAY_DEINIT(&replay->dependents);
    ARRAY_DEINIT(&replay->tokens);
}

/* Records where the first error occurred. Returns `error`. */
static int explain(struct replay *replay, int error, const char *dir)
{
    if (error != 0 && replay->why[0] == '\0') {
        (void)snprintf(replay->why, sizeof(replay->why), "%.900s: %s", dir, err_text(error));
    }
    return error;
}

static int finish_segment(const struct vfs *vfs, struct dependent *dependent)
{
    if (dependent->file == NULL) {
        return 0;
    }
    int error = MUTANT(shared_replay_not_synced) ? 0 : vfs->sync(vfs->context, dependent->file);
    int close_error = vfs->close(vfs->context, dependent->file);
    dependent->file = NULL;
    return error != 0 ? error : close_error;
}

static bool has_salt(const uint8_t *headers, size_t offset, uint64_t salt)
{
    struct wal_segment_header header;
    return wal_segment_header_decode(headers + offset, offset, &header) && header.salt == salt;
}

/* A missing segment was compacted away. If it was lost instead, wal_open detects that. */
static int open_segment(const struct vfs *vfs, struct dependent *dependent)
{
    char name[WAL_NAME_BYTES_MAX];
    char path[VFS_PATH_BYTES_MAX];
    struct vfs_file *file = NULL;
    wal__name(name, dependent->sequence, WAL_SEGMENT_SUFFIX);
    int error = vfs_path(path, dependent->dir, name);
    error = error != 0 ? error : vfs->open(vfs->context, path, VFS_READ | VFS_WRITE, &file);
    if (error != 0) {
        return error == ERR_NOT_FOUND ? 0 : error;
    }
    uint8_t headers[WAL_SEGMENT_DATA_AT] = {};
    size_t count;
    error = vfs->read_at(vfs->context, file, 0, headers, sizeof(headers), &count);
    if (error == 0 && (has_salt(headers, 0, dependent->salt) ||
                       has_salt(headers, WAL_SEGMENT_HEADER_COPY_AT, dependent->salt))) {
        dependent->file = file;
    } else {
        (void)vfs->close(vfs->context, file);
    }
    return error;
}

static struct dependent *find_dependent(struct replay *replay, uint64_t token)
{
    for (size_t i = 0; i < replay->dependents.count; i++) {
        if (replay->dependents.items[i].token == token) {
            return &replay->dependents.items[i];
        }
    }
    return NULL;
}

static int apply_record(struct replay *replay, struct bytes record)
{
    const struct vfs *vfs = replay->vfs;
    struct reader reader = reader_of(record);
    struct dependent *dependent = find_dependent(replay, get_u64(&reader));
    uint64_t sequence = get_u64(&reader);
    uint64_t salt = get_u64(&reader);
    uint64_t offset = get_u64(&reader);
    struct bytes groups = get_bytes(&reader, reader_left(&reader));
    if (reader.failed || offset < WAL_SEGMENT_DATA_AT) {
        return ERR_CORRUPT;
    }
    if (dependent == NULL || MUTANT(shared_records_not_replayed)) {
        return 0;
    }
    int error = 0;
    if (sequence != dependent->sequence || salt != dependent->salt) {
        dependent->sequence = sequence;
        dependent->salt = salt;
        error = finish_segment(vfs, dependent);
        error = error != 0 ? error : open_segment(vfs, dependent);
    }
    if (error == 0 && dependent->file != NULL) {
        replay->record_count++;
        error = vfs->write_at(vfs->context, dependent->file, offset, groups);
    }
    return explain(replay, error, dependent->dir);
}

static int apply_records(struct replay *replay)
{
    struct wal *wal = NULL;
    int error = wal__open_read_only(replay->vfs, replay->dir, &wal, replay->why, WHY_BYTES);
    if (error != 0) {
        return error;
    }
    for (uint64_t next = wal->index.base.index + 1; error == 0 && next <= wal->index.last.index;) {
        struct raft_entry *entries;
        size_t count;
        error = wal_read(wal, next, UINT64_MAX, READ_BYTES, &entries, &count);
        for (size_t i = 0; i < count && error == 0; i++) {
            error = apply_record(replay, entries[i].data);
        }
        wal_entries_free(entries, count);
        next += count;
    }
    wal_close(wal);
    return explain(replay, error, replay->dir);
}

int shared_log__remove_marker(const struct vfs *vfs, const char *dir)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = vfs_path(path, dir, SHARED_MARKER_NAME);
    error = error != 0 ? error : vfs->remove(vfs->context, path);
    if (error == 0 || error == ERR_NOT_FOUND) {
        error = vfs->sync_dir(vfs->context, dir);
    }
    return error == ERR_NOT_FOUND ? 0 : error;
}

static int replay_dependents(struct replay *replay)
{
    if (replay->dependents.count == 0) {
        return 0;
    }
    int error = apply_records(replay);
    for (size_t i = 0; i < replay->dependents.count && error == 0; i++) {
        struct dependent *dependent = &replay->dependents.items[i];
        error = finish_segment(replay->vfs, dependent);
        error = error != 0 ? error : shared_log__remove_marker(replay->vfs, dependent->dir);
        error = explain(replay, error, dependent->dir);
    }
    if (error == 0) {
        log_event(LOG_INFO, "shared_log.replayed", "dir=%s logs=%zu records=%" PRIu64, replay->dir,
                  replay->dependents.count, replay->record_count);
    }
    return error;
}

/* ---- one log ---- */

static int replay_marked(struct replay *replay, const char *dir, uint64_t token)
{
    char name[WAL_NAME_BYTES_MAX];
    char path[VFS_PATH_BYTES_MAX];
    bool is_member = false;
    wal__name(name, token, SHARED_MEMBER_SUFFIX);
    int error = vfs_path(path, replay->dir, name);
    error = error != 0 ? error : replay->vfs->exists(replay->vfs->context, path, &is_member);
    if (error != 0) {
        return explain(replay, error, replay->dir);
    }
    if (!is_member) {
        (void)snprintf(replay->why, sizeof(replay->why),
                       "%.900s is missing, was corrupt, or has been replaced", replay->dir);
        return ERR_CORRUPT;
    }
    ARRAY_PUSH(&replay->dependents, (struct dependent){.token = token, .dir = mem_strdup(dir)});
    return replay_dependents(replay);
}

int shared_log__replay_one(const struct vfs *vfs, const char *dir, bool *has_marker, char *why,
                           size_t why_size)
{
    struct shared_link marker = {};
    *has_marker = false;
    int error = shared_link_read(vfs, dir, SHARED_MARKER_NAME, &marker);
    if (error == ERR_NOT_FOUND) {
        return 0;
    }
    struct replay replay = {.vfs = vfs, .dir = marker.dir};
    error = error != 0 ? error : replay_marked(&replay, dir, marker.token);
    if (error == ERR_CORRUPT && marker.is_of_this_boot) {
        *has_marker = true;
        error = 0;
    }
    if (error != 0) {
        (void)snprintf(why, why_size,
                       "%s/" SHARED_MARKER_NAME
                       ": the newest entries cannot be restored from the shared log: %s",
                       dir, replay.why[0] != '\0' ? replay.why : err_text(error));
    }
    replay_deinit(&replay);
    return error;
}

/* ---- all logs ---- */

static void collect_token(void *context, const char *name)
{
    struct replay *replay = context;
    uint64_t token;
    if (wal__name_parse(name, SHARED_MEMBER_SUFFIX, &token)) {
        ARRAY_PUSH(&replay->tokens, token);
    }
}

/* Adds the log that a member file names, if its marker has the same token. */
static int add_dependent(struct replay *replay, uint64_t token)
{
    const struct vfs *vfs = replay->vfs;
    char name[WAL_NAME_BYTES_MAX];
    struct shared_link member;
    struct shared_link marker;
    wal__name(name, token, SHARED_MEMBER_SUFFIX);
    int error = shared_link_read(vfs, replay->dir, name, &member);
    if (error != 0) {
        return error;
    }
    error = shared_link_read(vfs, member.dir, SHARED_MARKER_NAME, &marker);
    if (error == 0 && (marker.token == token || MUTANT(shared_token_ignored))) {
        ARRAY_PUSH(&replay->dependents,
                   (struct dependent){.token = token, .dir = mem_strdup(member.dir)});
    } else if (error == ERR_NOT_FOUND && !MUTANT(shared_marker_removal_not_synced)) {
        /* A killed process may have removed the marker, and a power failure could restore it. */
        error = vfs->sync_dir(vfs->context, member.dir);
    }
    return error == ERR_NOT_FOUND ? 0 : explain(replay, error, member.dir);
}

/* A corrupt member file or marker does not prevent the replay of the other logs. */
static int replay_members(struct replay *replay)
{
    bool is_corrupt = false;
    for (size_t i = 0; i < replay->tokens.count; i++) {
        int error = add_dependent(replay, replay->tokens.items[i]);
        if (error != 0 && error != ERR_CORRUPT) {
            return error;
        }
        is_corrupt = is_corrupt || error == ERR_CORRUPT;
    }
    int error = replay_dependents(replay);
    return error == 0 && is_corrupt ? ERR_CORRUPT : error;
}

static int set_aside(struct replay *replay)
{
    const struct vfs *vfs = replay->vfs;
    char aside[VFS_PATH_BYTES_MAX];
    if (snprintf(aside, sizeof(aside), "%s.corrupt", replay->dir) >= (int)sizeof(aside)) {
        return ERR_TOO_LARGE;
    }
    log_event(LOG_ERROR, "shared_log.corrupt", "moved_to=%s reason=\"%s\"", aside, replay->why);
    replay->why[0] = '\0';
    int error = vfs->remove_tree(vfs->context, aside);
    return error != 0 ? error : vfs->rename(vfs->context, replay->dir, aside);
}

int shared_log_replay(const struct vfs *vfs, const char *dir, char *why, size_t why_size)
{
    char normalized[VFS_PATH_BYTES_MAX];
    struct replay replay = {.vfs = vfs, .dir = normalized};
    int error = shared_link_normalize(dir, normalized);
    error = error != 0 ? error : vfs->list(vfs->context, normalized, collect_token, &replay);
    if (error == ERR_NOT_FOUND) {
        return 0;
    }
    error = explain(&replay, error != 0 ? error : replay_members(&replay), dir);
    if (error == 0) {
        error = vfs->remove_tree(vfs->context, normalized);
    } else if (error == ERR_CORRUPT) {
        error = set_aside(&replay);
    }
    if (explain(&replay, error, dir) != 0) {
        (void)snprintf(why, why_size, "cannot replay the shared log: %s", replay.why);
    }
    replay_deinit(&replay);
    return error;
}
