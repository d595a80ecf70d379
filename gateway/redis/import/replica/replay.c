/* Turns a replication stream into batches. A unit is one command, or one transaction of the source.
 *
 * Redis 6 replicates relative TTLs, so the importer reads each such key's deadline from the
 * source. In a Redis Cluster, it checks a node's topology before each batch. */
#include "gateway/redis/import/replica/follower.h"

#include "base/clock.h"
#include "base/min_max.h"
#include "gateway/redis/commands/arguments.h"

enum {
    READ_BYTES = 256 * 1024,
    REPLAYED_UNITS = SKV_STEPS_MAX * 7 / 16, /* each reads and writes a key */
    UNIT_BYTES_MAX = 1024 * 1024 * 1024,
};

void upstream_need_snapshot(struct upstream *upstream, const char *reason)
{
    upstream->progress->position.offset = STREAM_OFFSET_NONE;
    remote_throw("source %s: %s, so a new snapshot is needed", upstream->source->endpoint.address,
                 reason);
}

static bool read_more(struct upstream *upstream)
{
    struct buf *input = &upstream->input;
    size_t used = min_of(upstream->input_start, input->size);
    if (used > 0) {
        memmove(input->data, input->data + used, input->size - used);
        input->size -= used;
        upstream->input_start -= used;
    }
    size_t size = sync_link_read(upstream->link, buf_reserve(input, READ_BYTES), READ_BYTES);
    input->size += size;
    return size > 0;
}

/* Sets `request`. False: the input has no complete one. */
static bool parse_next(struct upstream *upstream)
{
    free(upstream->request);
    upstream->request = NULL;
    upstream->parser.authenticated = true;
    const size_t size_max =
        upstream->follower->import->uses_dump ? UNIT_BYTES_MAX : STALE_UNIT_BYTES;
    upstream->parser.request_bytes_max = size_max;
    enum parser_status status = PARSER_EMPTY;
    while (status == PARSER_EMPTY && upstream->input_start < upstream->input.size) {
        size_t size = upstream->input.size - upstream->input_start;
        struct bytes rest = bytes_of(upstream->input.data + upstream->input_start, size);
        status = parser_next(&upstream->parser, &rest, &upstream->request);
        upstream->input_start += size - rest.size;
        upstream->parsed_offset += size - rest.size;
    }
    if (status == PARSER_ERROR || status == PARSER_HTTP || upstream->unit.size > size_max) {
        upstream_need_snapshot(upstream, "a replicated command is too large or malformed");
    }
    return status == PARSER_REQUEST;
}

/* A node deletes the keys that it has migrated. Its topology shows that before the stream does. */
static void complete_batch(void *context)
{
    struct upstream *upstream = context;
    struct import_batch *batch = &upstream->follower->writer.batch;
    import__check_topology(upstream->follower->import, upstream->source);
    if (upstream->retimed.size > 0) {
        /* One unit, because a checkpoint must not separate a TTL from its correction. */
        upstream_read_deadlines(upstream, &batch->commands);
        batch->units.items[0] = batch->units.items[batch->units.count - 1];
        batch->units.items[0].end = batch->commands.size;
        batch->units.count = 1;
    }
}

static void commit(struct upstream *upstream)
{
    struct follower *follower = upstream->follower;
    if (follower->writer.batch.units.count == 0) {
        return;
    }
    if (follower->import->is_cluster || upstream->retimed.size > 0) {
        upstream_query(upstream, complete_batch);
    }
    struct buf *retimed = &upstream->retimed;
    if (upstream->retimed_end > 0) {
        retimed->size -= upstream->retimed_end;
        memmove(retimed->data, retimed->data + upstream->retimed_end, retimed->size);
        upstream->retimed_end = 0;
    }
    writer_replay(&follower->writer, upstream->progress,
                  follower->import->uses_dump ? &upstream->refetch.stale : NULL);
    if (follower->libraries_changed) {
        follower_copy_libraries(follower);
    }
    sync_link_set_committed(upstream->link, upstream->progress->position.offset);
}

static bool is_own_key(void *context, uint32_t db, struct bytes key)
{
    (void)db;
    const struct upstream *upstream = context;
    const struct import *import = upstream->follower->import;
    return &import->sources.items[import__source_of(import, key)] == upstream->source;
}

/* The checkpoint stays just before the command, so a resumed import repeats only the deletions. */
static void flush_in_pages(struct upstream *upstream)
{
    if (upstream->in_transaction) {
        upstream_need_snapshot(upstream, "a transaction has flushed the node");
    }
    commit(upstream);
    if (upstream->progress->has_stale_keys) {
        upstream_need_snapshot(upstream, "a flush has followed a skipped command");
    }
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        if (db == upstream->parsed_db || request_has(upstream->request, 0, " flushall ")) {
            writer_delete_keys(&upstream->follower->writer, db, is_own_key, upstream);
        }
    }
}

