/* Takes linearizable cluster snapshots while writers alternate between two keys, and checks that
 * each snapshot is the prefix of their writes that its instant implies.
 *
 *   cut_probe COUNT INTERVAL_MS [KEY KEY]...
 *
 * Nothing else may write to the shards of these keys, so that a shard's version counts its puts.
 * Prints one line for each snapshot: "linearizable" or "serializable", and its duration in
 * microseconds. Exits with 1 after a violation, and with 2 if a snapshot fails. */
#include "base/assert.h"
#include "base/threads/thread.h"
#include "client/snapshot/cluster_snapshot.h"
#include "proto/shard_hash.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum { TIMEOUT_MS = 60000 };

struct write {
    uint64_t version;
    uint64_t sent_us;
    uint64_t acknowledged_us;
};

struct test_writer {
    pthread_t thread;
    struct skv_client *client;
    char **keys; /* two */
    ARRAY(struct write) writes;
};

static atomic_bool stopping;

static uint64_t wall_us(void)
{
    return clock_wall_ns(clock_system()) / NS_PER_US;
}

static void write_next(struct test_writer *writer)
{
    const char *key = writer->keys[writer->writes.count % 2];
    struct skv_result result;
    uint64_t sent_us = wall_us();
    int code = skv_put(writer->client, key, strlen(key), "v", 1, TIMEOUT_MS, &result);
    ASSERT(code == SKV_OK);
    ARRAY_PUSH(&writer->writes, (struct write){result.version, sent_us, wall_us()});
}

static void *keep_writing(void *context)
{
    while (!atomic_load(&stopping)) {
        write_next(context);
    }
    return NULL;
}

/* NULL: the snapshot is right. */
static const char *violation(const struct test_writer *writer,
                             const struct cluster_snapshot *snapshot)
{
    bool missed_one = false;
    for (size_t i = 0; i < writer->writes.count; i++) {
        const struct write *write = &writer->writes.items[i];
        uint32_t shard = shard_of_key(bytes_of_string(writer->keys[i % 2]), snapshot->shard_count);
        bool included = write->version <= snapshot->shards[shard].version;
        if (!included && write->acknowledged_us < snapshot->instant_us) {
            return "misses a write that was acknowledged before its instant";
        }
        if (included && missed_one && snapshot->linearizable) {
            return "has a write, but misses an earlier one";
        }
        if (included && write->sent_us > snapshot->instant_us && snapshot->linearizable) {
            return "has a write that was sent after its instant";
        }
        missed_one = missed_one || !included;
    }
    return NULL;
}

static struct skv_client *open_client(void)
{
    const struct skv_options options = {.controllers = getenv("SHARDKV_CONTROLLERS"),
                                        .cluster = getenv("SHARDKV_CLUSTER")};
    struct skv_client *client = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    int code = skv_open(&options, &client, why, sizeof(why));
    ASSERT(code == SKV_OK);
    return client;
}

static bool take(struct skv_client *client, struct cluster_snapshot *out)
{
    const struct cluster_snapshot_options options = {.linearizable = true,
                                                     .timeout_ns = TIMEOUT_MS * NS_PER_MS};
    char why[SKV_ERROR_TEXT_BYTES];
    uint64_t began_us = wall_us();
    if (cluster_snapshot_take(client, &options, out, why, sizeof(why)) != 0) {
        fprintf(stderr, "no snapshot: %s\n", why);
        return false;
    }
    printf("%s %" PRIu64 "\n", out->linearizable ? "linearizable" : "serializable",
           wall_us() - began_us);
    (void)fflush(stdout);
    return true;
}

int main(int argc, char **argv)
{
    ASSERT(argc >= 3 && argc % 2 == 1);
    size_t count = strtoul(argv[1], NULL, 10);
    uint64_t interval_ns = strtoul(argv[2], NULL, 10) * NS_PER_MS;
    size_t writer_count = (size_t)(argc - 3) / 2;
    struct test_writer *writers = mem_calloc(writer_count + 1, sizeof(*writers));
    struct cluster_snapshot *snapshots = mem_calloc(count, sizeof(*snapshots));
    struct skv_client *client = open_client();
    for (size_t i = 0; i < writer_count; i++) {
        writers[i] = (struct test_writer){.client = open_client(), .keys = argv + 3 + 2 * i};
        write_next(&writers[i]);
        int error = thread_start(&writers[i].thread, "writer", keep_writing, &writers[i]);
        ASSERT(error == 0);
    }
    size_t taken = 0;
    while (taken < count && take(client, &snapshots[taken])) {
        taken++;
        thread_rest(interval_ns, NS_PER_S - 1);
    }
    atomic_store(&stopping, true);
    int code = taken == count ? 0 : 2;
    for (size_t i = 0; i < writer_count; i++) {
        (void)pthread_join(writers[i].thread, NULL);
        for (size_t at = 0; at < taken; at++) {
            const char *text = violation(&writers[i], &snapshots[at]);
            if (text != NULL) {
                fprintf(stderr, "snapshot %zu %s\n", at, text);
                code = 1;
            }
        }
        ARRAY_DEINIT(&writers[i].writes);
        skv_close(writers[i].client);
    }
    for (size_t at = 0; at < taken; at++) {
        cluster_snapshot_free(&snapshots[at]);
    }
    skv_close(client);
    free(snapshots);
    free(writers);
    return code;
}
