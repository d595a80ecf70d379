/* Cuts the rows of a large shard into ranges of about the same size, without reading them.
 *
 * Keys that begin alike are a leaf. From one leaf with all keys on, each is replaced by those that have one byte more
 * than all its keys share, until there are LEAVES_A_RANGE for each range, or one for each key; one question finds the
 * next byte that occurs. How many keys a leaf has is guessed from how far apart its first ones are. Ranges end between
 * leaves, so a bad guess makes tasks uneven, and nothing worse. */
#include "shardctl/job/job.h"

#include "client/embedded.h"
#include "mapreduce/hex_key.h"

#include <stdlib.h>
#include <string.h>

enum {
    LEAVES_A_RANGE = 4,
    LEAVES_WANTED_MAX = 48, /* each costs a few questions, and there may be a thousand shards */
    LEAVES_MAX = LEAVES_WANTED_MAX * 256,
    SAMPLE_KEYS = 128,
    DIGITS = 6, /* of a key, that are looked at to tell where it lies */
};

struct leaf {
    struct buf prefix;
    double keys; /* a guess */
};

struct leaves {
    struct skv_client *client;
    uint32_t shard;
    struct key_interval bounds;
    struct leaf *all;
    size_t count, wanted;
    int code; /* SKV_OK, or why the cluster did not answer */
};

/* ---- asking ---- */

struct keys_wanted {
    struct bytes prefix, from;
    uint64_t limit;
    bool backward;
};

/* How many there were; the last of them in `last`. `each` may be NULL. */
static size_t read_keys(struct leaves *leaves, const struct keys_wanted *wanted, struct buf *last,
                        void (*each)(void *context, struct bytes key), void *context)
{
    char why[SKV_ERROR_TEXT_BYTES];
    const struct key_interval keys =
        key_interval_intersect(leaves->bounds, (struct key_interval){wanted->from, BYTES_EMPTY});
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = wanted->prefix.data,
                                             .prefix_size = wanted->prefix.size,
                                             .from = keys.start.data,
                                             .from_size = keys.start.size,
                                             .to = keys.end.size > 0 ? keys.end.data : NULL,
                                             .to_size = keys.end.size,
                                             .limit = wanted->limit,
                                             .keys_only = 1,
                                             .backward = wanted->backward};
    struct skv_scan *scan;
    const struct skv_row *row;
    size_t count = 0;
    buf_clear(last);
    if (key_interval_is_empty(keys)) {
        return 0;
    }
    if (leaves->code == SKV_OK &&
        leaves->bounds.start.size > 0) { /* the range may split meanwhile */
        leaves->code = skv_scan_open(leaves->client, &options, &scan, why, sizeof(why));
    } else if (leaves->code == SKV_OK) {
        leaves->code =
            client_scan_shard(leaves->client, leaves->shard, &options, &scan, why, sizeof(why));
    }
    if (leaves->code != SKV_OK) {
        return 0;
    }
    while ((row = skv_scan_next(scan, JOB_ANSWER_MS))->code == SKV_OK) {
        buf_clear(last);
        buf_append(last, row->key, row->key_size);
        count++;
        if (each != NULL) {
            each(context, buf_view(last));
        }
    }
    leaves->code = row->code == SKV_NOT_FOUND ? SKV_OK : row->code;
    skv_scan_close(scan);
    return count;
}

/* ---- leaves ---- */

static void add_leaf(struct leaves *leaves, struct bytes prefix, size_t size)
{
    struct leaf *leaf = &leaves->all[leaves->count++];
    *leaf = (struct leaf){0};
    buf_append(&leaf->prefix, prefix.data, size);
}

/* What all keys of the leaf begin with; false: it has one key, or none. */
static bool find_common(struct leaves *leaves, struct bytes prefix, struct buf *common)
{
    struct buf last = {0};
    struct keys_wanted wanted = {prefix, BYTES_EMPTY, 1, false};
    size_t same = 0, found = read_keys(leaves, &wanted, common, NULL, NULL);
    wanted.backward = true;
    found += read_keys(leaves, &wanted, &last, NULL, NULL);
    bool several = found == 2 && !bytes_equal(buf_view(common), buf_view(&last));
    while (same < common->size && same < last.size && common->data[same] == last.data[same]) {
        same++;
    }
    common->size = same;
    buf_deinit(&last);
    return several;
}

/* The leaf's keys by the first byte in which they differ; a key that ends there is with the first of them. False: it has
 * one key, or none, and stays as it is. */
