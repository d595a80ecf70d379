/* See login.h. Every AUTH asks the cluster, and concurrent ones with the same token share the
 * answer. The cluster also checks the token for each command, so the cache grants no access.
 * Commands such as EVAL need not reach the cluster, so tokens in use are also checked periodically. */
#include "gateway/redis/server/login.h"

#include "base/codec.h"
#include "base/containers/hash_table.h"
#include "base/limits/budget.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/process/log.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/server/credentials.h"
#include "gateway/redis/server/options.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/key_counts.h"
#include "gateway/redis/storage/sweeper.h"
#include "proto/user_name.h"

#include <ctype.h>
#include <openssl/sha.h>

enum {
    SECRET_DIGITS = 64, /* a token is USER.SECRET */
    USER_BYTES_MAX = 256,
    CLIENT_BYTES = 512 * 1024, /* the threads and connections of an idle cluster client */
    SHARERS_MAX = 2048,        /* attempts that wait for another one with the same unknown token */
    UNUSED_TIMEOUT_MS = 15 * 60 * 1000,
    RECHECK_INTERVAL_MS_MAX = 60 * 1000,
    RECHECKS_PER_TICK = 8,
    CLOCK_INTERVAL_MS = 5000,
    CLOCK_RETRY_MS = 250,
    AUTHORIZATION_CHECK_INTERVAL_MS = 60 * 1000,
};

#define ERROR_TOO_MANY_TOKENS "TRYAGAIN too many tokens are waiting for verification"

METRIC(redis_logins, GAUGE, "tokens for which the gateway has a cluster client open")

struct login {
    uint8_t digest[SHA256_DIGEST_LENGTH]; /* of the token */
    char user[USER_BYTES_MAX + 1];
    struct store *store; /* NULL until the token has been accepted */
    struct charge charge;
    uint64_t serial; /* higher for tokens that were accepted later */
    size_t references;
    uint64_t released_ms;
    uint64_t checked_ms; /* of the last acceptance or periodic check */
    bool rechecking;
    bool revoked; /* a periodic check was refused, and the token was not accepted since */
    bool verifying;
    bool rejected;     /* by the cluster, and not accepted since */
    const char *error; /* of the last verification, or NULL */
    ARRAY(struct fiber *) waiters;
};

static struct hash_table logins;
static size_t store_count;
static struct store *own_store;
static uint64_t authorization_check_due_ms;

/* Suspends. */
static struct store *create_store(struct skv_client *client)
{
    if (!cluster_time_is_synchronized()) {
        cluster_time_synchronize(client);
    }
    struct store *store =
        store_create(client, (uint32_t)(gateway_options()->timeout_ns / NS_PER_MS));
    sweeper_add_store(store);
    return store;
}

int logins_connect(char why[SKV_ERROR_TEXT_BYTES])
{
    struct credentials_check check = {0};
    fiber_offload(credentials_verify, &check);
    if (check.code == SKV_OK) {
        own_store = create_store(check.client);
    }
    memcpy(why, check.why, sizeof(check.why));
    return check.code;
}

/* ---- the cache ---- */

static bool has_digest(const void *item, const void *digest)
{
    const struct login *login = item;
    return memcmp(login->digest, digest, sizeof(login->digest)) == 0;
}

static struct login *find_or_add(struct bytes token, struct bytes user)
{
    uint8_t digest[SHA256_DIGEST_LENGTH];
    SHA256(token.data, token.size, digest);
    struct login *login = hash_table_find(&logins, load_u64(digest), has_digest, digest);
    if (login == NULL) {
        login = mem_calloc(1, sizeof(*login));
        memcpy(login->digest, digest, sizeof(digest));
        memcpy(login->user, user.data, user.size);
        hash_table_add(&logins, load_u64(digest), login);
    }
    return login;
}

static void close_store(struct login *login)
{
    charge_release(&login->charge);
    sweeper_remove_store(login->store);
    store_unref(login->store);
    login->store = NULL;
    metric_set(&redis_logins, --store_count);
}

static void destroy(struct login *login)
{
    if (login->store != NULL) {
        close_store(login);
    }
    hash_table_remove(&logins, load_u64(login->digest), login);
    free(login);
}

static struct login *find_longest_unused(void)
{
    struct login *oldest = NULL;
    for (size_t i = 0; i < hash_table_count(&logins); i++) {
        struct login *login = hash_table_at(&logins, i);
        if (login->references == 0 &&
            (oldest == NULL || login->released_ms < oldest->released_ms)) {
            oldest = login;
        }
    }
    return oldest;
}

