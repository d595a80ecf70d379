/* Ends the replication, once the sources are quiet and the target has been checked. */
#include "gateway/redis/import/replica/follower.h"

#include "base/clock.h"

#include <inttypes.h>

enum { COUNT_ATTEMPTS = 3 }; /* the gateway waits up to a second for each */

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

/* After this, only a new snapshot can continue. The streams keep their histories. */
static _Noreturn void fail_check(struct follower *follower, const char *finding)
{
    struct import_checkpoint *checkpoint = &follower->writer.checkpoint;
    for (size_t i = 0; i < checkpoint->streams.count; i++) {
        checkpoint->streams.items[i].position.offset = STREAM_OFFSET_NONE;
    }
    follower->import->is_hopeless = true;
    remote_throw("%s; stop the clients that write to the target, and rerun with --replace",
                 finding);
}

/* Finds keys that have appeared or vanished since the audit passed them. Only those without a TTL can
 * be counted on both sides at different times. */
static void check_counts(struct follower *follower)
{
    struct import_writer *writer = &follower->writer;
    struct keyspace_line found[LAYOUT_DATABASES];
    read_key_counts(writer, found);
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        uint64_t expected = 0;
        /* The source also counts empty collections, some hashes with field TTLs, and both copies of
         * the keys in a slot migration. */
        bool may_count_more = follower->import->is_cluster;
        for (size_t i = 0; i < follower->upstreams.count; i++) {
            expected += follower->upstreams.items[i].status.persistent_counts[db];
            may_count_more |= follower->upstreams.items[i].status.has_field_ttls[db];
        }
        uint64_t count = found[db].persistent_count;
        if (found[db].is_exact &&
            (count > expected ||
             (!may_count_more && expected - count > writer->checkpoint.empty_count))) {
            char finding[256];
            (void)snprintf(finding, sizeof(finding),
                           "db %u has %" PRIu64 " keys without a TTL in the source, but %" PRIu64
                           " in the target",
                           db, expected, count);
            fail_check(follower, finding);
        }
    }
}

/* False: a client has written meanwhile, so the result means nothing. */
static bool check_target(struct follower *follower)
{
    const uint64_t write_count = follower->writes.write_count;
    bool is_equal = follower_finish_audit(follower);
    follower_catch_up(follower);
    if (follower->writes.write_count != write_count) {
        return false;
    }
    if (!is_equal) {
        fail_check(follower, "the target differs from the source");
    }
    if (follower->import->loss_count == 0) {
        check_counts(follower);
    }
    follower_catch_up(follower);
    return follower->writes.write_count == write_count;
}

static bool await_checked_quiet(struct follower *follower)
{
    const struct import *import = follower->import;
    follower_catch_up(follower);
    follower_copy_libraries(follower);
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        buf_clear(&follower->upstreams.items[i].last_key);
    }
    const uint64_t last_write_ns =
        clock_now_ns(clock_system()) + (import->passes_max - 1) * NS_PER_S;
    while (follower_await_quiet(follower, last_write_ns)) {
        if (!import->follows || check_target(follower)) {
            return true;
        }
    }
    return false;
}

void follower_cut_over(struct follower *follower)
{
    struct import *import = follower->import;
    struct import_checkpoint *checkpoint = &follower->writer.checkpoint;
    const bool is_quiet = await_checked_quiet(follower);
    if (!is_quiet) {
        follower_name_writers(follower);
        fprintf(stderr,
                IMPORT_PROGRAM ": clients still write to the source; stop them, and rerun %s\n",
                import->follows ? "the same command" : "with --replace");
    }
    if (!import->follows) {
        checkpoint->positions = writer_positions(&follower->writer);
        if (is_quiet) {
            follower_verify(follower);
        }
        checkpoint->is_verified = is_quiet;
        writer_commit(&follower->writer);
        writer_release(&follower->writer, checkpoint->positions != 0 ? "LATER" : "NOW");
    } else if (is_quiet) {
        writer_release(&follower->writer, "FINAL");
        follower->has_cut_over = true;
    }
    follower->is_complete = import__summarize_losses(import) && is_quiet;
    if (follower->is_complete) {
        printf("the target has every write of the source\n");
    }
}
