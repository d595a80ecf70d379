/* Transactions over several shards and groups, on real processes: programs carry money between accounts and are killed
 * amid that, as are the groups' leaders, while shards move. At every moment that a transaction can tell of, and in the
 * end, all accounts together hold what they held at first. */
#include "base/rng.h"
#include "client/shardkv.h"
#include "support/cluster/harness.h"
#include "support/suite.h"

#include <pthread.h>
#include <signal.h>
#include <spawn.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>

enum {
    SHARDS = 16,
    ACCOUNTS = 12,
    MONEY = 100, /* in each, at first */
    TELLERS = 3,
    TIMEOUT_MS = 30000,
    KILLS = 30, /* of tellers; every fifth time a leader goes, too */
    KILL_MS_MAX = 400,
    FREE_SECONDS = 15, /* until every key is free again, whoever was killed */
    AUDITS_MIN = 10,
    SNAPSHOTS_MIN = 10, /* while money is carried */
    MOVES_MIN = 3,
};

extern char **environ;
static struct cluster cluster;
static atomic_bool stop;
static atomic_uint moves, audits, snapshots;

/* ---- accounts ---- */

struct account {
    char key[16];
    uint32_t money;
    uint64_t version;
};

static struct skv_client *open_client(const char *controllers, const char *name)
{
    struct skv_client *client;
    char why[SKV_ERROR_TEXT_BYTES];
    const struct skv_options options = {
        .controllers = controllers, .cluster = name, .open_timeout_ms = TIMEOUT_MS};
    if (skv_open(&options, &client, why, sizeof(why)) != SKV_OK) {
        FAIL("%s", why);
    }
    return client;
}

static void look(struct skv_client *client, uint32_t number, struct account *out)
{
    struct skv_result result;
    char text[16] = "";
    (void)snprintf(out->key, sizeof(out->key), "account%u", number);
    CHECK_EQ(skv_get(client, out->key, strlen(out->key), TIMEOUT_MS, &result), SKV_OK);
    CHECK_CMP(result.value_size, <, sizeof(text));
    memcpy(text, result.value, result.value_size);
    out->money = (uint32_t)strtoul(text, NULL, 10);
    out->version = result.version;
    skv_result_free(&result);
}

static struct skv_step condition(const struct account *account)
{
    return (struct skv_step){.kind = SKV_IF_VERSION,
                             .key = account->key,
                             .key_size = strlen(account->key),
                             .version = account->version};
}

static struct skv_step change(const struct account *account, const char *money)
{
    return (struct skv_step){.kind = SKV_THEN_PUT,
                             .key = account->key,
                             .key_size = strlen(account->key),
                             .value = money,
                             .value_size = strlen(money)};
}

/* ---- a program of its own, until it is killed ---- */

static void transfer(struct skv_client *client, struct rng *rng)
{
    struct account from;
    struct account to;
    char money[2][16];
    struct skv_result result;
    uint32_t number = (uint32_t)rng_below(rng, ACCOUNTS);
    look(client, number, &from);
    look(client, (number + 1 + (uint32_t)rng_below(rng, ACCOUNTS - 1)) % ACCOUNTS, &to);
    uint32_t amount = (uint32_t)rng_below(rng, from.money + 1);
    (void)snprintf(money[0], sizeof(money[0]), "%u", from.money - amount);
    (void)snprintf(money[1], sizeof(money[1]), "%u", to.money + amount);
    const struct skv_step steps[] = {condition(&from), condition(&to), change(&from, money[0]),
                                     change(&to, money[1])};
    (void)skv_txn(client, steps, 4, sizeof(steps[0]), TIMEOUT_MS, &result);
    CHECK(result.code == SKV_OK || result.code == SKV_VERSION_MISMATCH);
}

static _Noreturn void teller_main(char **argv)
{
    struct rng rng;
    struct skv_client *client = open_client(argv[2], argv[3]);
    rng_init(&rng, strtoull(argv[4], NULL, 10));
    for (;;) {
        transfer(client, &rng);
    }
}

