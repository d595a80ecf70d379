/* Kv.Watch over real calls: what a stream is told of one replica's changes, and what it is refused. */
#include "unit/shardkv/service/kv_service_fixture.h"

#include "proto/methods.h"
#include "proto/shard_hash.h"
#include "server/auth/auth.h"
#include "shardkv/service/service_internal.h"
#include "shardkv/service/watch/key_watch_internal.h"
#include "unit/base/metric_value.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* One client, and in words what it was told. */
struct client {
    struct rpc_stream *stream;
    pthread_mutex_t mutex;
    pthread_cond_t changed;
    struct buf text; /* ends with a NUL */
    bool closed;
};

static void note(struct client *client, const struct msg_watch_keys_response *response)
{
    static const char *const words[] = {"", "put", "delete", "expired"};
    struct buf *text = &client->text;
    text->size--;
    if (response->header.error != 0) {
        buf_printf(text, "%" PRIu64 ":%s ", response->watch_id, err_name(response->header.error));
    } else if (response->watch_id != 0) {
        buf_printf(text, "%" PRIu64 ":%s%" PRIu64 " ", response->watch_id,
                   response->lost ? "lost" : "from", response->after);
    }
    for (uint32_t i = 0; i < response->change_count; i++) {
        const struct msg_key_change *change = &response->changes[i];
        uint64_t ids = 0; /* each a digit, in ascending order */
        for (uint64_t id = 1; id < 10; id++) {
            for (uint32_t j = 0; j < change->watch_count; j++) {
                ids = change->watch_ids[j] == id ? ids * 10 + id : ids;
            }
        }
        buf_printf(text, "%" PRIu64 ":%s=%.*s ", ids, words[change->kind], (int)change->value.size,
                   (const char *)change->value.data);
    }
    if (response->positions) {
        buf_printf(text, "positions%u ", response->told_count);
    }
    buf_append(text, "", 1);
}

static bool client_message(void *context, struct rpc_stream *stream, struct bytes message,
                           struct blob *owner)
{
    (void)stream;
    (void)owner;
    struct client *client = context;
    struct msg_watch_keys_response *response = mem_calloc(1, sizeof(*response));
    pthread_mutex_lock(&client->mutex);
    assert_int_equal(msg_watch_keys_response_decode(message, response), 0);
    note(client, response);
    pthread_cond_broadcast(&client->changed);
    pthread_mutex_unlock(&client->mutex);
    msg_watch_keys_response_deinit(response);
    free(response);
    return true;
}

static void client_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)stream;
    (void)error;
    (void)text;
    struct client *client = context;
    pthread_mutex_lock(&client->mutex);
    client->closed = true;
    pthread_cond_broadcast(&client->changed);
    pthread_mutex_unlock(&client->mutex);
}

static void client_open(struct service_fixture *fixture, struct client *client)
{
    const struct rpc_stream_events events = {.message = client_message, .closed = client_closed};
    *client = (struct client){0};
    pthread_mutex_init(&client->mutex, NULL);
    pthread_cond_init(&client->changed, NULL);
    buf_append(&client->text, "", 1);
    assert_int_equal(rpc_stream_open(fixture->channel, METHOD_KV_WATCH, &events, client,
                                     1024 * 1024, &client->stream),
                     0);
}

static void client_wait_closed(struct client *client)
{
    pthread_mutex_lock(&client->mutex);
    while (!client->closed) { /* promised by the stream */
        pthread_cond_wait(&client->changed, &client->mutex);
    }
    pthread_mutex_unlock(&client->mutex);
}

static void client_close(struct client *client)
{
    rpc_stream_cancel(client->stream);
    client_wait_closed(client);
    rpc_stream_unref(client->stream);
    buf_deinit(&client->text);
    pthread_cond_destroy(&client->changed);
    pthread_mutex_destroy(&client->mutex);
}

static void client_send(struct client *client, const struct msg_watch_keys_request *request)
{
    struct buf bytes = {0};
    msg_watch_keys_request_encode(request, &bytes);
    assert_int_equal(rpc_stream_send(client->stream, &bytes), 0);
    buf_deinit(&bytes);
}

