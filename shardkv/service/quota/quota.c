/* See quota.h.
 *
 * The quotas are copied from `auth` when its number for them has changed; what is known of one that
 * stays is kept.
 *
 * Groups share a rate 90% by demand and 10% by shard count; a prefix with a complete {tag} is
 * enforced by its one group. A small snapshot counts once or twice per key. Snapshots also count
 * once per group and Observe round, per 1,024 keys of a large one, and per 10 ms of requested
 * pause. A group transaction counts once per shard, in full. The gateway's further writes count up
 * to the next second's allowance. A throttled client sends no group transactions. Up to 16 reads
 * per second of a setting that gateways poll are free. */
#include "shardkv/service/quota/quota.h"

#include "base/assert.h"
#include "proto/keys/key_conventions.h"
#include "proto/transaction.h"
#include "shardkv/service/quota/allowance.h"
#include "shardkv/service/quota/bucket.h"
#include "shardkv/service/quota/excess.h"
#include "shardkv/service/quota/served_part.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* So much of a rate is shared by what is asked of each group, if that is more than the rate has; the
 * rest by the shards, so that a group finds something when clients turn to it. */
static const double SHARED_BY_USE = 0.9;

/* Gateways poll a setting with their users' credentials. So many of those reads are free. */
enum { FREE_POLLS_PER_S = 16 };

enum { ALLOWANCE_WAIT_MS = 20 }; /* the retry delay of a write that waits for an allowance */
enum { COUNTS_MAX = 4 };         /* at a time, so that a large quota does not hold up the others */
#define REPORT_EVERY_NS (1 * NS_PER_S)
#define COUNT_RETRY_NS  (100 * NS_PER_MS)

struct entry {
    struct quota quota;
    uint32_t key_count; /* which keys' bytes count */
    struct quota_keys *keys;

    double part; /* of the rate, which is this group's */
    struct bucket bucket;
    struct bucket polls;
    uint64_t asked; /* since the last report */
    uint64_t done;
    uint64_t asked_per_s; /* as last reported */
    uint64_t done_per_s;

    struct allowance allowance;
    struct excess excess;
    uint32_t shard_count;  /* in the last count */
    uint64_t count_number; /* of the count that the allowance has begun; 0: it is not given yet */
    uint64_t next_count_ns;
};

struct quota_gate {
    struct auth *auth;
    struct kv_machine *machine; /* or NULL */
    const _Atomic uint32_t *number;
    pthread_mutex_t mutex; /* guards the rest */
    uint32_t known;        /* the number that `entries` are of */
    uint32_t count;
    struct entry *entries;
    const struct shard_map *map; /* until the first table, one with the most shards */
    bool has_users;
    bool has_learned; /* what all groups see; until then a rate is shared by shards */
    struct kv_table *table; /* as last observed, or NULL */
    bool has_leaving_shard;
    uint32_t counts_running;
    uint64_t count_number;
    /* Writes in flight, by their ticket less 1. New ones get `ticket`, which changes when counts begin. */
    uint64_t write_counts[2];
    uint8_t ticket;
    uint64_t rated_ns; /* when the rates were last computed */
    uint64_t whole_ns; /* when no group was silent */
};

/* ---- the quotas ---- */

static void entries_free(struct entry *entries, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        free(entries[i].keys);
    }
    free(entries);
}

/* Keeps the list without one that begins with another. */
static void add_keys(struct entry *entry, struct bytes prefix)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < entry->key_count; i++) {
        struct bytes known = bytes_of(entry->keys[i].prefix, entry->keys[i].size);
        if (bytes_has_prefix(prefix, known)) {
            return;
        }
    }
    for (uint32_t i = 0; i < entry->key_count; i++) {
        if (!bytes_has_prefix(bytes_of(entry->keys[i].prefix, entry->keys[i].size), prefix)) {
            entry->keys[kept++] = entry->keys[i];
        }
    }
    entry->keys = mem_realloc(entry->keys, (kept + 1) * sizeof(*entry->keys));
    entry->keys[kept] = (struct quota_keys){.size = (uint16_t)prefix.size};
    if (prefix.size > 0) {
        memcpy(entry->keys[kept].prefix, prefix.data, prefix.size);
    }
    entry->key_count = kept + 1;
}

