/* What `shardctl top` shows, from fixed answers of the servers: shardctl/status/top_screen.h. */
#include "support/base_test.h"

#include "shardctl/status/top_screen.h"

#include <stdlib.h>
#include <string.h>

enum { SHARDS = 12 };
#define SECOND 1000000000ull

/* Two groups of which the first has three replicas, the second one. Shards 0 to 5 are at group 1. */
struct cluster {
    struct view view;
    struct msg_status_response statuses[5];
    struct msg_shard_status shards[5][SHARDS];
};

static void add_server(struct cluster *cluster, uint64_t group, uint64_t id, const char *role)
{
    size_t at = cluster->view.count++;
    struct view_replica *replica = &cluster->view.replicas[at];
    struct msg_status_response *status = &cluster->statuses[at];
    *replica = (struct view_replica){.group_id = group, .id = id, .status = status};
    snprintf(replica->address, sizeof(replica->address), "h%u:7%u00", (unsigned)id,
             (unsigned)group);
    *status = (struct msg_status_response){.group_id = group,
                                           .replica_id = id,
                                           .term = 3,
                                           .log_last = 1000,
                                           .log_bytes = 2048,
                                           .config_number = 4,
                                           .operations.clock_ns = 50 * SECOND,
                                           .shards = cluster->shards[at]};
    snprintf(status->role, sizeof(status->role), "%s", role);
}

static void add_member(struct cluster *cluster, size_t leader, uint64_t id, uint64_t match)
{
    struct msg_status_response *status = &cluster->statuses[leader];
    struct msg_member *member = &status->members[status->member_count++];
    *member = (struct msg_member){.id = id, .match = match, .active = true};
    snprintf(member->address, sizeof(member->address), "h%u:7%u00", (unsigned)id,
             (unsigned)status->group_id);
}

static struct cluster *cluster_make(void)
{
    struct cluster *cluster = mem_calloc(1, sizeof(*cluster));
    cluster->view.replicas = mem_calloc(5, sizeof(struct view_replica));
    cluster->view.config = config_create(4, SHARDS);
    struct config *config = cluster->view.config;
    config->group_count = 2;
    config->groups = mem_calloc(2, sizeof(*config->groups));
    config->groups[0].id = 1;
    config->groups[1].id = 2;
    add_server(cluster, 0, 1, "leader");
    add_server(cluster, 1, 1, "leader");
    add_server(cluster, 1, 2, "follower");
    add_server(cluster, 1, 3, "follower");
    add_server(cluster, 2, 1, "leader");
    add_member(cluster, 1, 1, 1000);
    add_member(cluster, 1, 2, 1000);
    add_member(cluster, 1, 3, 940);
    for (uint32_t i = 0; i < SHARDS; i++) {
        uint64_t owner = i < 6 ? 1 : 2;
        struct msg_status_response *status = &cluster->statuses[owner == 1 ? 1 : 4];
        config->owners[i] = owner;
        status->shards[status->shard_count++] = (struct msg_shard_status){
            .shard = i, .state = SHARD_SERVING, .config_number = 4, .keys = 100, .bytes = 1024};
    }
    return cluster;
}

static void cluster_free(struct cluster *cluster)
{
    config_free(cluster->view.config);
    free(cluster->view.replicas);
    free(cluster);
}

/* So many more in the time class `at`, each of which took `ns`. */
static void count(struct msg_operation_times *times, size_t at, uint64_t more, uint64_t ns)
{
    times->counts[at] += more;
    times->total_ns += more * ns;
}

static char *text_of(const struct top_screen *screen, uint32_t width, uint32_t height)
{
    struct buf out = {0};
    top_screen_text(screen, &(struct top_page){"test", width, height}, &out);
    buf_append(&out, "", 1);
    return (char *)out.data;
}

static void assert_says(const struct top_screen *screen, const char *wanted)
{
    char *text = text_of(screen, 0, 0);
    if (strstr(text, wanted) == NULL) {
        fail_msg("'%s' is not in\n%s", wanted, text);
    }
    free(text);
}

static void assert_near(double value, double wanted)
{
    assert_true(value > wanted * 0.999 && value < wanted * 1.001);
}

static void test_top_rates_are_differences_by_the_servers_clocks(void **state)
{
    (void)state;
    struct cluster *before = cluster_make();
    struct cluster *now = cluster_make();
    struct msg_operation_counts *counts = &now->statuses[1].operations;
    count(&before->statuses[1].operations.reads, 0, 7, 10000);
    count(&counts->reads, 0, 7, 10000);
    count(&counts->reads, 1, 990, 100000);
    count(&counts->reads, 6, 10, 5000000);
    count(&counts->writes, OPERATION_TIMES_COUNT - 1, 4, 20 * SECOND);
    counts->failed = 6;
    counts->clock_ns += 2 * SECOND;
    now->statuses[1].shards[3].operations = 900;
    now->statuses[1].shards[5].operations = 100;
    struct top_screen screen;
    top_screen_make(&before->view, &now->view, true, &screen);
    const struct top_rates *rates = &screen.groups[0].rates;
    assert_true(rates->known);
    assert_near(rates->reads.per_second, 500);
    assert_near(rates->reads.mean_ms, 0.149);
    assert_near(rates->reads.within_ms, 0.1);
    assert_near(rates->writes.per_second, 2);
    assert_true(rates->writes.within_ms < 0); /* beyond the last bound */
    assert_near(rates->failed, 3);
    assert_false(screen.groups[1].rates.known); /* its clock stands still: the same answer */
    assert_int_equal(screen.busy_count, 2);
    assert_int_equal(screen.busy[0].shard, 3);
    assert_near(screen.busy[0].per_second, 450);
    assert_int_equal(screen.busy[1].shard, 5);
    top_screen_deinit(&screen);
    cluster_free(before);
    cluster_free(now);
}