/* Takes a reference to the login. An outage of the controllers revokes nothing. */
static void recheck(void *context)
{
    struct login *login = context;
    struct credentials_check check = {.client = store_client(login->store)};
    fiber_offload(credentials_recheck, &check);
    if (check.code == SKV_DENIED) {
        log_event(LOG_INFO, "redis.token_revoked", "user=%s", login->user);
        login->rejected = true;
        login->revoked = true;
    }
    login->checked_ms = loop_monotonic_ms();
    login->rechecking = false;
    login_release(login);
}

static bool needs_recheck(const struct login *login)
{
    uint64_t age_ms = loop_monotonic_ms() - login->checked_ms;
    return login->references > 0 && login->store != NULL && !login->rechecking && !login->revoked &&
           (age_ms >= RECHECK_INTERVAL_MS_MAX || age_ms >= store_timeout_ms(login->store));
}

/* The logins take turns, so that the checks cannot occupy the thread pool. */
static void start_rechecks(void)
{
    static size_t cursor;
    size_t count = hash_table_count(&logins);
    for (size_t i = 0, started = 0; i < count && started < RECHECKS_PER_TICK; i++) {
        struct login *login = hash_table_at(&logins, cursor++ % count);
        if (needs_recheck(login)) {
            login->rechecking = true;
            login->references++;
            fiber_start(recheck, login);
            started++;
        }
    }
}

/* Takes a reference to the store. */
static void synchronize_time(void *store)
{
    cluster_time_synchronize(store_client(store));
    store_unref(store);
}

/* The gateway need not have credentials of its own, so any accepted login serves. */
static void start_synchronizing_time(void)
{
    static uint64_t due_ms;
    static size_t cursor;
    if (loop_monotonic_ms() < due_ms) {
        return;
    }
    struct store *store = own_store;
    size_t count = hash_table_count(&logins);
    for (size_t i = 0; i < count && store == NULL; i++) {
        const struct login *login = hash_table_at(&logins, cursor++ % count);
        store = login->rejected ? NULL : login->store;
    }
    if (store != NULL) {
        due_ms = loop_monotonic_ms() +
                 (cluster_time_is_synchronized() ? CLOCK_INTERVAL_MS : CLOCK_RETRY_MS);
        fiber_start(synchronize_time, store_ref(store));
    }
}

static void keep_counts_warm(void)
{
    bool has_started = own_store != NULL && key_counts_keep_warm(own_store);
    for (size_t i = 0; i < hash_table_count(&logins) && !has_started; i++) {
        const struct login *login = hash_table_at(&logins, i);
        has_started = login->references > 0 && login->store != NULL && !login->rejected &&
                      key_counts_keep_warm(login->store);
    }
}

void logins_tick(void)
{
    keep_counts_warm();
    start_synchronizing_time();
    start_rechecks();
    struct login *login = find_longest_unused();
    if (login != NULL && loop_monotonic_ms() - login->released_ms >= UNUSED_TIMEOUT_MS) {
        destroy(login);
    }
}

void login_release(struct login *login)
{
    if (login == NULL) {
        return;
    }
    login->references--;
    login->released_ms = loop_monotonic_ms();
    if (login->references == 0 && (login->store == NULL || login->rejected)) {
        destroy(login);
    }
}

/* ---- verification: these return a Redis error, or NULL ---- */

static const char *run_check(struct login *login, struct credentials_check *check)
{
    check->require_authorization = login->store == NULL || login->rejected ||
                                   loop_monotonic_ms() >= authorization_check_due_ms;
    fiber_offload(credentials_verify, check);
    if (check->code == SKV_OK) {
        if (check->require_authorization) {
            authorization_check_due_ms = loop_monotonic_ms() + AUTHORIZATION_CHECK_INTERVAL_MS;
        }
        login->rejected = false;
        login->revoked = false;
        login->checked_ms = loop_monotonic_ms();
        return NULL;
    }
    LOG_WARN_LIMITED("redis.token_not_accepted", "why=\"%s\"", check->why);
    if (check->code == SKV_UNSUPPORTED) {
        authorization_check_due_ms = 0;
        return "ERR the cluster does not verify tokens; run 'shardctl auth enable', or start the "
               "gateway with --allow-anonymous and omit AUTH";
    }
    if (check->code != SKV_DENIED) {
        return "CLUSTERDOWN cannot verify the token, because the cluster is unreachable";
    }
    login->rejected = true;
    return strstr(check->why, "the certificate of ") != NULL
               ? "ERR the cluster does not accept the gateway's certificate"
               : ERROR_WRONG_PASSWORD;
}