/* All that a user may write. */
static void add_keys_of_user(struct entry *entry, const struct roles *roles)
{
    const struct roles_user *user = roles_find_user(roles, entry->quota.user);
    if (!roles->enabled || roles_may_key(roles, user, RIGHT_WRITE, BYTES_EMPTY)) {
        add_keys(entry, BYTES_EMPTY);
        return;
    }
    for (uint32_t i = 0; user != NULL && i < user->role_count; i++) {
        const struct roles_role *role = roles_find_role(roles, user->roles[i]);
        for (uint32_t k = 0; role != NULL && k < role->permission_count; k++) {
            const struct roles_permission *permission = &role->permissions[k];
            if ((permission->rights & RIGHT_WRITE) != 0) {
                add_keys(entry, bytes_of(permission->prefix, permission->prefix_size));
            }
        }
    }
}

static struct entry *find(const struct quota_gate *gate, const struct quota *quota)
{
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        if (strcmp(entry->quota.user, quota->user) == 0 &&
            bytes_equal(quota_prefix(&entry->quota), quota_prefix(quota))) {
            return entry;
        }
    }
    return NULL;
}

static void set_rate(struct entry *entry, double part)
{
    entry->part = part;
    bucket_set_rate(&entry->polls, FREE_POLLS_PER_S);
    if (entry->quota.operations == 0) {
        entry->bucket = (struct bucket){0};
    } else {
        bucket_set_rate(&entry->bucket, (double)entry->quota.operations * part);
    }
}

static bool has_keys(const struct entry *entry, const struct quota_keys *keys, uint32_t count)
{
    bool equal = entry->key_count == count;
    for (uint32_t i = 0; equal && i < count; i++) {
        equal = bytes_equal(bytes_of(entry->keys[i].prefix, entry->keys[i].size),
                            bytes_of(keys[i].prefix, keys[i].size));
    }
    return equal;
}

static void share_by_shards(const struct quota_gate *gate, struct entry *entry)
{
    entry->allowance.part =
        gate->table != NULL ? served_part(gate->table, quota_prefix(&entry->quota)) : 1;
    if (!gate->has_learned || entry->bucket.cost_ns == 0) {
        set_rate(entry, entry->allowance.part);
    }
}

/* With the mutex held, by auth_read_roles. */
static void take_quotas(void *context, const struct roles *roles)
{
    struct quota_gate *gate = context;
    struct entry *next = mem_calloc(roles->quotas.count + 1, sizeof(*next));
    gate->has_users = false;
    for (uint32_t i = 0; i < roles->quotas.count; i++) {
        struct entry *entry = &next[i];
        struct entry fresh = {.quota = roles->quotas.all[i], .part = 1};
        if (fresh.quota.user[0] != '\0') {
            add_keys_of_user(&fresh, roles);
            gate->has_users = true;
        } else {
            add_keys(&fresh, quota_prefix(&fresh.quota));
        }
        const struct entry *former = find(gate, &fresh.quota);
        *entry = fresh;
        if (former != NULL) {
            *entry = *former;
            entry->quota = fresh.quota;
            entry->keys = fresh.keys;
            entry->key_count = fresh.key_count;
            if (!has_keys(former, entry->keys, entry->key_count)) {
                allowance_reset(&entry->allowance);
                entry->next_count_ns = 0;
            }
        }
        allowance_set_limit(&entry->allowance, entry->quota.bytes);
        share_by_shards(gate, entry);
        set_rate(entry, entry->part);
    }
    entries_free(gate->entries, gate->count);
    gate->entries = next;
    gate->count = roles->quotas.count;
}

/* With the mutex held. */
static void refresh(struct quota_gate *gate)
{
    uint32_t number = atomic_load_explicit(gate->number, memory_order_acquire);
    if (number != gate->known) {
        gate->known = number;
        auth_read_roles(gate->auth, take_quotas, gate);
    }
}

struct quota_gate *quota_gate_create(struct auth *auth)
{
    struct quota_gate *gate = mem_calloc(1, sizeof(*gate));
    gate->auth = auth;
    gate->ticket = 1;
    gate->map = shard_map_create(SHARD_COUNT_MAX);
    gate->number = auth_quotas_number(auth);
    pthread_mutex_init(&gate->mutex, NULL);
    return gate;
}

void quota_gate_measure_in(struct quota_gate *gate, struct kv_machine *machine)
{
    gate->machine = machine;
}

void quota_gate_destroy(struct quota_gate *gate)
{
    if (gate != NULL) {
        entries_free(gate->entries, gate->count);
        shard_map_unref(gate->map);
        kv_table_unref(gate->table);
        pthread_mutex_destroy(&gate->mutex);
        free(gate);
    }
}

bool quota_gate_is_on(const struct quota_gate *gate)
{
    return gate != NULL && atomic_load_explicit(gate->number, memory_order_relaxed) != 0;
}

