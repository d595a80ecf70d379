/* Ends the replication. With --follow, it scans only a database whose key counts prove nothing. */
#include "gateway/redis/import/replica/follower.h"

#include "base/clock.h"

#include <inttypes.h>

#define QUIET_NS             (200 * NS_PER_MS)
#define QUIET_AFTER_WRITE_NS NS_PER_S

enum { COUNT_ATTEMPTS = 3 }; /* the gateway waits up to a second for each */

static void catch_up(struct follower *follower)
{
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        upstream_refresh(upstream);
        for (uint64_t goal = upstream->status.offset; upstream->progress->position.offset < goal;) {
            follower_step(follower);
        }
    }
}

/* Whether the target has caught up, and no client has written to a source for this long. */
static bool await_quiet(struct follower *follower, uint64_t quiet_ns)
{
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        struct upstream *upstream = &follower->upstreams.items[i];
        upstream_refresh(upstream);
        upstream->stopped = upstream->status;
        buf_clear(&upstream->last_key);
    }
    uint64_t end_ns = clock_now_ns(clock_system()) + quiet_ns;
    catch_up(follower);
    follower_copy_libraries(follower);
    while (clock_now_ns(clock_system()) < end_ns) {
        follower_step(follower);
    }
    catch_up(follower);
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        const struct upstream *upstream = &follower->upstreams.items[i];
        if (upstream->last_write_offset > upstream->stopped.offset ||
            (upstream->last_deletion_offset > upstream->stopped.offset &&
             upstream->status.change_count != upstream->stopped.change_count)) {
            return false;
        }
    }
    return true;
}

static void read_key_counts(struct import_writer *writer, struct keyspace_line *found)
{
    bool is_exact = false;
    for (unsigned attempt = 0; attempt < COUNT_ATTEMPTS && !is_exact; attempt++) {
        const char *info = writer_call(writer, REDIS_REPLY_STRING, "INFO keyspace")->str;
        is_exact = true;
        for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
            found[db] = info_keyspace(info, db);
            is_exact &= found[db].is_exact;
        }
    }
}

/* Only keys without a TTL can be counted on both sides at different times. Returns whether it
 * had to scan. */
static bool check_keys(struct follower *follower)
{
    bool has_scanned = false;
    struct import_writer *writer = &follower->writer;
    struct keyspace_line found[LAYOUT_DATABASES];
    read_key_counts(writer, found);
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        uint64_t expected = 0;
        bool has_field_ttls = false;
        for (size_t i = 0; i < follower->upstreams.count; i++) {
            expected += follower->upstreams.items[i].status.persistent_counts[db];
            has_field_ttls |= follower->upstreams.items[i].status.has_field_ttls[db];
        }
        uint64_t count = found[db].is_exact ? found[db].persistent_count : 0;
        const char *doubt = NULL;
        if (!found[db].is_exact && writer_has_keys(writer, db)) {
            doubt = "the target has no exact count";
        } else if (count < expected && has_field_ttls) {
            doubt = "the servers count hashes with field TTLs differently";
        } else if (count < expected && expected - count <= writer->checkpoint.empty_count) {
            doubt = "the source counts empty collections as keys";
        } else if (count != expected) {
            import_checkpoint_decode(&writer->checkpoint, BYTES_EMPTY);
            writer_commit(writer, NULL);
            follower->import->is_hopeless = true;
            remote_throw("db %u has %" PRIu64 " keys without a TTL in the source, but %" PRIu64
                         " in the target; stop the clients that write to the target, and rerun "
                         "with --replace",
                         db, expected, count);
        }
        if (doubt != NULL) {
            fprintf(stderr, IMPORT_PROGRAM ": db %u: comparing the names of all keys, because %s\n",
                    db, doubt);
            follower_verify_names(follower, db);
            has_scanned = true;
        }
    }
    return has_scanned;
}

static void name_written_keys(struct follower *follower)
{
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        const struct upstream *upstream = &follower->upstreams.items[i];
        if (upstream->last_key.size > 0) {
            follower->import->db = upstream->last_key_db;
            import__report_key(follower->import, buf_view(&upstream->last_key),
                               "it keeps changing");
        }
    }
}

void follower_cut_over(struct follower *follower)
{
    struct import *import = follower->import;
    struct import_checkpoint *checkpoint = &follower->writer.checkpoint;
    bool is_quiet = await_quiet(follower, QUIET_NS);
    for (uint64_t pass = 1; !is_quiet && pass < import->passes_max; pass++) {
        is_quiet = await_quiet(follower, QUIET_AFTER_WRITE_NS);
    }
    /* A loss fails the import anyway. A client may write to the source during a scan. */
    if (import->follows && is_quiet && import->loss_count == 0 && check_keys(follower)) {
        is_quiet = await_quiet(follower, QUIET_NS);
    }
    if (!import->follows) {
        checkpoint->positions = writer_positions(&follower->writer);
        if (is_quiet) {
            follower_verify(follower);
        }
        checkpoint->is_verified = is_quiet;
        writer_commit(&follower->writer, NULL);
        writer_release(&follower->writer, checkpoint->positions != 0 ? "LATER" : "NOW");
    } else if (is_quiet) {
        writer_release(&follower->writer, "FINAL");
    }
    if (!is_quiet) {
        name_written_keys(follower);
        fprintf(stderr,
                IMPORT_PROGRAM ": clients still write to the source; stop them, and rerun %s\n",
                import->follows ? "the same command" : "with --replace");
    }
    follower->is_complete = import__summarize_losses(import) && is_quiet;
    if (follower->is_complete) {
        printf("the target has every write of the source\n");
    }
}
