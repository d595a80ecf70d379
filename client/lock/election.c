/* Leader election: the leader is the holder of a lock, and observers watch the lock's key.
 * Thread: the caller's. */
#include "client/embedded.h"
#include "client/lock/lock_clock.h"
#include "client/lock/record.h"
#include "client/shardkv.h"
#include "client/sized_options.h"

#include <stdio.h>
#include <stdlib.h>

enum { READ_MS_MIN = 1000 }; /* so that an observer with short waits can still read the key */

struct skv_observer {
    struct skv_client *client;
    struct buf key;
    struct skv_watch *watch;
    struct skv_result leader; /* the newest known state */
    bool reported;            /* `leader` has been returned, and its value given away */
    uint64_t read_version;    /* changes up to this version precede the last read */
    bool must_read;           /* the watch has lost changes */
};

int skv_campaign(struct skv_client *client, const struct skv_lock_options *options,
                 struct skv_lock **out, char *why, size_t why_size)
{
    why_size = why != NULL ? why_size : 0;
    if (!sized_options_check(options, sizeof(*options), "skv_lock_options", why, why_size)) {
        return SKV_INVALID;
    }
    struct skv_lock_options waiting = *options;
    waiting.size = sizeof(waiting);
    waiting.wait_ms = options->wait_ms != 0 ? options->wait_ms : SKV_WAIT_FOREVER;
    return skv_lock_acquire(client, &waiting, out, why, why_size);
}

int skv_resign(struct skv_lock *lock)
{
    int code = skv_lock_release(lock, SKV_WAIT_FOREVER);
    skv_lock_close(lock);
    return code;
}

static const struct skv_result no_leader = {.outcome = SKV_DONE, .code = SKV_NOT_FOUND};

static struct skv_result failure(int code)
{
    return (struct skv_result){.outcome = SKV_NOT_DONE, .code = code};
}

/* gives */
static struct skv_result leader_of(struct bytes stored)
{
    struct lock_record record;
    if (!lock_record_decode(stored, &record)) {
        return failure(SKV_INVALID);
    }
    if (record.token == 0) {
        return no_leader;
    }
    void *value = record.value.size > 0 ? mem_dup(record.value.data, record.value.size) : NULL;
    return (struct skv_result){
        .version = record.token, .value = value, .value_size = record.value.size, .owner = value};
}

/* gives. Sets *version if the key exists. */
static struct skv_result read_leader(struct skv_client *client, const struct buf *key,
                                     uint32_t timeout_ms, uint64_t *version)
{
    struct skv_result row;
    if (skv_get(client, key->data, key->size, timeout_ms, &row) != SKV_OK) {
        return row;
    }
    *version = row.version;
    struct skv_result leader = leader_of(bytes_of(row.value, row.value_size));
    skv_result_free(&row);
    return leader;
}

int skv_leader_get(struct skv_client *client, const void *name, size_t name_size,
                   uint32_t timeout_ms, struct skv_result *result)
{
    struct buf key = {0};
    uint64_t version;
    int code = lock_key_encode(bytes_of(name, name_size), &key, NULL, 0);
    *result = code == SKV_OK ? read_leader(client, &key, timeout_ms, &version) : failure(code);
    buf_deinit(&key);
    return result->code;
}

int skv_observer_open(struct skv_client *client, const void *name, size_t name_size,
                      uint32_t timeout_ms, struct skv_observer **out, char *why, size_t why_size)
{
    why_size = why != NULL ? why_size : 0;
    struct skv_observer *observer = mem_calloc(1, sizeof(*observer));
    observer->client = client;
    int code = lock_key_encode(bytes_of(name, name_size), &observer->key, why, why_size);
    if (code == SKV_OK) {
        const struct skv_watch_options options = {
            .size = sizeof(options), .key = observer->key.data, .key_size = observer->key.size};
        code = skv_watch_open(client, &options, timeout_ms, &observer->watch, why, why_size);
    }
    if (code == SKV_OK) {
        observer->leader = read_leader(client, &observer->key, timeout_ms, &observer->read_version);
        code = observer->leader.outcome == SKV_DONE ? SKV_OK : observer->leader.code;
        if (code == SKV_INVALID) {
            (void)snprintf(why, why_size, LOCK_OTHER_DATA);
        } else if (code != SKV_OK) {
            client_reason(client, code, why, why_size);
        }
    }
    if (code != SKV_OK) {
        skv_observer_close(observer);
        return code;
    }
    *out = observer;
    return SKV_OK;
}

/* takes `leader`. Renewals and claims leave the state as it is. */
static void update(struct skv_observer *observer, struct skv_result leader)
{
    if (leader.code == observer->leader.code && leader.version == observer->leader.version) {
        skv_result_free(&leader);
    } else {
        observer->leader = leader;
        observer->reported = false;
    }
}

static int read_again(struct skv_observer *observer, uint32_t wait_ms)
{
    struct skv_result leader =
        read_leader(observer->client, &observer->key, wait_ms > READ_MS_MIN ? wait_ms : READ_MS_MIN,
                    &observer->read_version);
    if (leader.outcome != SKV_DONE && leader.code != SKV_INVALID) {
        return leader.code == SKV_TIMEOUT ? SKV_UNAVAILABLE : leader.code;
    }
    observer->must_read = false;
    update(observer, leader);
    return SKV_OK;
}

static int take_change(struct skv_observer *observer, uint32_t wait_ms)
{
    const struct skv_change *change = skv_watch_next(observer->watch, wait_ms);
    if (change->outcome != SKV_DONE) {
        return change->code;
    }
    if (change->kind == SKV_CHANGE_LOST) {
        observer->must_read = true;
    } else if (change->version > observer->read_version) {
        struct bytes stored = bytes_of(change->value, change->value_size);
        update(observer, change->kind == SKV_CHANGE_PUT ? leader_of(stored) : no_leader);
    }
    return SKV_OK;
}

int skv_observer_next(struct skv_observer *observer, uint32_t wait_ms, struct skv_result *result)
{
    uint64_t until_ms = lock_clock_ms() + wait_ms;
    while (observer->reported) {
        uint32_t left_ms = lock_clock_left_ms(until_ms, UINT32_MAX);
        int code =
            observer->must_read ? read_again(observer, left_ms) : take_change(observer, left_ms);
        if (code != SKV_OK) {
            *result = failure(code);
            return code;
        }
    }
    *result = observer->leader;
    observer->leader.owner = NULL;
    observer->reported = true;
    return result->code;
}

void skv_observer_close(struct skv_observer *observer)
{
    if (observer != NULL) {
        skv_watch_close(observer->watch);
        skv_result_free(&observer->leader);
        buf_deinit(&observer->key);
        free(observer);
    }
}