/* ---- what an operation touches ---- */

bool quota_op_grows(const struct op *op)
{
    struct touched touched;
    touched_init(&touched, op);
    bool grows = touched_written_bytes(&touched) > 0;
    touched_deinit(&touched);
    return grows;
}

/* Whether the operation is one of the quota's; *grows: its bytes, by so many at most. */
static bool concerns(const struct entry *entry, const char *user, const struct touched *touched,
                     uint64_t *grows)
{
    bool by_user = entry->quota.user[0] != '\0';
    bool any = false;
    *grows = 0;
    if (by_user && strcmp(entry->quota.user, user) != 0) {
        return false;
    }
    for (uint32_t i = 0; i < touched->count; i++) {
        if (by_user || bytes_has_prefix(touched->keys[i].key, quota_prefix(&entry->quota))) {
            any = true;
            *grows += touched->keys[i].grows;
        }
    }
    return any;
}

/* ---- judging ---- */

static void size_text(uint64_t bytes, char out[24])
{
    static const char *const units[] = {"bytes", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};
    double size = (double)bytes;
    size_t unit = 0;
    while (size >= 1024 && unit + 1 < sizeof(units) / sizeof(units[0])) {
        size /= 1024;
        unit++;
    }
    (void)snprintf(out, 24, unit == 0 || size == (double)(uint64_t)size ? "%.0f %s" : "%.2f %s",
                   size, units[unit]);
}

enum room { ROOM_ENOUGH, ROOM_UNKNOWN, ROOM_NONE };

static struct growth growth_in(const struct entry *entry, const struct touched *touched)
{
    return growth_of(touched,
                     entry->quota.user[0] != '\0' ? BYTES_EMPTY : quota_prefix(&entry->quota));
}

static bool is_tight(const struct entry *entry, size_t bytes)
{
    return allowance_is_tight(&entry->allowance, bytes);
}

static uint64_t charge_of(const struct entry *entry, const struct touched *touched, uint64_t grows)
{
    uint64_t added = touched->is_measured ? growth_in(entry, touched).added_bytes : grows;
    return touched->is_chunk && added > 0 ? grows : added;
}

static enum room room_for(struct entry *entry, const struct touched *touched, uint64_t grows,
                          uint64_t now_ns)
{
    uint64_t charge = entry->quota.bytes > 0 ? charge_of(entry, touched, grows) : 0;
    if (charge <= entry->allowance.left_bytes) {
        return ROOM_ENOUGH;
    }
    struct growth growth = growth_in(entry, touched);
    if (touched->is_measured && excess_allows(&entry->excess, entry->quota.bytes, growth)) {
        if (!excess_awaits_count(&entry->excess, entry->quota.bytes, growth)) {
            return ROOM_ENOUGH;
        }
        (void)allowance_wait(&entry->allowance, charge, NULL, now_ns);
        return ROOM_UNKNOWN;
    }
    return allowance_wait(&entry->allowance, charge, touched->is_part ? &touched->id : NULL, now_ns)
               ? ROOM_UNKNOWN
               : ROOM_NONE;
}

/* After room_for has found enough. */
static void take_room(struct entry *entry, const struct touched *touched, uint64_t grows)
{
    uint64_t charge = charge_of(entry, touched, grows);
    if (charge > 0 && charge <= entry->allowance.left_bytes) {
        allowance_charge(&entry->allowance, charge);
    } else if (touched->is_measured) {
        excess_admit(&entry->excess, growth_in(entry, touched));
    }
}

static void say_full(const struct entry *entry, const struct touched *touched,
                     char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    char name[QUOTA_NAME_TEXT_BYTES];
    char bound[24];
    char used[24];
    uint64_t bytes = allowance_row_bytes(&entry->allowance);
    quota_name(&entry->quota, name);
    size_text(entry->quota.bytes, bound);
    size_text(bytes, used);
    (void)snprintf(text, RPC_ERROR_TEXT_BYTES_MAX,
                   "the quota of %s is %s: %s of %s are used; delete keys, or raise it with "
                   "'shardctl quota set'",
                   name,
                   bytes >= entry->quota.bytes ? "full"
                   : touched->is_part          ? "too full for this transaction"
                                               : "too full for this write",
                   used, bound);
}

static void say_counting(const struct entry *entry, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    char name[QUOTA_NAME_TEXT_BYTES];
    quota_name(&entry->quota, name);
    (void)snprintf(text, RPC_ERROR_TEXT_BYTES_MAX,
                   "the free space in the quota of %s is being counted, which needs the "
                   "controllers: try again with a longer timeout",
                   name);
}