static pid_t start_teller(uint32_t number)
{
    char text[16];
    pid_t pid = 0;
    (void)snprintf(text, sizeof(text), "%u", number);
    char *const argv[] = {"teller", "--teller", cluster.controllers, cluster.name, text, NULL};
    CHECK_EQ(posix_spawn(&pid, "/proc/self/exe", NULL, NULL, argv, environ), 0);
    return pid;
}

/* It must not have ended by itself. */
static void kill_teller(pid_t pid)
{
    int status = 0;
    CHECK_EQ(kill(pid, SIGKILL), 0);
    CHECK_EQ(waitpid(pid, &status, 0), pid);
    CHECK(WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL);
}

/* ---- meanwhile ---- */

/* What was read one after the other was so at one moment, says the transaction. */
static bool audit(struct skv_client *client)
{
    struct account accounts[ACCOUNTS];
    struct skv_step steps[ACCOUNTS];
    struct skv_result result;
    uint32_t sum = 0;
    for (uint32_t i = 0; i < ACCOUNTS; i++) {
        look(client, i, &accounts[i]);
        steps[i] = condition(&accounts[i]);
        sum += accounts[i].money;
    }
    (void)skv_txn(client, steps, ACCOUNTS, sizeof(steps[0]), TIMEOUT_MS, &result);
    CHECK(result.code == SKV_OK || result.code == SKV_VERSION_MISMATCH);
    if (result.outcome == SKV_DONE) {
        CHECK_EQ(sum, ACCOUNTS * MONEY);
    }
    return result.outcome == SKV_DONE;
}

static void *run_audits(void *context)
{
    struct skv_client *client = open_client(cluster.controllers, cluster.name);
    (void)context;
    while (!atomic_load(&stop)) {
        atomic_fetch_add(&audits, audit(client));
    }
    skv_close(client);
    return NULL;
}

/* Unlike an audit, it has to come to an end though money is carried all the time. */
static void *take_snapshots(void *context)
{
    struct skv_client *client = open_client(cluster.controllers, cluster.name);
    char names[ACCOUNTS][16];
    struct skv_key keys[ACCOUNTS];
    struct skv_result results[ACCOUNTS];
    (void)context;
    for (uint32_t i = 0; i < ACCOUNTS; i++) {
        keys[i] = (struct skv_key){names[i],
                                   (size_t)snprintf(names[i], sizeof(names[i]), "account%u", i)};
    }
    while (!atomic_load(&stop)) {
        uint32_t sum = 0;
        CHECK_EQ(skv_snapshot(client, keys, ACCOUNTS, TIMEOUT_MS, results), SKV_OK);
        for (uint32_t i = 0; i < ACCOUNTS; i++) {
            char text[16] = "";
            CHECK_CMP(results[i].value_size, <, sizeof(text));
            memcpy(text, results[i].value, results[i].value_size);
            sum += (uint32_t)strtoul(text, NULL, 10);
            skv_result_free(&results[i]);
        }
        CHECK_EQ(sum, ACCOUNTS * MONEY);
        atomic_fetch_add(&snapshots, 1);
    }
    skv_close(client);
    return NULL;
}

static void *move_shards(void *context)
{
    (void)context;
    for (uint32_t i = 0; !atomic_load(&stop); i++) {
        char shard[16];
        (void)snprintf(shard, sizeof(shard), "%u", i * 7 % SHARDS);
        int code = cluster_ctl(&cluster, 90, NULL, "move", "--wait", "--timeout=30s", shard,
                               i / SHARDS % 2 == 0 ? "2" : "1", NULL);
        atomic_fetch_add(&moves, code == 0);
    }
    return NULL;
}

/* ---- the test ---- */