static void client_watch(struct client *client, uint64_t id, enum watch_what what, const char *name)
{
    client_send(client, &(struct msg_watch_keys_request){.cluster_id = CLUSTER,
                                                         .watch_id = id,
                                                         .shard = 2,
                                                         .what = what,
                                                         .name = bytes_of_string(name)});
}

/* Until it was told exactly this, all together since the last time. */
static void client_expect(struct client *client, const char *expected)
{
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += (time_t)(LIMIT_NS / NS_PER_S);
    pthread_mutex_lock(&client->mutex);
    int error = 0;
    while (strlen((const char *)client->text.data) < strlen(expected) && error == 0) {
        error = pthread_cond_timedwait(&client->changed, &client->mutex, &until);
    }
    assert_string_equal((const char *)client->text.data, expected);
    buf_clear(&client->text);
    buf_append(&client->text, "", 1);
    pthread_mutex_unlock(&client->mutex);
}

static void put(struct service_fixture *fixture, const char *key, const char *value)
{
    const struct msg_request_header header = {.cluster_id = CLUSTER};
    assert_int_equal(service_put(fixture, &header, key, value).header.error, 0);
}

static void test_kv_watch_tells_each_watch_its_changes(void **state)
{
    struct service_fixture *fixture = *state;
    struct client client;
    char key[64];
    char other[72];
    (void)snprintf(key, sizeof(key), "%s", key_in(2));
    (void)snprintf(other, sizeof(other), "{%s}other", key); /* the same shard */
    put(fixture, key, "before");
    client_open(fixture, &client);
    client_watch(&client, 1, WATCH_KEY, key);
    client_expect(&client, "1:from1 ");
    client_watch(&client, 2, WATCH_PREFIX, "");
    client_expect(&client, "2:from1 ");
    client_watch(&client, 3, WATCH_TAG, key);
    client_expect(&client, "3:from1 ");
    put(fixture, key, "a");
    client_expect(&client, "12:put=a ");
    put(fixture, other, "b");
    client_expect(&client, "23:put=b ");
    client_send(&client, &(struct msg_watch_keys_request){.watch_id = 2, .cancel = true});
    client_send(&client, &(struct msg_watch_keys_request){.positions = true});
    client_expect(&client, "positions1 ");
    put(fixture, other, "c");
    client_expect(&client, "3:put=c ");
    client_close(&client);
}

static void resume(struct client *client, uint64_t id, uint64_t after)
{
    client_send(
        client,
        &(struct msg_watch_keys_request){
            .watch_id = id, .shard = 2, .what = WATCH_PREFIX, .resume = true, .after = after});
}

static void test_kv_watch_goes_on_where_it_was_or_says_what_is_lost(void **state)
{
    struct service_fixture *fixture = *state;
    struct client client;
    const char *key = key_in(2);
    put(fixture, key, "1");
    client_open(fixture, &client);
    client_watch(&client, 1, WATCH_KEY, key); /* from here on changes are kept */
    client_expect(&client, "1:from1 ");
    put(fixture, key, "2");
    put(fixture, key, "3");
    client_expect(&client, "1:put=2 1:put=3 ");
    uint64_t losses = metric_value("shardkv_watch_lost_total");
    resume(&client, 2, 1);
    client_expect(&client, "2:from1 2:put=2 2:put=3 ");
    resume(&client, 3, 2);
    client_expect(&client, "3:from2 3:put=3 ");
    resume(&client, 4, 3);
    client_expect(&client, "4:from3 ");
    resume(&client, 5, 0); /* before anything was kept */
    client_expect(&client, "5:lost3 ");
    resume(&client, 6, 99); /* of another history */
    client_expect(&client, "6:lost3 ");
    assert_int_equal(metric_value("shardkv_watch_lost_total") - losses, 2);
    put(fixture, key, "4");
    client_expect(&client, "123456:put=4 ");
    client_close(&client);
}