static void say_slow(const struct entry *entry, uint32_t wait_ms,
                     char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    char name[QUOTA_NAME_TEXT_BYTES];
    quota_name(&entry->quota, name);
    (void)snprintf(text, RPC_ERROR_TEXT_BYTES_MAX,
                   "the quota of %s is %llu operations per second: slow down, try again in %u ms",
                   name, (unsigned long long)entry->quota.operations, wait_ms);
}

struct judged {
    const struct rpc_caller *caller;
    uint64_t account; /* set by the first lookup */
    const char *user;
    uint64_t now_ns;
    uint32_t count;
    bool found_full;
    uint64_t lookup_cost;
    char *text;
};

static bool covers(const struct entry *entry, struct bytes key)
{
    return entry->quota.user[0] != '\0' || bytes_has_prefix(key, quota_prefix(&entry->quota));
}

static uint32_t count_writes(const struct entry *entry, const struct touched *touched)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < touched->count; i++) {
        count += touched->keys[i].kind >= TXN_PUT && covers(entry, touched->keys[i].key);
    }
    return count;
}

static uint32_t count_shards(const struct entry *entry, const struct touched *touched,
                             const struct shard_map *map)
{
    uint8_t seen[SHARD_COUNT_MAX / 8] = {0};
    uint32_t count = 0;
    for (uint32_t i = 0; i < touched->count; i++) {
        uint32_t shard = shard_map_find(map, touched->keys[i].key);
        uint8_t bit = (uint8_t)(1U << shard % 8);
        if ((seen[shard / 8] & bit) == 0 && covers(entry, touched->keys[i].key)) {
            seen[shard / 8] |= bit;
            count++;
        }
    }
    return count;
}

/* What a group transaction counts beyond its first operation. */
struct txn_cost {
    uint32_t count;
    uint32_t owed_count; /* the part that is never forgiven: at most a two-phase commit's cost */
};

static struct txn_cost cost_of(const struct quota_gate *gate, const struct entry *entry,
                               const struct touched *touched)
{
    uint32_t shards = count_shards(entry, touched, gate->map);
    uint32_t count = touched->as_parts ? shards : count_writes(entry, touched);
    uint32_t owed = count < shards ? count : shards;
    return owed > 0 ? (struct txn_cost){count - 1, owed - 1} : (struct txn_cost){0};
}

static void charge_group_txn(struct entry *entry, struct txn_cost cost, uint64_t now_ns)
{
    entry->asked += cost.count;
    entry->done += cost.count;
    bucket_charge(&entry->bucket, cost.owed_count, now_ns);
    bucket_borrow(&entry->bucket, cost.count - cost.owed_count, now_ns);
}

static bool waits_for_debt(const struct quota_gate *gate, const struct entry *entry,
                           const struct touched *touched, uint64_t now_ns)
{
    return touched->is_group_txn && entry->bucket.debt > 0 &&
           !bucket_may_charge(&entry->bucket, cost_of(gate, entry, touched).owed_count, now_ns);
}

/* Looks up the rows if a quota is tight, and releases the mutex for that. False: not now. */
static bool measure(struct quota_gate *gate, struct touched *touched, struct judged *judged)
{
    for (uint32_t i = 0; gate->machine != NULL && i < gate->count; i++) {
        const struct entry *entry = &gate->entries[i];
        uint64_t grows;
        if (entry->quota.bytes > 0 && concerns(entry, judged->user, touched, &grows) &&
            (grows > 0 || touched->overdraft) && is_tight(entry, grows)) {
            pthread_mutex_unlock(&gate->mutex);
            if (judged->account == 0) {
                judged->account = auth_account(gate->auth, judged->caller);
            }
            touched->account = judged->account;
            bool measured = touched_measure(touched, gate->machine, &judged->lookup_cost);
            pthread_mutex_lock(&gate->mutex);
            return measured;
        }
    }
    return true;
}