static void open_bank(void)
{
    char one[512];
    char two[512];
    cluster_create(&cluster, "across", SHARDS);
    cluster.keep = true; /* until it has passed */
    cluster_start_group(&cluster, 1);
    cluster_start_group(&cluster, 2);
    cluster_group_spec(&cluster, 1, one, sizeof(one));
    cluster_group_spec(&cluster, 2, two, sizeof(two));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", one, two, NULL), 0);
    struct skv_client *client = open_client(cluster.controllers, cluster.name);
    for (uint32_t i = 0; i < ACCOUNTS; i++) {
        char key[16];
        struct skv_result result;
        (void)snprintf(key, sizeof(key), "account%u", i);
        CHECK_EQ(skv_put(client, key, strlen(key), "100", 3, TIMEOUT_MS, &result), SKV_OK);
    }
    skv_close(client);
}

static uint32_t kill_everybody(pid_t tellers[TELLERS])
{
    struct rng rng;
    uint32_t leaders = 0;
    double limit = now_seconds() + 240;
    rng_init(&rng, 5);
    for (uint32_t i = 0; i < KILLS || atomic_load(&moves) < MOVES_MIN; i++) {
        CHECK_CMP(now_seconds(), <, limit);
        struct timespec pause = {.tv_nsec = (long)rng_below(&rng, KILL_MS_MAX) * 1000000};
        (void)nanosleep(&pause, NULL); /* whatever it is at then */
        kill_teller(tellers[i % TELLERS]);
        tellers[i % TELLERS] = start_teller(TELLERS + i);
        if (i % 5 == 4) {
            struct process *leader = cluster_leader(&cluster, 1 + leaders % 2, 60);
            CHECK(leader != NULL);
            process_kill(leader);
            process_start(&cluster, leader);
            leaders++;
        }
    }
    return leaders;
}

static bool has_audits(void *context)
{
    (void)context;
    return atomic_load(&audits) >= AUDITS_MIN;
}

static bool has_snapshots(void *context)
{
    (void)context;
    return atomic_load(&snapshots) >= SNAPSHOTS_MIN;
}

static void money_stays_the_same(void)
{
    pid_t tellers[TELLERS];
    pthread_t auditor;
    pthread_t mover;
    pthread_t photographer;
    open_bank();
    for (uint32_t i = 0; i < TELLERS; i++) {
        tellers[i] = start_teller(i);
    }
    CHECK_EQ(pthread_create(&auditor, NULL, run_audits, NULL), 0);
    CHECK_EQ(pthread_create(&mover, NULL, move_shards, NULL), 0);
    CHECK_EQ(pthread_create(&photographer, NULL, take_snapshots, NULL), 0);
    uint32_t leaders = kill_everybody(tellers);
    CHECK(wait_until(has_snapshots, NULL, 60));
    for (uint32_t i = 0; i < TELLERS; i++) {
        kill_teller(tellers[i]); /* and nobody else comes by */
    }
    double begun = now_seconds();
    struct skv_client *client = open_client(cluster.controllers, cluster.name);
    while (!audit(client)) { /* what was on its way may still be done */
        CHECK_CMP(now_seconds() - begun, <, FREE_SECONDS);
    }
    double took = now_seconds() - begun;
    CHECK_CMP(took, <, FREE_SECONDS);
    CHECK(wait_until(has_audits, NULL, 60));
    atomic_store(&stop, true);
    CHECK_EQ(pthread_join(auditor, NULL), 0);
    CHECK_EQ(pthread_join(mover, NULL), 0);
    CHECK_EQ(pthread_join(photographer, NULL), 0);
    skv_close(client);
    CHECK(cluster_wait_equal(&cluster, 1, 60) && cluster_wait_equal(&cluster, 2, 60));
    printf("%u audits and %u snapshots, while %u shards moved, %d tellers and %u leaders were "
           "killed; the last audit took %.1f s\n",
           atomic_load(&audits), atomic_load(&snapshots), atomic_load(&moves), KILLS, leaders,
           took);
    cluster.keep = false;
    cluster_destroy(&cluster);
}

int main(int argc, char **argv)
{
    if (argc == 5 && strcmp(argv[1], "--teller") == 0) {
        teller_main(argv);
    }
    const struct suite_test tests[] = {
        {"MoneyStaysTheSame", money_stays_the_same},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
