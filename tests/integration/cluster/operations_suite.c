/* Every operation of the table against real processes: the library, shardctl and a gRPC client must
 * be told the same, and leave the same behind. */
#include "base/clock.h"
#include "client/shardkv.h"
#include "support/cluster/harness.h"
#include "support/suite.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SHARDS = 4, TIMEOUT_MS = 20000, TTL_MS = 3600 * 1000 };
/* A key for each, in a shard of its own: so all see the same versions. */
enum door { DOOR_LIBRARY, DOOR_SHARDCTL, DOOR_GRPC, DOORS };

struct call {
    enum op_kind kind;
    const char *word;
    const char *method;
    char key[32];
    uint64_t expected;
};

struct answer {
    int code; /* enum err */
    uint64_t version;
    char value[64];
};

static struct cluster cluster;
static struct skv_client *client;

static void take_value(struct answer *answer, const void *value, size_t size)
{
    CHECK_CMP(size, <, sizeof(answer->value));
    if (size > 0) {
        memcpy(answer->value, value, size);
    }
}

static struct answer through_library(const struct call *call)
{
    const char *key = call->key;
    const char *value = "new";
    struct skv_result result = {0};
    switch (call->kind) {
#define CALL_KEY(word)       skv_##word(client, key, strlen(key), TIMEOUT_MS, &result)
#define CALL_KEY_VALUE(word) skv_##word(client, key, strlen(key), value, 3, TIMEOUT_MS, &result)
#define CALL_KEY_VERSION_VALUE(word)                                                               \
    skv_##word(client, key, strlen(key), call->expected, value, 3, TIMEOUT_MS, &result)
#define CALL_KEY_TTL(word) skv_##word(client, key, strlen(key), TTL_MS, TIMEOUT_MS, &result)
#define CALL_KEY_TTL_VALUE(word)                                                                   \
    skv_##word(client, key, strlen(key), value, 3, TTL_MS, TIMEOUT_MS, &result)
#define CALL(NAME, number, word, Method, access, arguments, level, others, help, more)             \
    case OP_##NAME:                                                                                \
        CHECK_EQ(CALL_##arguments(word), result.code);                                             \
        break;
        OPERATIONS(CALL)
    case OP_TXN: /* have doors of their own */
    case OP_TXN_PART:
    case OP_INCR:
        FAIL("not an operation on a key");
    }
    struct answer answer = {.code = -result.code, .version = result.version};
    take_value(&answer, result.value, result.value_size);
    skv_result_free(&result);
    return answer;
}

static struct answer through_shardctl(const struct call *call)
{
    char expected[32];
    int code = 0;
    snprintf(expected, sizeof(expected), "%llu", (unsigned long long)call->expected);
    const char *words[4] = {call->word, call->key};
    size_t count = 2;
    if (op_is(call->kind, OP_TAKES_VERSION)) {
        words[count++] = expected;
    }
    if (op_is(call->kind, OP_TAKES_TTL)) {
        words[count++] = "1h";
    }
    if (op_is(call->kind, OP_TAKES_VALUE)) {
        words[count++] = "new";
    }
    json_t *json =
        cluster_ctl_json(&cluster, 30, &code, words[0], words[1], words[2], words[3], NULL);
    CHECK_EQ(code, 0);
    const char *value = json_string_value(json_object_get(json, "value"));
    struct answer answer = {.version =
                                (uint64_t)json_integer_value(json_object_get(json, "version"))};
    take_value(&answer, value, value == NULL ? 0 : strlen(value));
    json_decref(json);
    return answer;
}

static void encode(const struct call *call, struct buf *out)
{
    struct bytes key = bytes_of_string(call->key);
    struct bytes value = bytes_of_string("new");
    if (op_is(call->kind, OP_TAKES_NUMBER)) {
        msg_compare_and_set_request_encode(
            &(struct msg_compare_and_set_request){
                .key = key,
                .expected_version = op_is(call->kind, OP_TAKES_TTL) ? TTL_MS : call->expected,
                .value = op_is(call->kind, OP_TAKES_VALUE) ? value : BYTES_EMPTY},
            out);
    } else if (op_is(call->kind, OP_TAKES_VALUE)) {
        msg_put_request_encode(&(struct msg_put_request){.key = key, .value = value}, out);
    } else {
        msg_get_request_encode(&(struct msg_get_request){.key = key}, out);
    }
}

static struct answer through_grpc(const struct call *call)
{
    struct buf request = {0};
    struct buf reply = {0};
    struct answer answer = {.code = ERR_NOT_LEADER};
    while (answer.code == ERR_NOT_LEADER) { /* surely not executed */
        const struct process *leader = cluster_leader(&cluster, 1, 20);
        CHECK(leader != NULL);
        buf_clear(&request);
        buf_clear(&reply);
        encode(call, &request);
        CHECK_EQ(process_call(&cluster, leader, call->method, &request, 20, &reply), 0);
        if (op_reads(call->kind)) {
            struct msg_get_response response = {0};
            CHECK_EQ(msg_get_response_decode(buf_view(&reply), &response), 0);
            answer = (struct answer){.code = response.header.error, .version = response.version};
            take_value(&answer, response.value.data, response.value.size);
        } else {
            struct msg_write_response response = {0};
            CHECK_EQ(msg_write_response_decode(buf_view(&reply), &response), 0);
            answer = (struct answer){.code = response.header.error, .version = response.version};
        }
    }
    buf_deinit(&request);
    buf_deinit(&reply);
    return answer;
}

static void check_same(const char *what, const struct answer answers[DOORS])
{
    for (int i = 1; i < DOORS; i++) {
        if (answers[i].code != answers[0].code || answers[i].version != answers[0].version ||
            strcmp(answers[i].value, answers[0].value) != 0) {
            FAIL("%s: door %d was told %d, version %llu, '%s', the library %d, version %llu, '%s'",
                 what, i, answers[i].code, (unsigned long long)answers[i].version, answers[i].value,
                 answers[0].code, (unsigned long long)answers[0].version, answers[0].value);
        }
    }
}

static void call_through_all(struct call call)
{
    struct answer answers[DOORS];
    struct answer after[DOORS];
    for (int i = 0; i < DOORS; i++) {
        uint32_t number = 0;
        do {
            snprintf(call.key, sizeof(call.key), "key-%u", number++);
        } while (shard_of_key(bytes_of_string(call.key), SHARDS) != (uint32_t)i);
        struct call put = call;
        put.kind = OP_PUT;
        call.expected = through_library(&put).version;
        answers[i] = i == DOOR_LIBRARY    ? through_library(&call)
                     : i == DOOR_SHARDCTL ? through_shardctl(&call)
                                          : through_grpc(&call);
        struct call get = call;
        get.kind = OP_GET;
        after[i] = through_library(&get);
    }
    CHECK_EQ(answers[0].code, 0);
    check_same(call.word, answers);
    check_same("get", after);
    printf("%s: version %llu, '%s', then '%s'\n", call.word, (unsigned long long)answers[0].version,
           answers[0].value, after[0].value);
}

static void start_cluster(const char *name)
{
    char group[512], why[SKV_ERROR_TEXT_BYTES];
    cluster_create(&cluster, name, SHARDS);
    cluster.keep = true; /* until it has passed */
    cluster_start_group(&cluster, 1);
    cluster_group_spec(&cluster, 1, group, sizeof(group));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", group, NULL), 0);
    CHECK_EQ(skv_open(&(struct skv_options){.controllers = cluster.controllers}, &client, why,
                      sizeof(why)),
             0);
}

static void every_operation_through_every_door(void)
{
    start_cluster("operations");
#define TRY(NAME, number, word, Method, access, arguments, level, others, help, more)              \
    call_through_all((struct call){OP_##NAME, #word, METHOD_KV_##NAME, "", 0});
    OPERATIONS(TRY)
    skv_close(client);
    cluster.keep = false;
    cluster_destroy(&cluster);
}

static int64_t ttl_of(const char *key)
{
    struct skv_result result = {0};
    (void)skv_ttl(client, key, strlen(key), TIMEOUT_MS, &result);
    CHECK_EQ(result.outcome, SKV_DONE);
    int64_t ttl_ms = skv_result_ttl_ms(&result);
    skv_result_free(&result);
    return ttl_ms;
}

/* What people do with shardctl, over the death of a leader and through a file. */
static void keys_expire_for_everybody(void)
{
    enum { SOON_MS = 3000 };
    struct buf rows = {0};
    char path[512];
    start_cluster("expiry");
    uint64_t called_ns = clock_now_ns(clock_system());
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "put", "soon", "x", "--ttl=3s", NULL), 0);
    uint64_t answered_ns = clock_now_ns(clock_system());
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "setex", "later", "2h", "x", NULL), 0);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "put", "stays", "x", NULL), 0);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "put", "stays", "x", "--ttl=0s", NULL), 2);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "expire", "stays", "60", NULL), 2); /* of what? */
    process_kill(cluster_leader(&cluster, 1, 20));
    /* A key may outlive a change of leaders by what that took. */
    while (ttl_of("soon") != SKV_NO_KEY) {
        CHECK_CMP(clock_now_ns(clock_system()), <, answered_ns + 60 * NS_PER_S);
    }
    CHECK_CMP(clock_now_ns(clock_system()), >=, called_ns + SOON_MS * NS_PER_MS);
    CHECK_CMP(ttl_of("later"), >, 3600 * 1000);
    CHECK_EQ(ttl_of("stays"), SKV_FOR_GOOD);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "ttl", "soon", NULL), 4);
    CHECK_EQ(cluster_ctl(&cluster, 30, &rows, "count", NULL), 0);
    buf_append(&rows, "", 1);
    CHECK_EQ(atoi((const char *)rows.data), 2);

    snprintf(path, sizeof(path), "%s/rows.jsonl", cluster.dir);
    CHECK_EQ(cluster_ctl(&cluster, 60, NULL, "export", "--output", path, NULL), 0);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "persist", "later", NULL), 0);
    CHECK_EQ(ttl_of("later"), SKV_FOR_GOOD);
    CHECK_EQ(cluster_ctl(&cluster, 60, NULL, "load", path, NULL), 0);
    CHECK_CMP(ttl_of("later"), >, 3600 * 1000);
    CHECK_CMP(ttl_of("later"), <=, 2 * 3600 * 1000);
    CHECK_EQ(ttl_of("stays"), SKV_FOR_GOOD);
    buf_deinit(&rows);
    skv_close(client);
    cluster.keep = false;
    cluster_destroy(&cluster);
}

int main(int argc, char **argv)
{
    const struct suite_test tests[] = {
        {"EveryOperationThroughEveryDoor", every_operation_through_every_door},
        {"KeysExpireForEverybody", keys_expire_for_everybody},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