static void judge(struct quota_gate *gate, const struct touched *touched, struct judged *judged,
                  struct quota_refusal *refusal)
{
    struct entry *full = NULL;
    struct entry *slow = NULL;
    struct entry *unknown = NULL;
    struct entry *indebted = NULL;
    uint64_t grows;
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        if (concerns(entry, judged->user, touched, &grows)) {
            entry->asked++;
            enum room room = room_for(entry, touched, grows, judged->now_ns);
            full = full == NULL && room == ROOM_NONE ? entry : full;
            unknown = room == ROOM_UNKNOWN ? entry : unknown;
            slow = slow == NULL && !bucket_has_token(&entry->bucket, judged->now_ns) ? entry : slow;
            indebted = waits_for_debt(gate, entry, touched, judged->now_ns) ? entry : indebted;
        }
    }
    if (full != NULL) {
        *refusal = (struct quota_refusal){.error = ERR_NO_SPACE, .version = RESULT_QUOTA_FULL};
        if (!judged->found_full) {
            say_full(full, touched, judged->text);
        }
        judged->found_full = true;
    } else if (indebted != NULL) {
        /* A retry delay would switch the client to two-phase commit, which cannot prepare so many
         * shards in time. */
        *refusal = (struct quota_refusal){.error = ERR_BUSY};
        if (judged->count == 0) {
            say_slow(indebted, BUCKET_WAIT_MS_MAX, judged->text);
        }
    } else if (slow != NULL) {
        uint32_t wait_ms = bucket_wait_ms(&slow->bucket, judged->now_ns);
        *refusal = (struct quota_refusal){.error = ERR_BUSY, .version = result_slow_down(wait_ms)};
        if (judged->count == 0) {
            say_slow(slow, wait_ms, judged->text);
        }
    } else if (unknown != NULL) {
        *refusal = (struct quota_refusal){.error = ERR_BUSY,
                                          .version = result_slow_down(ALLOWANCE_WAIT_MS)};
        if (judged->count == 0) {
            say_counting(unknown, judged->text);
        }
    }
    if (refusal->error != 0) {
        judged->count++;
        return;
    }
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        if (concerns(entry, judged->user, touched, &grows)) {
            entry->done++;
            if (entry->quota.bytes > 0) {
                take_room(entry, touched, grows);
            }
            bucket_take(&entry->bucket, judged->now_ns);
            if (touched->is_group_txn) {
                charge_group_txn(entry, cost_of(gate, entry, touched), judged->now_ns);
            }
        }
    }
}

/* False: the operation counts like any other. */
static bool admit_poll(struct quota_gate *gate, const struct op *op, const struct touched *touched,
                       const struct judged *judged)
{
    if (op->kind != OP_GET || !key_conventions_is_polled(op->key)) {
        return false;
    }
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        uint64_t grows;
        if (entry->quota.operations > 0 && concerns(entry, judged->user, touched, &grows)) {
            if (!bucket_has_token(&entry->polls, judged->now_ns)) {
                return false;
            }
            bucket_take(&entry->polls, judged->now_ns);
        }
    }
    return true;
}

void quota_gate_begin_write(struct quota_gate *gate, uint8_t *ticket)
{
    if (*ticket == 0 && quota_gate_is_on(gate)) {
        pthread_mutex_lock(&gate->mutex);
        *ticket = gate->ticket;
        gate->write_counts[*ticket - 1]++;
        pthread_mutex_unlock(&gate->mutex);
    }
}

void quota_gate_end_write(struct quota_gate *gate, uint8_t *ticket)
{
    if (*ticket != 0) {
        pthread_mutex_lock(&gate->mutex);
        gate->write_counts[*ticket - 1]--;
        pthread_mutex_unlock(&gate->mutex);
        *ticket = 0;
    }
}

uint32_t quota_gate_judge(struct quota_gate *gate, const struct rpc_caller *caller,
                          struct bytes block, uint64_t now_ns, struct quota_refusal *refusals,
                          char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    char user[ROLES_NAME_BYTES_MAX] = "";
    struct judged judged = {.caller = caller, .user = user, .now_ns = now_ns, .text = text};
    struct block_reader reader;
    struct op op;
    text[0] = '\0';
    pthread_mutex_lock(&gate->mutex);
    refresh(gate);
    if (gate->has_users) {
        auth_user_of(gate->auth, caller, user);
    }
    int error = block_open(block, &reader);
    ASSERT(error == 0); /* block_check passed */
    for (uint32_t i = 0; gate->count > 0 && block_next(&reader, &op) == 0; i++) {
        if (refusals[i].error == 0) {
            struct touched touched;
            touched_init(&touched, &op);
            if (!measure(gate, &touched, &judged)) {
                refusals[i] = (struct quota_refusal){ERR_BUSY, RESULT_LOCKED};
                judged.count++;
            } else if (!admit_poll(gate, &op, &touched, &judged)) {
                judge(gate, &touched, &judged, &refusals[i]);
            }
            touched_deinit(&touched);
        }
    }
    pthread_mutex_unlock(&gate->mutex);
    return judged.count;
}

