/* Many commands under way at a time, and one wait for all of them.
 * Thread: any of the user's; never a thread of the library. */
#include "client/client_internal.h"

#include "base/assert.h"
#include "client/batching.h"

#include <pthread.h>
#include <stdlib.h>

enum { TOGETHER_MAX = 1024 };

struct many {
    pthread_mutex_t mutex;
    pthread_cond_t ended;
    size_t left;
    size_t bytes_max; /* of all values */
    atomic_size_t bytes;
    struct read_overlap *overlap; /* or NULL */
};
struct one {
    struct many *many;
    struct skv_result *result;
};

static void one_done(void *context, const struct skv_result *result)
{
    struct one *one = context;
    struct many *many = one->many;
    *one->result = *result;
    one->result->value = NULL;
    if (atomic_fetch_add(&many->bytes, result->value_size) + result->value_size > many->bytes_max) {
        *one->result = (struct skv_result){.outcome = SKV_NOT_DONE, .code = SKV_TOO_LARGE};
    } else if (result->value_size > 0) {
        one->result->owner = mem_dup(result->value, result->value_size);
        one->result->value = one->result->owner;
    }
    pthread_mutex_lock(&many->mutex);
    if (many->overlap != NULL && result->outcome == SKV_DONE) {
        read_overlap_add(many->overlap, client_read_span());
    }
    many->left--;
    if (many->left == 0) {
        pthread_cond_signal(&many->ended);
    }
    pthread_mutex_unlock(&many->mutex);
}

static int first_failure(const struct skv_result *results, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (results[i].outcome != SKV_DONE) {
            return results[i].code;
        }
    }
    return SKV_OK;
}

/* Starts or fails at least one command, and returns how many. Gets start together, because the others
 * would otherwise wait for the reply to the first. */
static size_t start_some(struct skv_client *client, const struct skv_command *commands,
                         struct one *ones, size_t count)
{
    void *contexts[TOGETHER_MAX];
    uint32_t get_count = 0;
    while (get_count < count && get_count < TOGETHER_MAX && commands[get_count].op == SKV_GET &&
           commands[get_count].key != NULL && commands[get_count].value_size == 0) {
        contexts[get_count] = &ones[get_count];
        get_count++;
    }
    atomic_uint started = 1;
    int error = get_count > 1 && !client__is_inherited(client)
                    ? client_start_together(client, commands, NULL, get_count, CLIENT_WAITS,
                                            one_done, contexts, &started)
                    : client_start(client, commands, CLIENT_WAITS, one_done, ones);
    if (error != 0) { /* it never runs */
        one_done(ones, &(struct skv_result){.outcome = SKV_NOT_DONE, .code = client_code(error)});
        return 1;
    }
    return started;
}

static int run_many(struct skv_client *client, const struct skv_command *commands, size_t count,
                    struct skv_result *results, size_t bytes_max, struct read_overlap *overlap)
{
    struct many many = {.left = count, .bytes_max = bytes_max, .overlap = overlap};
    struct one *ones = mem_calloc(count + 1, sizeof(*ones));
    pthread_mutex_init(&many.mutex, NULL);
    pthread_cond_init(&many.ended, NULL);
    for (size_t i = 0; i < count; i++) {
        ones[i] = (struct one){&many, &results[i]};
        results[i] = (struct skv_result){0};
    }
    for (size_t at = 0; at < count;) {
        at += start_some(client, commands + at, ones + at, count - at);
    }
    pthread_mutex_lock(&many.mutex);
    while (many.left > 0) {
        pthread_cond_wait(&many.ended, &many.mutex);
    }
    pthread_mutex_unlock(&many.mutex);
    pthread_cond_destroy(&many.ended);
    pthread_mutex_destroy(&many.mutex);
    free(ones);
    return first_failure(results, count);
}

int skv_run_many(struct skv_client *client, const struct skv_command *commands, size_t count,
                 struct skv_result *results)
{
    return run_many(client, commands, count, results, SIZE_MAX, NULL);
}

int skv_get_many(struct skv_client *client, const struct skv_key *keys, size_t count,
                 uint32_t timeout_ms, struct skv_result *results)
{
    return client__get_many(client, keys, count, timeout_ms, results, SIZE_MAX, NULL);
}

int client__get_many(struct skv_client *client, const struct skv_key *keys, size_t count,
                     uint32_t timeout_ms, struct skv_result *results, size_t bytes_max,
                     struct read_overlap *overlap)
{
    struct skv_command *commands = mem_calloc(count + 1, sizeof(*commands));
    for (size_t i = 0; i < count; i++) {
        commands[i] = (struct skv_command){
            .op = SKV_GET, .key = keys[i].key, .key_size = keys[i].size, .timeout_ms = timeout_ms};
    }
    int code = run_many(client, commands, count, results, bytes_max, overlap);
    free(commands);
    return code;
}
