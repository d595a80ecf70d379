/* The blocking functions: start, and sleep until the callback.
 * Thread: any of the user's; never a thread of the library (it would wait for itself). */
#include "client/client_internal.h"

#include "base/assert.h"
#include "proto/operations.h"
#include <semaphore.h>
#include <stdlib.h>

struct waiter {
    sem_t done;
    struct skv_result *result;
};

static void wake(void *context, const struct skv_result *result)
{
    struct waiter *waiter = context;
    *waiter->result = *result;
    waiter->result->value = NULL;
    if (result->value_size > 0) {
        waiter->result->owner = mem_dup(result->value, result->value_size);
        waiter->result->value = waiter->result->owner;
    }
    (void)sem_post(&waiter->done);
}

int client_run(struct skv_client *client, const struct skv_command *command,
               struct skv_result *result)
{
    return client__run_once(client, command, (struct request_id){{0, 0}}, result);
}

int client__run_once(struct skv_client *client, const struct skv_command *command,
                     struct request_id id, struct skv_result *result)
{
    struct waiter waiter = {.result = result};
    *result = (struct skv_result){0};
    ASSERT(sem_init(&waiter.done, 0, 0) == 0);
    int error = client_start_once(client, command, id, CLIENT_WAITS, wake, &waiter);
    if (error == 0) {
        while (sem_wait(&waiter.done) != 0) {
            /* EINTR: a signal of the user's; the command ends by its deadline all the same. */
        }
    } else {
        result->outcome = SKV_NOT_DONE;
        result->code = client_code(error);
    }
    (void)sem_destroy(&waiter.done);
    return result->code;
}

/* `expected` is as in struct skv_command: a version or a TTL. */
static int run_on_key(struct skv_client *client, enum skv_op op, struct bytes key,
                      struct bytes value, uint64_t expected, uint32_t timeout_ms,
                      struct skv_result *result)
{
    const struct skv_command command = {.op = op,
                                        .key = key.data,
                                        .key_size = key.size,
                                        .value = value.data,
                                        .value_size = value.size,
                                        .expected = expected,
                                        .timeout_ms = timeout_ms};
    return client_run(client, &command, result);
}

/* Defines skv_get, skv_put and the other functions of the table in proto/operations.h. Each kind of
 * arguments in the table supplies the value, `expected`, and the parameters after `key`. */
#define DEFINE(word, op, value, expected, ...)                                                     \
    int skv_##word(struct skv_client *client, const void *key, __VA_ARGS__, uint32_t timeout_ms,   \
                   struct skv_result *result)                                                      \
    {                                                                                              \
        return run_on_key(client, op, bytes_of(key, key_size), value, expected, timeout_ms,        \
                          result);                                                                 \
    }
#define DEFINE_KEY(word, op)     DEFINE(word, op, BYTES_EMPTY, 0, size_t key_size)
#define DEFINE_KEY_TTL(word, op) DEFINE(word, op, BYTES_EMPTY, ttl_ms, size_t key_size, uint64_t ttl_ms)
#define DEFINE_KEY_VALUE(word, op)                                                                 \
    DEFINE(word, op, bytes_of(value, value_size), 0, size_t key_size, const void *value,           \
           size_t value_size)
#define DEFINE_KEY_VERSION_VALUE(word, op)                                                         \
    DEFINE(word, op, bytes_of(value, value_size), expected, size_t key_size, uint64_t expected,    \
           const void *value, size_t value_size)
#define DEFINE_KEY_TTL_VALUE(word, op)                                                             \
    DEFINE(word, op, bytes_of(value, value_size), ttl_ms, size_t key_size, const void *value,      \
           size_t value_size, uint64_t ttl_ms)
#define FUNCTION(NAME, number, word, Method, access, arguments, level, others, help, more)         \
    DEFINE_##arguments(word, SKV_##NAME)
OPERATIONS(FUNCTION)

int skv_get_stale(struct skv_client *client, const void *key, size_t key_size,
                  uint64_t max_staleness_ms, uint32_t timeout_ms, struct skv_result *result)
{
    return run_on_key(client, SKV_GET_STALE, bytes_of(key, key_size), BYTES_EMPTY, max_staleness_ms,
                      timeout_ms, result);
}

static struct skv_ttl_options ttl_or_default(const struct skv_ttl_options *ttl)
{
    return ttl != NULL ? *ttl : (struct skv_ttl_options){0};
}

int skv_put_ex(struct skv_client *client, const void *key, size_t key_size, const void *value,
               size_t value_size, const struct skv_ttl_options *ttl, uint32_t timeout_ms,
               struct skv_result *result)
{
    const struct skv_update update = {
        .value = value, .value_size = value_size, .ttl = ttl_or_default(ttl)};
    return run_on_key(client, SKV_PUT_EX, bytes_of(key, key_size),
                      bytes_of(&update, sizeof(update)), 0, timeout_ms, result);
}

int skv_cas_ex(struct skv_client *client, const void *key, size_t key_size, uint64_t expected,
               const void *value, size_t value_size, const struct skv_ttl_options *ttl,
               uint32_t timeout_ms, struct skv_result *result)
{
    const struct skv_update update = {
        .value = value, .value_size = value_size, .ttl = ttl_or_default(ttl)};
    return run_on_key(client, SKV_CAS_EX, bytes_of(key, key_size),
                      bytes_of(&update, sizeof(update)), expected, timeout_ms, result);
}

int skv_incr(struct skv_client *client, const void *key, size_t key_size, int64_t delta,
             const struct skv_ttl_options *ttl, uint32_t timeout_ms, struct skv_result *result)
{
    const struct skv_update update = {.delta = delta, .ttl = ttl_or_default(ttl)};
    return run_on_key(client, SKV_INCR, bytes_of(key, key_size), bytes_of(&update, sizeof(update)),
                      0, timeout_ms, result);
}

int skv_get_ex(struct skv_client *client, const void *key, size_t key_size, uint32_t timeout_ms,
               struct skv_result *result, int64_t *ttl_ms)
{
    int code =
        run_on_key(client, SKV_GET_EX, bytes_of(key, key_size), BYTES_EMPTY, 0, timeout_ms, result);
    *ttl_ms = skv_result_split_ttl(result, &result->value_size);
    return code;
}

int64_t skv_result_ttl_ms(const struct skv_result *result)
{
    if (result->outcome != SKV_DONE || result->code != SKV_OK) {
        return SKV_NO_KEY;
    }
    int64_t ttl_ms = result->value_size == 0 ? SKV_FOR_GOOD : 0;
    const char *digits = result->value;
    for (size_t i = 0; i < result->value_size; i++) {
        if (digits[i] < '0' || digits[i] > '9' || ttl_ms > SKV_TTL_MS_MAX) {
            return SKV_NO_KEY; /* of another operation */
        }
        ttl_ms = ttl_ms * 10 + (digits[i] - '0');
    }
    return ttl_ms;
}

void skv_result_free(struct skv_result *result)
{
    if (result != NULL) {
        free(result->owner);
        result->owner = NULL;
        result->value = NULL;
        result->value_size = 0;
    }
}