/* Whether a quota that `matches` applies to an operation of the block. */
static bool any_applies(struct quota_gate *gate, const struct rpc_caller *caller,
                        struct bytes block,
                        bool (*matches)(const struct entry *entry, size_t block_bytes))
{
    char user[ROLES_NAME_BYTES_MAX] = "";
    struct block_reader reader;
    struct op op;
    bool applies = false;
    uint32_t first = 0;
    pthread_mutex_lock(&gate->mutex);
    refresh(gate);
    while (first < gate->count && !matches(&gate->entries[first], block.size)) {
        first++;
    }
    if (first < gate->count && gate->has_users) {
        auth_user_of(gate->auth, caller, user);
    }
    int error = block_open(block, &reader);
    ASSERT(error == 0); /* block_check passed */
    while (first < gate->count && !applies && block_next(&reader, &op) == 0) {
        struct touched touched;
        uint64_t grows;
        touched_init(&touched, &op);
        for (uint32_t i = first; i < gate->count && !applies; i++) {
            const struct entry *entry = &gate->entries[i];
            applies = matches(entry, block.size) && concerns(entry, user, &touched, &grows);
        }
        touched_deinit(&touched);
    }
    pthread_mutex_unlock(&gate->mutex);
    return applies;
}

static bool has_rate(const struct entry *entry, size_t block_bytes)
{
    (void)block_bytes;
    return entry->quota.operations > 0;
}

bool quota_gate_limits_rate(struct quota_gate *gate, const struct rpc_caller *caller,
                            struct bytes block)
{
    return any_applies(gate, caller, block, has_rate);
}

bool quota_gate_may_measure(struct quota_gate *gate, const struct rpc_caller *caller,
                            struct bytes block)
{
    return any_applies(gate, caller, block, is_tight);
}

bool quota_gate_count_snapshot(struct quota_gate *gate, const struct rpc_caller *caller,
                               struct quota_snapshot snapshot, uint64_t now_ns)
{
    enum { PAUSE_MS_PER_OPERATION = 10 };
    uint32_t count = 1 + snapshot.pause_ms / PAUSE_MS_PER_OPERATION;
    struct quota of_user = {0};
    bool admitted = true;
    auth_user_of(gate->auth, caller, of_user.user);
    pthread_mutex_lock(&gate->mutex);
    refresh(gate);
    struct entry *entry = of_user.user[0] != '\0' ? find(gate, &of_user) : NULL;
    if (entry != NULL) {
        admitted = !snapshot.is_new || entry->bucket.spent_ns <= now_ns;
        entry->asked += count;
        if (admitted) {
            entry->done += count;
            bucket_borrow(&entry->bucket, count, now_ns);
        }
    }
    pthread_mutex_unlock(&gate->mutex);
    return admitted;
}

/* ---- the other groups ---- */

void quota_gate_reset(struct quota_gate *gate)
{
    pthread_mutex_lock(&gate->mutex);
    gate->has_learned = false;
    gate->rated_ns = 0;
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        allowance_reset(&entry->allowance);
        entry->next_count_ns = 0;
        share_by_shards(gate, entry);
    }
    pthread_mutex_unlock(&gate->mutex);
}

static bool serves_more(const struct kv_table *table, const struct kv_table *other)
{
    for (uint32_t i = 0; i < table->shard_count; i++) {
        if (kv_table_serves(table, i) == 0 &&
            (i >= other->shard_count || kv_table_serves(other, i) != 0)) {
            return true;
        }
    }
    return false;
}

static bool has_keys_in(const struct entry *entry, const struct kv_table *table, uint32_t shard)
{
    bool found = false;
    for (uint32_t i = 0; i < entry->key_count && !found; i++) {
        found = served_part_includes(table->map, shard,
                                     bytes_of(entry->keys[i].prefix, entry->keys[i].size));
    }
    return found;
}

/* Whether keys of the quota are migrating in `former`, or have left with the change to `table`.
 * Their new group may not serve them yet. */
static bool has_leaving_keys(const struct entry *entry, const struct kv_table *former,
                             const struct kv_table *table)
{
    bool found = false;
    for (uint32_t i = 0; i < former->pending_count && !found; i++) {
        found = has_keys_in(entry, former, former->pending[i].shard);
    }
    for (uint32_t i = 0; i < former->shard_count && !found; i++) {
        bool has_left = kv_table_serves(former, i) == 0 &&
                        (i >= table->shard_count || kv_table_serves(table, i) != 0);
        found = (has_left || former->shards[i].state == SHARD_FROZEN) &&
                has_keys_in(entry, former, i);
    }
    return found;
}

