/* See moments.h. */
#include "mapreduce/moments.h"

#include "mapreduce/job.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define ANSWER_NS (60 * NS_PER_S)
enum {
    TRIES = 20
}; /* each fails because somebody else has just taken a moment, or it is gone again */

static void make_key(char out[JOB_KEY_BYTES + 24], const char *job, uint64_t group)
{
    char row[JOB_KEY_BYTES];
    (void)snprintf(out, JOB_KEY_BYTES + 24, "%s/%llu", job_key(row, "moment", job),
                   (unsigned long long)group);
}

/* 0: there is none. */
static int get_shared(struct skv_client *client, const char *key, uint64_t *index,
                      uint64_t *version)
{
    json_t *row = NULL;
    *index = *version = 0;
    int code = job_get(client, key, &row, version);
    if (code == SKV_OK) {
        *index = (uint64_t)json_integer_value(json_object_get(row, "moment"));
        json_decref(row);
    }
    return code == SKV_OK || code == SKV_NOT_FOUND ? 0 : ERR_UNAVAILABLE;
}

/* SKV_VERSION_MISMATCH: somebody else was faster. */
static int share(struct skv_client *client, const char *key, uint64_t index, uint64_t version)
{
    char text[64];
    struct skv_result result;
    (void)snprintf(text, sizeof(text), "{\"moment\":%llu}", (unsigned long long)index);
    const struct skv_step steps[] = {
        {.kind = SKV_IF_VERSION, .key = key, .key_size = strlen(key), .version = version},
        {.kind = SKV_THEN_PUT,
         .key = key,
         .key_size = strlen(key),
         .value = text,
         .value_size = strlen(text)}};
    int code = skv_txn(client, steps, 2, sizeof(*steps), JOB_ANSWER_MS, &result);
    skv_result_free(&result);
    return code;
}

static int find_group(struct skv_client *client, const struct moments_wanted *wanted, uint64_t *id)
{
    struct asked_group *group;
    int error = client_group_use(client, wanted->shard, wanted->shard_count, &group);
    *id = 0;
    if (error == 0) {
        *id = client_group_id(group);
        client_group_release(client, group, wanted->shard, 0, NULL);
    }
    return error == ERR_UNAVAILABLE ? 0 : error; /* moment_open waits for one */
}

/* True: `out` is what the caller gets, or *error. */
static bool try_open(struct moment *out, struct skv_client *client,
                     const struct moments_wanted *wanted, int *error)
{
    char key[JOB_KEY_BYTES + 24];
    uint64_t group = 0, index = 0, version = 0;
    *error = find_group(client, wanted, &group);
    make_key(key, wanted->job, group);
    *error = *error == 0 ? get_shared(client, key, &index, &version) : *error;
    if (*error != 0) {
        return true;
    }
    const struct moment_wanted moment = {.shard = wanted->shard,
                                         .until_shard = wanted->shard_count,
                                         .shard_count = wanted->shard_count,
                                         .group = group,
                                         .index = index,
                                         .range = wanted->range,
                                         .shared = true};
    *error = moment_open(out, client, &moment, ANSWER_NS);
    if (*error == 0 && out->index != index) {
        bool shared = client_group_id(out->group) == group &&
                      share(client, key, out->index, version) == SKV_OK;
        if (!shared) {
            moment_close(out);
            return false;
        }
    }
    *error = *error == 0 ? moment_read(out) : *error;
    if (*error == ERR_NOT_FOUND &&
        index != 0) { /* it is gone: without its row, a new one is taken */
        struct skv_result result;
        moment_close(out);
        (void)skv_delete(client, key, strlen(key), JOB_ANSWER_MS, &result);
        skv_result_free(&result);
        return false;
    }
    return true;
}

int moments_open(struct moment *out, struct skv_client *client, const struct moments_wanted *wanted)
{
    int error = ERR_BUSY;
    *out = (struct moment){0};
    for (int i = 0; i < TRIES; i++) {
        if (try_open(out, client, wanted, &error)) {
            return error;
        }
    }
    return error == 0 ? ERR_BUSY : error;
}