static void test_kv_watch_over_its_share_gets_every_change_once(void **state)
{
    enum { CLIENTS = 48, LARGE = 1024 * 1024 };
    struct service_fixture *fixture = *state;
    struct client clients[CLIENTS];
    struct buf told = {0};
    for (size_t i = 0; i < CLIENTS; i++) {
        client_open(fixture, &clients[i]);
        client_watch(&clients[i], 1, WATCH_KEY, key_in(2));
        client_expect(&clients[i], "1:from0 ");
    }
    for (int round = 0; round < 2; round++) { /* then all watches are live */
        put(fixture, key_in(2), "0");
        for (size_t i = 0; i < CLIENTS; i++) {
            client_expect(&clients[i], "1:put=0 ");
        }
    }
    struct charge *memory = &fixture->service->watch->watchers->memory;
    uint64_t amount = memory->amount;
    charge_release(memory);
    memory->account++; /* an account that is alone has no limit */
    charge_force(memory, amount);
    char *value = memset(mem_calloc(1, LARGE + 1), 'v', LARGE);
    put(fixture, key_in(2), "a");
    put(fixture, key_in(2), value);
    put(fixture, key_in(2), "b");
    buf_printf(&told, "1:put=a 1:put=%s 1:put=b %c", value, 0);
    for (size_t i = 0; i < CLIENTS; i++) {
        client_expect(&clients[i], (const char *)told.data);
        client_close(&clients[i]);
    }
    free(value);
    buf_deinit(&told);
}

static int set_up_for_two(void **state)
{
    service_watches_max = 2;
    int error = service_set_up(state);
    service_watches_max = 0;
    return error;
}

static void test_kv_watch_refuses_what_it_cannot_tell(void **state)
{
    struct service_fixture *fixture = *state;
    struct client client;
    client_open(fixture, &client);
    client_watch(&client, 1, WATCH_PREFIX, "a");
    client_expect(&client, "1:from0 ");
    client_watch(&client, 2, WATCH_PREFIX, "a");
    client_expect(&client, "2:from0 ");
    client_watch(&client, 3, WATCH_PREFIX, "a");
    client_expect(&client, "3:BUSY ");
    client_send(&client, &(struct msg_watch_keys_request){.watch_id = 2, .cancel = true});
    const struct msg_watch_keys_request wrong[] = {
        {.watch_id = 4, .shard = 1, .what = WATCH_PREFIX},
        {.watch_id = 5, .shard = SHARDS, .what = WATCH_PREFIX},
        {.watch_id = 6, .shard = 2, .what = WATCH_PREFIX, .cluster_id = CLUSTER + 1},
    };
    static const char *const answers[] = {"4:WRONG_GROUP ", "5:SHARD_RANGE ", "6:WRONG_CLUSTER "};
    for (size_t i = 0; i < sizeof(wrong) / sizeof(wrong[0]); i++) {
        client_send(&client, &wrong[i]);
        client_expect(&client, answers[i]);
    }
    client_send(&client, &(struct msg_watch_keys_request){.watch_id = 7, .what = WATCH_KEY});
    client_wait_closed(&client); /* without a key it is no request */
    client_close(&client);
}

static void test_kv_watch_is_admitted_while_another_account_has_the_limit(void **state)
{
    struct service_fixture *fixture = *state;
    struct charge other = charge_for_slots(&fixture->service->watch->slots, ACCOUNT_CLUSTER);
    struct client client;
    assert_true(charge_set(&other, WATCHES_MAX));
    assert_false(charge_set(&other, WATCHES_MAX + 1));
    client_open(fixture, &client);
    client_watch(&client, 1, WATCH_PREFIX, "a");
    client_expect(&client, "1:from0 ");
    assert_int_equal(budget_total(other.budget), WATCHES_MAX + 1);
    client_close(&client);
    charge_release(&other);
}

/* Shard 0 is given away by config 2: all of it is told, and who has it next. */
static void test_kv_watch_ends_when_the_shard_leaves(void **state)
{
    struct service_fixture *fixture = *state;
    struct client client;
    char key[64];
    (void)snprintf(key, sizeof(key), "%s", key_in(0));
    client_open(fixture, &client);
    client_send(&client, &(struct msg_watch_keys_request){.watch_id = 1, .what = WATCH_PREFIX});
    client_expect(&client, "1:from0 ");
    put(fixture, key, "last");
    assert_int_equal(service_take_config(fixture, 2), 0);
    client_expect(&client, "1:put=last 1:WRONG_GROUP ");
    /* Who was not there still gets it. */
    client_send(&client, &(struct msg_watch_keys_request){
                             .watch_id = 2, .what = WATCH_PREFIX, .resume = true});
    client_expect(&client, "2:from0 2:put=last 2:WRONG_GROUP ");
    client_close(&client);
}