/* Counters of a new process begin at nothing, and those of a former leader still count. */
static void test_top_counts_go_on_over_a_restart_and_a_new_leader(void **state)
{
    (void)state;
    struct cluster *before = cluster_make();
    struct cluster *now = cluster_make();
    count(&before->statuses[1].operations.writes, 2, 5000, 1);
    count(&now->statuses[1].operations.writes, 2, 30, 1); /* restarted */
    count(&now->statuses[2].operations.writes, 2, 70, 1); /* leads now */
    now->statuses[1].operations.clock_ns += SECOND;
    now->statuses[2].operations.clock_ns += SECOND;
    memcpy(now->statuses[1].role, "follower", 9);
    memcpy(now->statuses[2].role, "leader", 7);
    struct top_screen screen;
    top_screen_make(&before->view, &now->view, true, &screen);
    assert_near(screen.groups[0].rates.writes.per_second, 100);
    assert_near(screen.all.writes.per_second, 100);
    assert_int_equal(screen.groups[0].leader_id, 2);
    top_screen_deinit(&screen);
    cluster_free(before);
    cluster_free(now);
}

static void test_top_says_who_is_away_and_who_lags(void **state)
{
    (void)state;
    struct cluster *now = cluster_make();
    struct view_replica *silent = &now->view.replicas[2];
    silent->error = ERR_UNAVAILABLE;
    silent->status = NULL;
    snprintf(silent->text, sizeof(silent->text), "connection refused");
    now->view.replicas[4].error = ERR_TIMEOUT; /* the whole of group 2 */
    now->view.replicas[4].status = NULL;
    struct top_screen screen;
    top_screen_make(NULL, &now->view, false, &screen);
    assert_says(&screen, "NO CONTROLLER ANSWERS");
    assert_says(&screen, "connection refused");
    assert_says(&screen, "    2   none         -         -        -");
    assert_int_equal(screen.replicas[3].lag, 60);
    assert_int_equal(screen.replicas[2].lag, 0);
    assert_false(screen.replicas[4].has_lag);
    assert_int_equal(screen.groups[0].keys, 600);
    json_t *json = top_screen_json(&screen);
    assert_true(json_is_null(json_object_get(json, "reads"))); /* not known, and not 0 */
    assert_false(json_is_true(json_object_get(json, "controllers_answer")));
    assert_int_equal(json_array_size(json_object_get(json, "groups")), 2);
    json_decref(json);
    top_screen_deinit(&screen);
    cluster_free(now);
}

static void add_slow(struct cluster *cluster, size_t at, const struct msg_slow_call *call)
{
    struct msg_status_response *status = &cluster->statuses[at];
    status->slow_calls[status->slow_call_count++] = *call;
}

/* On the first look already, and of all replicas: a former leader knows why it was slow. */
static void test_top_shows_the_latest_slow_calls_with_their_parts(void **state)
{
    (void)state;
    struct cluster *now = cluster_make();
    add_slow(now, 2,
             &(struct msg_slow_call){.ago_ms = 3000,
                                     .took_ms = 1250,
                                     .operation = "put",
                                     .operation_count = 5,
                                     .shard = 4,
                                     .key_size = 3,
                                     .key = "a\033b",
                                     .has_parts = true,
                                     .parts = {11, 1200, 22, 33}});
    add_slow(now, 4,
             &(struct msg_slow_call){
                 .ago_ms = 2000, .took_ms = 1100, .operation = "get", .operation_count = 1});
    struct top_screen screen;
    top_screen_make(NULL, &now->view, true, &screen);
    assert_int_equal(screen.slow_count, 2);
    assert_says(&screen,
                "    2     0       2 s     1100        -        -        -        -  get\n");
    assert_says(&screen, "    1     4       3 s     1250       11     1200       22       33  "
                         "put +4        a\\x1bb\n");
    json_t *json = top_screen_json(&screen);
    const json_t *calls = json_object_get(json, "slow_calls");
    const json_t *get = json_array_get(calls, 0), *put = json_array_get(calls, 1);
    assert_int_equal(json_array_size(calls), 2);
    assert_string_equal(json_string_value(json_object_get(get, "operation")), "get");
    assert_true(json_is_null(json_object_get(get, "parts")));
    assert_null(json_object_get(get, "key")); /* not told, and not empty */
    assert_string_equal(json_string_value(json_object_get(put, "key")), "a\033b");
    assert_int_equal(json_integer_value(json_object_get(put, "took_ms")), 1250);
    assert_int_equal(json_integer_value(json_object_get(put, "replica")), 2);
    const json_t *parts = json_object_get(put, "parts");
    assert_int_equal(json_integer_value(json_object_get(parts, "gathered_ms")), 11);
    assert_int_equal(json_integer_value(json_object_get(parts, "own_disk_ms")), 1200);
    assert_int_equal(json_integer_value(json_object_get(parts, "majority_ms")), 22);
    assert_int_equal(json_integer_value(json_object_get(parts, "apply_ms")), 33);
    json_decref(json);
    top_screen_deinit(&screen);

    for (uint64_t i = 0; i < SLOW_CALLS_MAX - 1; i++) { /* more than are shown */
        add_slow(now, 2, &(struct msg_slow_call){.ago_ms = 4000 + i, .operation = "append"});
        add_slow(now, 1, &(struct msg_slow_call){.ago_ms = 100 * i, .operation = "delete"});
    }
    top_screen_make(NULL, &now->view, true, &screen);
    assert_int_equal(screen.slow_count, TOP_SLOW_MAX);
    for (size_t i = 0; i + 1 < TOP_SLOW_MAX; i++) {
        assert_int_equal(screen.slow[i].call.ago_ms, 100 * i);
    }
    assert_string_equal(screen.slow[TOP_SLOW_MAX - 1].call.operation, "get");
    top_screen_deinit(&screen);
    cluster_free(now);
}

