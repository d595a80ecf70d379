/* skv_snapshot: a linearizable read of several keys (docs/internals/snapshots.md).
 *
 * Plain gets come first. They are authorized and rate-limited like any others, and they carry the
 * values while no write is paused. They suffice if their spans overlap (client/router/read_span.h).
 * Otherwise the snapshot protocol brings only the rows that changed.
 *
 * Many keys or large values are read from pinned views instead (key_view.h), so that the pause does
 * not grow with their size. Many keys skip the gets, which would wait for every locked key.
 *
 * Thread: any of the application's; never a thread of the library. */
#include "base/threads/thread.h"
#include "client/snapshot/cluster_snapshot.h"
#include "client/snapshot/key_view.h"
#include "client/snapshot/snapshot_protocol.h"

#include <stdlib.h>

enum {
    SMALL_BYTES_MAX = 4 * 1024 * 1024, /* of values that one VALIDATE may have to return */
    READ_MS_MIN = 5000,
    RETRY_MS = 20,
    GET_ROUNDS = 2, /* the first may fail only because the client was idle or is new */
};

_Static_assert((int)SKV_SNAPSHOT_KEYS_MAX == (int)SNAPSHOT_KEYS_MAX, "servers enforce the limit");
_Static_assert((int)SKV_SNAPSHOT_KEYS_MAX >= (int)SKV_TXN_STEPS_MAX,
               "a snapshot can read what one transaction wrote");

static uint32_t left_ms(const struct skv_client *client, const struct snapshot_wanted *wanted)
{
    uint64_t now_ns = clock_now_ns(client->clock);
    return now_ns < wanted->deadline_ns ? (uint32_t)((wanted->deadline_ns - now_ns) / NS_PER_MS)
                                        : 0;
}

static int get_all(struct skv_client *client, const struct snapshot_wanted *wanted,
                   struct read_overlap *overlap)
{
    for (uint32_t i = 0; i < wanted->key_count; i++) {
        skv_result_free(&wanted->rows[i]);
    }
    return client__get_many(client, wanted->keys, wanted->key_count, left_ms(client, wanted),
                            wanted->rows, wanted->bytes_max, overlap);
}

/* A read of a silent group leaves time for another snapshot. */
static uint64_t read_deadline_ns(const struct skv_client *client,
                                 const struct snapshot_wanted *wanted)
{
    uint64_t spare_ms = left_ms(client, wanted) / 2;
    return wanted->deadline_ns - (spare_ms > READ_MS_MIN ? spare_ms * NS_PER_MS : 0);
}

static int read_view(struct skv_client *client, const struct snapshot_wanted *wanted,
                     struct key_view *view)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < wanted->key_count; i++) {
        struct key_view_row row;
        int error = key_view_next(view, read_deadline_ns(client, wanted), &row);
        if (error != 0) {
            return error;
        }
        snapshot__take_row(&wanted->rows[i], row.version, row.value);
        bytes += wanted->rows[i].value_size;
        if (bytes > wanted->bytes_max) {
            return ERR_TOO_LARGE;
        }
    }
    return 0;
}

/* Brings the rows up to a snapshot. After a lost view, it starts over with the rows that it has. */
static int read_views(struct skv_client *client, const struct snapshot_wanted *wanted)
{
    const struct key_view_options options = {.keys = wanted->keys,
                                             .key_count = wanted->key_count,
                                             .known = wanted->rows,
                                             .deadline_ns = wanted->deadline_ns};
    for (;;) { /* key_view_open fails after the deadline */
        struct key_view *view = NULL;
        int error = key_view_open(client, &options, &view);
        if (error != 0) {
            return error;
        }
        error = read_view(client, wanted, view);
        key_view_close(view);
        if (error != ERR_NOT_FOUND && error != ERR_BUSY && !cluster_snapshot_is_silence(error)) {
            return error;
        }
        thread_rest(RETRY_MS * NS_PER_MS, RETRY_MS * NS_PER_MS);
    }
}

static bool has_large_values(const struct snapshot_wanted *wanted)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < wanted->key_count; i++) {
        bytes += wanted->rows[i].value_size;
    }
    return bytes > SMALL_BYTES_MAX;
}

static int read_together(struct skv_client *client, struct snapshot_wanted *wanted)
{
    char why[SKV_ERROR_TEXT_BYTES];
    if (wanted->key_count > SNAPSHOT_REQUEST_KEYS_MAX) {
        return client_code(read_views(client, wanted));
    }
    for (int round = 0; round < GET_ROUNDS && !has_large_values(wanted); round++) {
        struct read_overlap overlap = {0};
        int code = get_all(client, wanted, &overlap);
        if (code != SKV_OK || read_overlap_exists(&overlap)) {
            return code;
        }
        if (overlap.first_id == UINT64_MAX) {
            break; /* a rate limit has split a batch */
        }
    }
    if (has_large_values(wanted)) {
        return client_code(read_views(client, wanted));
    }
    struct snapshot_taken taken;
    return client_code(snapshot__take(client, wanted, &taken, why, sizeof(why)));
}

int skv_snapshot(struct skv_client *client, const struct skv_key *keys, size_t count,
                 uint32_t timeout_ms, struct skv_result *results)
{
    return client_snapshot(client, keys, count, timeout_ms, results, SIZE_MAX);
}

int client_snapshot(struct skv_client *client, const struct skv_key *keys, size_t count,
                    uint32_t timeout_ms, struct skv_result *results, size_t bytes_max)
{
    for (size_t i = 0; i < count; i++) {
        results[i] = (struct skv_result){.outcome = SKV_DONE, .code = SKV_NOT_FOUND};
    }
    int code = count > SNAPSHOT_KEYS_MAX ? SKV_TOO_LARGE : SKV_OK;
    for (size_t i = 0; i < count && code == SKV_OK; i++) {
        code = keys[i].key == NULL || keys[i].size == 0 ? SKV_INVALID
               : keys[i].size > SKV_KEY_BYTES_MAX       ? SKV_TOO_LARGE
                                                        : SKV_OK;
    }
    if (count > 0 && code == SKV_OK) {
        struct snapshot_wanted wanted = {
            .keys = keys,
            .rows = results,
            .bytes_max = bytes_max,
            .key_count = (uint32_t)count,
            .deadline_ns = clock_now_ns(client->clock) + timeout_ms * NS_PER_MS,
        };
        code = client__explain(client, read_together(client, &wanted));
    }
    for (size_t i = 0; i < count && code != SKV_OK; i++) {
        skv_result_free(&results[i]);
        results[i] = (struct skv_result){.outcome = SKV_NOT_DONE, .code = code};
    }
    return code;
}