static void test_kv_watch_takes_progress_silently_unless_it_is_malformed(void **state)
{
    const struct bytes malformed[] = {bytes_of("\x02", 1), bytes_of("\xff\xff\x7f\x01", 4)};
    for (size_t i = 0; i < sizeof(malformed) / sizeof(malformed[0]); i++) {
        struct client client;
        client_open(*state, &client);
        struct msg_watch_keys_request report = {.positions = true,
                                                .progress = bytes_of("\x02\x7f", 2)};
        client_send(&client, &report);
        client_watch(&client, 1, WATCH_PREFIX, "a");
        client_expect(&client, "1:from0 ");
        report.progress = malformed[i];
        client_send(&client, &report);
        client_wait_closed(&client);
        client_close(&client);
    }
}

static char auth_dir[64];

static int set_up_with_auth(void **state)
{
    char why[256];
    (void)snprintf(auth_dir, sizeof(auth_dir), "/tmp/shardkv-watch-XXXXXX");
    assert_non_null(mkdtemp(auth_dir));
    const struct auth_options options = {.vfs = vfs_system(), .dir = auth_dir};
    assert_int_equal(auth_create(&options, &service_auth, why, sizeof(why)), 0);
    return service_set_up(state);
}

static int tear_down_with_auth(void **state)
{
    int error = service_tear_down(state);
    auth_destroy(service_auth);
    service_auth = NULL;
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, auth_dir), 0);
    return error;
}

static void enable_authorization(void)
{
    const struct roles_change changes[] = {
        {.kind = ROLES_USER_ADD, .user = "root", .by = "root"},
        {.kind = ROLES_USER_GRANT, .user = "root", .role = ROLES_ADMIN, .by = "root"},
        {.kind = ROLES_ENABLE, .by = "root"},
    };
    struct roles roles;
    struct buf bytes = {0};
    char why[256];
    roles_init(&roles);
    for (size_t i = 0; i < sizeof(changes) / sizeof(changes[0]); i++) {
        assert_int_equal(roles_change(&roles, &changes[i], why, sizeof(why)), 0);
    }
    roles_encode(&roles, &bytes);
    auth_take_roles(service_auth, buf_view(&bytes));
    buf_deinit(&bytes);
    roles_deinit(&roles);
}

/* Reports progress as `reader_id`, and returns whether the leader has recorded that. */
static bool report_is_recorded(struct service_fixture *fixture, uint64_t reader_id)
{
    struct client client;
    client_open(fixture, &client);
    client_send(&client, &(struct msg_watch_keys_request){.positions = true,
                                                          .progress = bytes_of("\x02\x00", 2),
                                                          .reader_id = reader_id});
    client_send(&client, &(struct msg_watch_keys_request){.positions = true});
    client_expect(&client, "positions0 ");
    struct journal_readers *readers = &fixture->service->watch->journals;
    bool recorded = false;
    pthread_mutex_lock(&readers->mutex);
    for (uint32_t i = 0; i < readers->count; i++) {
        recorded = recorded || readers->items[i].last.id == reader_id;
    }
    pthread_mutex_unlock(&readers->mutex);
    client_close(&client);
    return recorded;
}

static void test_kv_watch_ignores_progress_without_permission_to_read_all(void **state)
{
    assert_true(report_is_recorded(*state, 1));
    enable_authorization();
    assert_false(report_is_recorded(*state, 2));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVICE_TEST(test_kv_watch_over_its_share_gets_every_change_once),
        SERVICE_TEST(test_kv_watch_is_admitted_while_another_account_has_the_limit),
        SERVICE_TEST(test_kv_watch_tells_each_watch_its_changes),
        SERVICE_TEST(test_kv_watch_goes_on_where_it_was_or_says_what_is_lost),
        cmocka_unit_test_setup_teardown(test_kv_watch_refuses_what_it_cannot_tell, set_up_for_two,
                                        service_tear_down),
        SERVICE_TEST(test_kv_watch_ends_when_the_shard_leaves),
        SERVICE_TEST(test_kv_watch_takes_progress_silently_unless_it_is_malformed),
        cmocka_unit_test_setup_teardown(
            test_kv_watch_ignores_progress_without_permission_to_read_all, set_up_with_auth,
            tear_down_with_auth),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