static bool has_leaving_shard(const struct kv_table *table)
{
    bool found = table->pending_count > 0;
    for (uint32_t i = 0; i < table->shard_count && !found; i++) {
        found = table->shards[i].state == SHARD_FROZEN;
    }
    return found;
}

void quota_gate_observe(struct quota_gate *gate, struct kv_table *table, uint64_t now_ns)
{
    pthread_mutex_lock(&gate->mutex);
    refresh(gate);
    struct kv_table *former = gate->table;
    bool is_new = table != former && table->map != NULL;
    bool lost = is_new && former != NULL && serves_more(former, table);
    bool gained = is_new && (former == NULL || serves_more(table, former));
    bool leaves = lost || gate->has_leaving_shard;
    if (is_new) {
        gate->table = kv_table_ref(table);
        gate->has_leaving_shard = has_leaving_shard(table);
        shard_map_unref(gate->map);
        gate->map = shard_map_ref(table->map);
    }
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        if (lost || gained) {
            share_by_shards(gate, entry);
            allowance_shards_changed(&entry->allowance, now_ns);
        }
        if (leaves && entry->quota.bytes > 0 && has_leaving_keys(entry, former, gate->table)) {
            allowance_shard_leaves(&entry->allowance, now_ns);
        }
    }
    if (is_new) {
        kv_table_unref(former);
    }
    pthread_mutex_unlock(&gate->mutex);
}

bool quota_gate_wants_report(struct quota_gate *gate, uint64_t now_ns)
{
    pthread_mutex_lock(&gate->mutex);
    bool wants = now_ns >= gate->rated_ns + REPORT_EVERY_NS;
    for (uint32_t i = 0; i < gate->count && !wants; i++) {
        wants = gate->entries[i].allowance.wants_exchange;
    }
    pthread_mutex_unlock(&gate->mutex);
    return wants;
}

/* Once a second, however often storage quotas cause a report. */
static void compute_rates(struct quota_gate *gate, uint64_t now_ns)
{
    bool is_first = gate->rated_ns == 0;
    if (!is_first && now_ns < gate->rated_ns + REPORT_EVERY_NS) {
        return;
    }
    double seconds = (double)(now_ns - gate->rated_ns) / (double)NS_PER_S;
    gate->rated_ns = now_ns;
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        entry->asked_per_s = is_first ? 0 : (uint64_t)((double)entry->asked / seconds + 0.5);
        entry->done_per_s = is_first ? 0 : (uint64_t)((double)entry->done / seconds + 0.5);
        entry->asked = 0;
        entry->done = 0;
    }
}

void quota_gate_report(struct quota_gate *gate, uint64_t now_ns, struct quota_uses *out)
{
    pthread_mutex_lock(&gate->mutex);
    refresh(gate);
    compute_rates(gate, now_ns);
    *out = (struct quota_uses){.count = gate->count,
                               .all = mem_calloc(gate->count + 1, sizeof(*out->all))};
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        out->all[i] = (struct quota_use){
            .of = entry->quota, .asked = entry->asked_per_s, .done = entry->done_per_s};
        allowance_report(&entry->allowance, now_ns, &out->all[i]);
    }
    pthread_mutex_unlock(&gate->mutex);
}

/* Everybody gets what is asked of him, and of what is left a part by his shards. When more is asked
 * than there is, it is shared in the same proportion. */
static double share(const struct entry *entry, double all_asked, double by_shards)
{
    double rate = (double)entry->quota.operations;
    double bounded = all_asked <= rate * SHARED_BY_USE ? 1 : rate * SHARED_BY_USE / all_asked;
    double mine = (double)entry->asked_per_s * bounded;
    return (mine + (rate - all_asked * bounded) * by_shards) / rate;
}

void quota_gate_learn(struct quota_gate *gate, const struct quota_uses *all, uint32_t silent,
                      uint64_t now_ns)
{
    pthread_mutex_lock(&gate->mutex);
    refresh(gate);
    gate->whole_ns = silent == 0 ? now_ns : gate->whole_ns;
    bool believed = silent == 0 || now_ns - gate->whole_ns >= QUOTA_SILENT_NS;
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        const struct quota_use *use =
            quota_uses_find(all, entry->quota.user, quota_prefix(&entry->quota));
        if (use == NULL) {
            continue; /* it is new */
        }
        allowance_learn(&entry->allowance,
                        (struct allowance_answer){.all = use,
                                                  .is_complete = silent == 0,
                                                  .has_grant = all->has_allowances});
        if (believed && entry->quota.operations > 0) {
            set_rate(entry, share(entry, (double)use->asked, entry->allowance.part));
        }
    }
    gate->has_learned = gate->has_learned || believed;
    pthread_mutex_unlock(&gate->mutex);
}