static void handle_write(struct upstream *upstream)
{
    struct follower *follower = upstream->follower;
    struct import *import = follower->import;
    const struct request *request = upstream->request;
    if (request_has(request, 0, " function ")) {
        follower->libraries_changed = true;
    } else if (request_has(request, 0, " eval evalsha ")) {
        import->is_hopeless = true;
        upstream_need_snapshot(upstream,
                               "it has replicated a script's code instead of its effects (set "
                               "lua-replicate-commands to yes)");
    } else if (import->is_cluster && request_has(request, 0, " restore-asking ")) {
        for (size_t i = 0; i < follower->upstreams.count; i++) {
            follower->upstreams.items[i].progress->position.offset = STREAM_OFFSET_NONE;
        }
        upstream_need_snapshot(upstream, "a key has migrated to it");
    } else if (request_has(request, 0, " flushall flushdb ") &&
               (import->is_cluster || !upstream->in_transaction)) {
        flush_in_pages(upstream);
    } else if (upstream->predates_redis_7 && request_has(request, 0, " swapdb ")) {
        upstream_need_snapshot(upstream, "SWAPDB has moved keys whose TTLs were relative");
    } else if (import__admit_database(import, upstream->parsed_db)) {
        upstream_translate(upstream);
    }
}

static void note_write(struct upstream *upstream)
{
    const struct request *request = upstream->request;
    upstream->has_written = true;
    write_history_add(&upstream->follower->writes, clock_now_ns(clock_system()));
    if (request->argc > 1 &&
        !request_has(request, 0, " function flushdb flushall swapdb xgroup bitop msetex ")) {
        buf_clear(&upstream->last_key);
        buf_append_bytes(&upstream->last_key, request->argv[1]);
        upstream->last_key_db = upstream->parsed_db;
    }
}

/* Whether one of the ranges, from argument `first` on, has a slot of the source. */
static bool has_own_slot(const struct upstream *upstream, size_t first, size_t range_words)
{
    const struct request *request = upstream->request;
    int64_t slot = 0;
    int64_t last = 0;
    for (size_t i = first;
         i + range_words <= request->argc && text_to_integer(request->argv[i], &slot) &&
         text_to_integer(request->argv[i + range_words - 1], &last);
         i += range_words) {
        for (; slot >= 0 && slot <= last && slot < IMPORT_SLOTS; slot++) {
            if (source_owns_slot(upstream->source, (size_t)slot)) {
                return true;
            }
        }
    }
    return false;
}

/* Handles the commands that empty slots, which mostly clean up after a migration. False: it is none. */
static bool handle_slot_flush(struct upstream *upstream)
{
    const struct request *request = upstream->request;
    bool is_single = request->argc > 2 && request_has(request, 0, " cluster ") &&
                     request_has(request, 1, " flushslot ");
    if (!is_single && !request_has(request, 0, " trimslots sflush ")) {
        return false;
    }
    size_t first = is_single ? 2 : request_has(request, 0, " sflush ") ? 1 : 3;
    if (has_own_slot(upstream, first, is_single ? 1 : 2)) {
        upstream_need_snapshot(upstream, "it has emptied some of its slots");
    }
    return true;
}

static void keep_key(void *kept, uint32_t db, struct bytes key)
{
    (void)db;
    *(struct bytes *)kept = key;
}

/* The keys of a command are in one slot. RESTORE-ASKING arrives before the node owns that. */
static bool is_for_other_node(const struct upstream *upstream)
{
    const struct import *import = upstream->follower->import;
    const struct request *request = upstream->request;
    struct bytes key = {0};
    if (import->is_cluster && !request_has(request, 0, " restore-asking ")) {
        batch_visit_keys(upstream->parsed_db, request->argc, request->argv, keep_key, &key);
    }
    return key.data != NULL && !import__owns_key(import, upstream->source, key);
}

static void handle_request(struct upstream *upstream)
{
    const struct request *request = upstream->request;
    int64_t db = 0;
    if (request_has(request, 0, " multi exec ")) {
        upstream->in_transaction = request_has(request, 0, " multi ");
    } else if (request_has(request, 0, " select ") && request->argc == 2 &&
               text_to_integer(request->argv[1], &db)) {
        upstream->parsed_db = (uint32_t)db;
    } else if (!handle_slot_flush(upstream) &&
               !request_has(request, 0, " ping replconf publish spublish script cluster ") &&
               !is_for_other_node(upstream)) {
        /* Expiry sends deletions too, so only the source's status reveals those of clients. */
        if (!request_has(request, 0, " del unlink hdel pfcount ")) {
            note_write(upstream);
        }
        upstream_note_keys(upstream);
        handle_write(upstream);
    }
}

/* True: the batch is full. */
static bool end_unit(struct upstream *upstream)
{
    struct import_writer *writer = &upstream->follower->writer;
    buf_append_bytes(&writer->batch.commands, buf_view(&upstream->unit));
    buf_clear(&upstream->unit);
    if (writer->batch.commands.size > BATCH_VALUE_BYTES_MAX) {
        buf_deinit(&upstream->unit);
    }
    upstream->retimed_end = upstream->retimed.size;
    bool is_full = writer_end_unit(writer);
    struct batch_unit *unit = &writer->batch.units.items[writer->batch.units.count - 1];
    unit->offset = upstream->parsed_offset;
    unit->db = upstream->parsed_db;
    const struct stale_keys *stale = &upstream->refetch.stale;
    return is_full || writer->batch.units.count >= REPLAYED_UNITS ||
           (stale->is_copied && unit->offset >= stale->last_offset);
}

bool upstream_replay(struct upstream *upstream)
{
    bool has_worked = false;
    for (bool is_full = false; !is_full && parse_next(upstream); has_worked = true) {
        handle_request(upstream);
        is_full = !upstream->in_transaction && end_unit(upstream);
    }
    commit(upstream);
    upstream_refetch(upstream);
    return has_worked || read_more(upstream);
}