static const char *adopt_client(struct login *login, struct skv_client *client)
{
    static uint64_t last_serial;
    login->serial = ++last_serial;
    login->store = create_store(client);
    metric_set(&redis_logins, ++store_count);
    login->charge = accounting_charge_of(login->store);
    /* Unused logins must leave most of the memory to commands. */
    uint64_t kept_max = min_of(LOGINS_MAX, budget_limit(login->charge.budget) / 4 / CLIENT_BYTES);
    struct login *unused = NULL;
    while (store_count > kept_max && (unused = find_longest_unused()) != NULL) {
        destroy(unused);
    }
    bool has_slot = store_count <= LOGINS_MAX;
    if (has_slot && accounting_set(&login->charge, CLIENT_BYTES)) {
        return NULL;
    }
    close_store(login);
    return has_slot ? ERROR_NO_MEMORY : "ERR max number of users on this gateway reached";
}

static bool is_known(const struct login *login)
{
    return login->store != NULL && !login->rejected;
}

static const char *check_unknown(struct login *login, struct login_origin origin,
                                 struct bytes token)
{
    if (!login_queue_enter(origin, login->user)) {
        return ERROR_TOO_MANY_TOKENS;
    }
    char text[USER_BYTES_MAX + 1 + SECRET_DIGITS + 1] = {0};
    memcpy(text, token.data, token.size);
    struct credentials_check check = {
        .token = text, .client = login->store != NULL ? store_client(login->store) : NULL};
    const char *error = run_check(login, &check);
    explicit_bzero(text, sizeof(text));
    login_queue_leave(origin, login->user,
                      check.code == SKV_DENIED || check.code == SKV_UNSUPPORTED);
    return error != NULL || login->store != NULL ? error : adopt_client(login, check.client);
}

static const char *share_verification(struct login *login, struct login_origin origin)
{
    static struct budget sharers = BUDGET_INITIALIZER(SHARERS_MAX);
    struct charge charge = {.budget = &sharers, .account = origin.address};
    if (!is_known(login) && !charge_set(&charge, 1)) {
        return ERROR_TOO_MANY_TOKENS;
    }
    ARRAY_PUSH(&login->waiters, fiber_current());
    fiber_suspend();
    charge_release(&charge);
    return login->error;
}

static const char *verify(struct login *login, struct login_origin origin, struct bytes token)
{
    if (login->verifying) {
        return share_verification(login, origin);
    }
    login->verifying = true;
    if (!is_known(login)) {
        login->error = check_unknown(login, origin, token);
    } else {
        struct credentials_check check = {.client = store_client(login->store)};
        login->error = run_check(login, &check);
    }
    login->verifying = false;
    for (size_t i = 0; i < login->waiters.count; i++) {
        fiber_wake(login->waiters.items[i]);
    }
    ARRAY_DEINIT(&login->waiters);
    return login->error;
}

/* Strict, because the library treats a blank token as none. The cluster would then see only the
 * gateway's certificate. */
static bool parse_token(struct bytes token, struct bytes *user)
{
    if (token.size <= 1 + SECRET_DIGITS || token.size > USER_BYTES_MAX + 1 + SECRET_DIGITS) {
        return false;
    }
    *user = bytes_of(token.data, token.size - 1 - SECRET_DIGITS);
    for (size_t i = 0; i < token.size; i++) {
        uint8_t byte = token.data[i];
        if (i > user->size ? !isxdigit(byte) : (!isgraph(byte) || byte == '"' || byte == '\'')) {
            return false;
        }
    }
    return token.data[user->size] == '.';
}

const char *login_acquire(struct login_origin origin, struct bytes user, struct bytes token,
                          struct login **out)
{
    struct bytes owner;
    if (!parse_token(token, &owner) ||
        !(bytes_equal(user, owner) || bytes_equal(user, user_name_stem(owner)) ||
          bytes_equal(user, bytes_of_string(LOGIN_DEFAULT_USER)))) {
        return ERROR_WRONG_PASSWORD;
    }
    struct login *login = find_or_add(token, owner);
    login->references++;
    const char *error = verify(login, origin, token);
    if (error != NULL) {
        login_release(login);
        return error;
    }
    *out = login;
    return NULL;
}

/* ---- properties ---- */

struct store *login_store(const struct login *login)
{
    if (login != NULL) {
        return login->store;
    }
    return !gateway_has_users() || redis_options()->allow_anonymous ? own_store : NULL;
}

const char *login_user(const struct login *login)
{
    return login != NULL ? login->user : LOGIN_DEFAULT_USER;
}

bool login_is_revoked(const struct login *login)
{
    return login != NULL && login->revoked;
}

bool login_may_manage(const struct login *login, const struct login *other)
{
    return login == other ||
           (login != NULL && other != NULL && strcmp(login->user, other->user) == 0 &&
            login->serial > other->serial);
}