static void test_top_fits_into_its_page(void **state)
{
    (void)state;
    struct cluster *now = cluster_make();
    struct top_screen screen;
    top_screen_make(NULL, &now->view, true, &screen);
    char *whole = text_of(&screen, 0, 0);
    uint32_t lines = 0;
    for (const char *at = whole; *at != '\0'; at++) {
        lines += *at == '\n';
    }
    free(whole);
    char *page = text_of(&screen, 40, lines - 3);
    uint32_t shown = 0;
    for (char *rest = page, *line = strsep(&rest, "\n"); rest != NULL; line = strsep(&rest, "\n")) {
        assert_true(strlen(line) <= 40);
        shown++;
    }
    assert_int_equal(shown, lines - 3);
    free(page);
    page = text_of(&screen, 0, lines - 3);
    assert_non_null(strstr(page, "(4 more lines"));
    free(page);
    page = text_of(&screen, 0, lines); /* all of it fits, and nothing is said of more */
    assert_null(strstr(page, "more lines"));
    free(page);
    top_screen_deinit(&screen);
    cluster_free(now);
}

static void test_top_keeps_sizes_between_looks_that_have_them(void **state)
{
    (void)state;
    struct cluster *before = cluster_make();
    struct cluster *now = cluster_make();
    for (size_t i = 0; i < 5; i++) {
        for (uint32_t shard = 0; shard < now->statuses[i].shard_count; shard++) {
            now->statuses[i].shards[shard].keys = 0;
        }
    }
    assert_true(top_keep_sizes(&before->view, &now->view));
    assert_int_equal(now->statuses[1].shards[5].keys, 100);
    assert_int_equal(now->statuses[4].shards[0].keys, 100);
    before->view.replicas[4].error = ERR_TIMEOUT;
    assert_false(top_keep_sizes(&before->view, &now->view));
    cluster_free(before);
    cluster_free(now);
}

static void test_top_adds_the_load_of_followers(void **state)
{
    (void)state;
    struct cluster *before = cluster_make();
    struct cluster *now = cluster_make();
    for (size_t i = 1; i <= 2; i++) {
        struct msg_status_response *status = &now->statuses[i];
        count(&status->operations.reads, 0, 100, 10000);
        status->operations.clock_ns += SECOND;
        status->shard_count = 1;
        status->shards[0] = (struct msg_shard_status){.shard = 3, .operations = 100};
        status->hot_key_count = 1;
        status->hot_keys[0] = (struct msg_hot_key){.per_mille = 500, .key_size = 1, .key = "k"};
    }
    struct top_screen screen;
    top_screen_make(&before->view, &now->view, true, &screen);
    assert_int_equal(screen.busy_count, 1);
    assert_near(screen.busy[0].per_second, 200);
    assert_int_equal(screen.key_count, 1);
    assert_near(screen.keys[0].per_second, 100);
    top_screen_deinit(&screen);
    cluster_free(before);
    cluster_free(now);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_top_adds_the_load_of_followers),
        cmocka_unit_test(test_top_rates_are_differences_by_the_servers_clocks),
        cmocka_unit_test(test_top_counts_go_on_over_a_restart_and_a_new_leader),
        cmocka_unit_test(test_top_says_who_is_away_and_who_lags),
        cmocka_unit_test(test_top_shows_the_latest_slow_calls_with_their_parts),
        cmocka_unit_test(test_top_fits_into_its_page),
        cmocka_unit_test(test_top_keeps_sizes_between_looks_that_have_them),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