/* ---- counting ---- */

/* Begins the counts that are due. Their rows are read once the writes in flight have ended. */
static void begin_counts(struct quota_gate *gate, uint64_t now_ns)
{
    bool any = false;
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        bool checks_excess = entry->quota.bytes > 0 && entry->excess.uncounted_bytes > 0 &&
                             now_ns >= entry->allowance.counted_ns + NS_PER_S;
        if (entry->allowance.counting_ns == 0 && now_ns >= entry->next_count_ns &&
            (checks_excess || allowance_wants_count(&entry->allowance, now_ns))) {
            allowance_begin_count(&entry->allowance, now_ns);
            entry->count_number = 0;
            any = true;
        }
    }
    gate->ticket = any ? gate->ticket ^ 3 : gate->ticket;
}

static bool has_earlier_writes(const struct quota_gate *gate)
{
    return gate->write_counts[(gate->ticket ^ 3) - 1] > 0;
}

/* Of the counts that have begun and are not given yet, one that a write waits for leads. */
static struct entry *most_urgent(const struct quota_gate *gate)
{
    struct entry *next = NULL;
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        if (entry->allowance.counting_ns != 0 && entry->count_number == 0 &&
            (next == NULL ||
             (entry->allowance.needed_bytes > 0 && next->allowance.needed_bytes == 0))) {
            next = entry;
        }
    }
    return next;
}

bool quota_gate_next_count(struct quota_gate *gate, uint64_t now_ns, struct quota_count *out)
{
    pthread_mutex_lock(&gate->mutex);
    refresh(gate);
    if (!has_earlier_writes(gate) && most_urgent(gate) == NULL) {
        begin_counts(gate, now_ns);
    }
    struct entry *next =
        has_earlier_writes(gate) || gate->counts_running == COUNTS_MAX ? NULL : most_urgent(gate);
    if (next != NULL) {
        gate->counts_running++;
        next->count_number = ++gate->count_number;
        *out = (struct quota_count){.of = next->quota,
                                    .key_count = next->key_count,
                                    .number = next->count_number,
                                    .begun_ns = now_ns};
        if (next->key_count > 0) {
            out->keys = mem_dup(next->keys, next->key_count * sizeof(*next->keys));
        }
    }
    pthread_mutex_unlock(&gate->mutex);
    return next != NULL;
}

/* Ordinary writes and migrations do not add to the excess. */
static void count_excess(struct entry *entry, const struct quota_count *count, uint64_t bytes)
{
    const struct allowance *before = &entry->allowance;
    uint64_t explained = before->row_bytes + before->charged_bytes;
    struct growth change = {0};
    if (before->is_counted && entry->shard_count == count->shard_count) {
        change.added_bytes = bytes > explained ? bytes - explained : 0;
        change.freed_bytes = before->row_bytes > bytes ? before->row_bytes - bytes : 0;
    }
    entry->shard_count = count->shard_count;
    excess_counted(&entry->excess, change, count->prepared_bytes);
    if (count->prepared_bytes == 0 && bytes + before->heard.row_bytes < entry->quota.bytes) {
        entry->excess = (struct excess){0};
    }
}

void quota_gate_counted(struct quota_gate *gate, const struct quota_count *count, int error,
                        uint64_t bytes, uint64_t now_ns)
{
    pthread_mutex_lock(&gate->mutex);
    gate->counts_running--;
    struct entry *entry = find(gate, &count->of);
    /* A reset of the allowance abandons its count. */
    if (entry != NULL && entry->allowance.counting_ns != 0 &&
        entry->count_number == count->number) {
        entry->next_count_ns = now_ns + (now_ns - count->begun_ns) * QUOTA_COUNT_REST;
        if (error == 0) {
            count_excess(entry, count, bytes);
            allowance_end_count(&entry->allowance,
                                (struct counted_bytes){bytes, count->prepared_bytes});
        } else {
            entry->allowance.counting_ns = 0;
            entry->next_count_ns += COUNT_RETRY_NS;
        }
    }
    pthread_mutex_unlock(&gate->mutex);
}

void quota_count_deinit(struct quota_count *count)
{
    free(count->keys);
    *count = (struct quota_count){0};
}