static bool cut_leaf(struct leaves *leaves, struct bytes leaf)
{
    struct buf prefix = {0}, key = {0}, from = {0};
    size_t first = leaves->count;
    bool several = find_common(leaves, leaf, &prefix);
    buf_append_bytes(&from, buf_view(&prefix));
    while (several && leaves->count < LEAVES_MAX &&
           read_keys(leaves, &(struct keys_wanted){buf_view(&prefix), buf_view(&from), 1, false},
                     &key, NULL, NULL) == 1) {
        bool ends = key.size == prefix.size;
        if (!ends) {
            add_leaf(leaves, buf_view(&key), prefix.size + 1);
        }
        buf_clear(&from);
        buf_append(&from, key.data, ends ? key.size : prefix.size + 1);
        if (ends) {
            uint8_t zero = 0;
            buf_append(&from, &zero, 1);
        } else if (from.data[from.size - 1]++ == UINT8_MAX) {
            break;
        }
    }
    if (leaves->count == first) {
        add_leaf(leaves, leaf, leaf.size);
    }
    buf_deinit(&prefix);
    buf_deinit(&key);
    buf_deinit(&from);
    return several;
}

static void find_leaves(struct leaves *leaves, struct bytes prefix)
{
    size_t depth = 0;
    bool several = true;
    leaves->all = mem_calloc(LEAVES_MAX, sizeof(struct leaf));
    add_leaf(leaves, prefix, prefix.size);
    while (several && leaves->count < leaves->wanted && leaves->code == SKV_OK &&
           depth++ < SKV_KEY_BYTES_MAX) {
        struct leaf *before = leaves->all;
        size_t count = leaves->count;
        leaves->all = mem_calloc(LEAVES_MAX, sizeof(struct leaf));
        leaves->count = 0;
        several = false;
        for (size_t i = 0; i < count; i++) {
            several = cut_leaf(leaves, buf_view(&before[i].prefix)) || several;
            buf_deinit(&before[i].prefix);
        }
        free(before);
    }
}

/* ---- how many keys ---- */

struct spread {
    size_t prefix_size;
    uint8_t low, high; /* bytes that occur behind the prefix */
};

static void note_bytes(void *context, struct bytes key)
{
    struct spread *spread = context;
    for (size_t i = spread->prefix_size; i < key.size && i < spread->prefix_size + DIGITS; i++) {
        spread->low = key.data[i] < spread->low ? key.data[i] : spread->low;
        spread->high = key.data[i] > spread->high ? key.data[i] : spread->high;
    }
}

/* Where the key lies among all that could be in the leaf, from 0 to 1: its bytes as digits behind a point. */
static double place_of(const struct spread *spread, struct bytes key)
{
    double place = 0, worth = 1, base = 1.0 + spread->high - spread->low;
    for (size_t i = spread->prefix_size; i < key.size && i < spread->prefix_size + DIGITS; i++) {
        worth /= base;
        place += worth * (key.data[i] - spread->low);
    }
    return place;
}

static double guess_keys(struct leaves *leaves, struct bytes prefix)
{
    struct buf sampled = {0}, last = {0};
    struct spread spread = {prefix.size, UINT8_MAX, 0};
    size_t count = read_keys(leaves, &(struct keys_wanted){prefix, BYTES_EMPTY, SAMPLE_KEYS, false},
                             &sampled, note_bytes, &spread);
    double keys = (double)count;
    if (count == SAMPLE_KEYS &&
        read_keys(leaves, &(struct keys_wanted){prefix, BYTES_EMPTY, 1, true}, &last, note_bytes,
                  &spread) == 1) {
        double share = place_of(&spread, buf_view(&sampled)) / place_of(&spread, buf_view(&last));
        keys = share > 0 && share < 1 ? keys / share : keys;
    }
    buf_deinit(&sampled);
    buf_deinit(&last);
    return keys;
}

/* ---- ranges ---- */

int job_cut_shard(struct skv_client *client, const struct job_shard *shard, json_t *ends)
{
    uint64_t wanted = LEAVES_A_RANGE * (shard->keys / shard->keys_a_range + 1);
    struct leaves leaves = {.client = client,
                            .shard = shard->number,
                            .bounds = shard->bounds,
                            .wanted = wanted < LEAVES_WANTED_MAX ? wanted : LEAVES_WANTED_MAX};
    double keys = 0, passed = 0;
    find_leaves(&leaves, shard->prefix);
    for (size_t i = 0; i < leaves.count; i++) {
        leaves.all[i].keys = guess_keys(&leaves, buf_view(&leaves.all[i].prefix));
        keys += leaves.all[i].keys;
    }
    double step = (double)shard->keys_a_range;
    double ranges = keys > step ? (double)(uint64_t)(keys / step + 0.5) : 1;
    for (size_t i = 0, made = 1; i < leaves.count && leaves.code == SKV_OK; i++) {
        if (i > 0 && passed >= keys / ranges * (double)made) {
            (void)json_array_append_new(ends, hex_key_encode(buf_view(&leaves.all[i].prefix)));
            while (passed >= keys / ranges * (double)made) {
                made++;
            }
        }
        passed += leaves.all[i].keys;
        buf_deinit(&leaves.all[i].prefix);
    }
    free(leaves.all);
    return leaves.code;
}
