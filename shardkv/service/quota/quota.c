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
 * per second of the Redis notification setting are free. */
#include "shardkv/service/quota/quota.h"

#include "base/assert.h"
#include "proto/keys/redis_event_keys.h"
#include "proto/transaction.h"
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

/* Redis gateways poll a setting with their users' credentials. So many of those reads are free. */
enum { FREE_POLLS_PER_S = 16 };

enum { COUNT_WAIT_MS = 100 }; /* the retry delay of a chunk that waits for a count */
#define TURN_NS (500 * NS_PER_MS) /* after its count, for the waiting transaction to come back */

/* The large transaction whose turn it is to be judged by a new count. */
struct waiting_txn {
    struct txn_id id;
    enum { WAITING_NONE, WAITING_FOR_COUNT, WAITING_COUNTING, WAITING_COUNTED } state;
};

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

    bool is_counted;
    uint64_t bytes;          /* this group's, as last counted */
    uint64_t told_bytes;     /* .. as last reported */
    uint64_t others_bytes;   /* as last heard */
    double growth;           /* so much of what is written is new */
    uint64_t written;        /* since the last count began, as if all of it were */
    uint64_t written_before; /* .. of that, before the count that is under way began */
    uint64_t prepared;       /* in chunks of large transactions, as last counted */
    uint64_t chunked;        /* as `written`, for chunks */
    uint64_t chunked_before;
    struct waiting_txn waiting;
    struct excess excess;
    uint32_t shard_count; /* in the last count */
    uint64_t counted_ns;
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
    const struct shard_map *map; /* until the first report, one with the most shards */
    bool has_users;
    bool has_learned; /* what all groups see; until then a rate is shared by shards */
    bool counting;
    uint64_t reported_ns;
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
        for (uint32_t k = 0; k < roles->role_count; k++) {
            const struct roles_role *role = &roles->roles[k];
            for (uint32_t p = 0; p < role->permission_count; p++) {
                const struct roles_permission *permission = &role->permissions[p];
                if (strcmp(user->roles[i], role->name) == 0 &&
                    (permission->rights & RIGHT_WRITE) != 0) {
                    add_keys(entry, bytes_of(permission->prefix, permission->prefix_size));
                }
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
                entry->is_counted = false;
                entry->next_count_ns = 0;
            }
        }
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

static uint64_t own_bytes(const struct entry *entry)
{
    return entry->bytes + (uint64_t)((double)entry->written * entry->growth);
}

static uint64_t used_bytes(const struct entry *entry)
{
    return own_bytes(entry) + entry->others_bytes;
}

static bool is_full(const struct entry *entry)
{
    return entry->quota.bytes > 0 && entry->is_counted && used_bytes(entry) >= entry->quota.bytes;
}

enum room { ROOM_ENOUGH, ROOM_UNKNOWN, ROOM_NONE };

static enum room room_for_chunk(struct entry *entry, struct txn_id id, uint64_t grows,
                                uint64_t now_ns)
{
    struct waiting_txn *waiting = &entry->waiting;
    bool has_turn = waiting->state != WAITING_NONE && txn_id_equal(waiting->id, id);
    uint64_t needed = used_bytes(entry) + entry->prepared + entry->chunked + grows;
    if (entry->quota.bytes == 0 || (entry->is_counted && needed <= entry->quota.bytes)) {
        return ROOM_ENOUGH;
    }
    if (has_turn) {
        return entry->is_counted && waiting->state == WAITING_COUNTED ? ROOM_NONE : ROOM_UNKNOWN;
    }
    if (waiting->state == WAITING_NONE ||
        (waiting->state == WAITING_COUNTED && now_ns >= entry->counted_ns + TURN_NS)) {
        *waiting = (struct waiting_txn){.id = id, .state = WAITING_FOR_COUNT};
    }
    return ROOM_UNKNOWN;
}

static struct growth growth_in(const struct entry *entry, const struct touched *touched)
{
    return growth_of(touched,
                     entry->quota.user[0] != '\0' ? BYTES_EMPTY : quota_prefix(&entry->quota));
}

static bool would_overflow(const struct entry *entry, size_t bytes)
{
    return entry->quota.bytes > 0 && entry->is_counted &&
           used_bytes(entry) + entry->prepared + entry->chunked + bytes > entry->quota.bytes;
}

/* Whether the operation does not fit if all that it writes is new. */
static bool is_tight(const struct entry *entry, const struct touched *touched, uint64_t grows)
{
    return is_full(entry) || (touched->is_chunk && would_overflow(entry, grows));
}

static enum room room_for(struct entry *entry, const struct touched *touched, uint64_t grows,
                          uint64_t now_ns)
{
    if (grows == 0) {
        return ROOM_ENOUGH;
    }
    if (touched->is_measured && is_tight(entry, touched, grows)) {
        struct growth growth = growth_in(entry, touched);
        if (excess_allows(&entry->excess, entry->quota.bytes, growth)) {
            return excess_awaits_count(&entry->excess, entry->quota.bytes, growth) ? ROOM_UNKNOWN
                                                                                   : ROOM_ENOUGH;
        }
    }
    if (is_full(entry)) {
        return ROOM_NONE;
    }
    return touched->is_chunk ? room_for_chunk(entry, touched->id, grows, now_ns) : ROOM_ENOUGH;
}

static void say_full(const struct entry *entry, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    char name[QUOTA_NAME_TEXT_BYTES];
    char bound[24];
    char used[24];
    quota_name(&entry->quota, name);
    size_text(entry->quota.bytes, bound);
    size_text(used_bytes(entry), used);
    (void)snprintf(text, RPC_ERROR_TEXT_BYTES_MAX,
                   "the quota of %s %s: %s of %s are used; delete keys, or raise it with "
                   "'shardctl quota set'",
                   name, is_full(entry) ? "is full" : "is too full for this transaction", used,
                   bound);
}

static void say_counting(const struct entry *entry, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    char name[QUOTA_NAME_TEXT_BYTES];
    quota_name(&entry->quota, name);
    (void)snprintf(text, RPC_ERROR_TEXT_BYTES_MAX,
                   "the quota of %s may be too full for this transaction, and is being counted: "
                   "try again with a longer timeout",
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
        if ((touched->is_chunk || is_full(entry)) &&
            concerns(entry, judged->user, touched, &grows) && (grows > 0 || touched->overdraft) &&
            is_tight(entry, touched, grows)) {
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
            say_full(full, judged->text);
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
        *refusal =
            (struct quota_refusal){.error = ERR_BUSY, .version = result_slow_down(COUNT_WAIT_MS)};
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
            if (touched->is_measured && is_tight(entry, touched, grows)) {
                excess_admit(&entry->excess, growth_in(entry, touched));
            } else {
                *(touched->is_chunk ? &entry->chunked : &entry->written) += grows;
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
    if (op->kind != OP_GET || redis_setting_database(op->key).size == 0) {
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
    return any_applies(gate, caller, block, would_overflow);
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

void quota_gate_report(struct quota_gate *gate, const struct kv_table *table, uint64_t now_ns,
                       struct quota_uses *out)
{
    *out = (struct quota_uses){0};
    pthread_mutex_lock(&gate->mutex);
    if (table->map != NULL) {
        shard_map_unref(gate->map);
        gate->map = shard_map_ref(table->map);
    }
    refresh(gate);
    double seconds = (double)(now_ns - gate->reported_ns) / (double)NS_PER_S;
    bool is_first = gate->reported_ns == 0 || seconds <= 0;
    gate->reported_ns = now_ns;
    out->all = mem_calloc(gate->count + 1, sizeof(*out->all));
    for (uint32_t i = 0; i < gate->count; i++) {
        struct entry *entry = &gate->entries[i];
        entry->asked_per_s = is_first ? 0 : (uint64_t)((double)entry->asked / seconds + 0.5);
        entry->done_per_s = is_first ? 0 : (uint64_t)((double)entry->done / seconds + 0.5);
        entry->asked = 0;
        entry->done = 0;
        entry->told_bytes = own_bytes(entry) + entry->prepared;
        if (!gate->has_learned) {
            set_rate(entry, served_part(table, quota_prefix(&entry->quota)));
        }
        out->all[out->count++] = (struct quota_use){
            .of = entry->quota,
            .asked = entry->asked_per_s,
            .done = entry->done_per_s,
            .bytes = entry->told_bytes,
            .counted_ms = entry->is_counted ? (now_ns - entry->counted_ns) / NS_PER_MS : 0,
            .is_counted = entry->is_counted,
        };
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

void quota_gate_learn(struct quota_gate *gate, const struct kv_table *table,
                      const struct quota_uses *all, uint32_t silent, uint64_t now_ns)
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
        uint64_t others = use->bytes > entry->told_bytes ? use->bytes - entry->told_bytes : 0;
        entry->others_bytes =
            silent == 0 || others > entry->others_bytes ? others : entry->others_bytes;
        if (believed && entry->quota.operations > 0) {
            set_rate(entry, share(entry, (double)use->asked,
                                  served_part(table, quota_prefix(&entry->quota))));
        }
    }
    gate->has_learned = gate->has_learned || believed;
    pthread_mutex_unlock(&gate->mutex);
}

/* ---- counting ---- */

static bool is_due(const struct entry *entry, uint64_t now_ns)
{
    return entry->quota.bytes > 0 && now_ns >= entry->next_count_ns &&
           (!entry->is_counted || entry->prepared + entry->chunked > 0 || entry->excess.uncounted_bytes > 0 ||
            entry->waiting.state == WAITING_FOR_COUNT || entry->waiting.state == WAITING_COUNTING ||
            entry->bytes + entry->written + entry->others_bytes >= entry->quota.bytes ||
            now_ns - entry->counted_ns >= QUOTA_COUNT_MAX_NS);
}

/* The oldest count is repeated first. Among first counts, one that a transaction waits for leads. */
static bool is_more_urgent(const struct entry *entry, const struct entry *other)
{
    return entry->counted_ns != other->counted_ns ? entry->counted_ns < other->counted_ns
                                                  : entry->waiting.state == WAITING_FOR_COUNT &&
                                                        other->waiting.state != WAITING_FOR_COUNT;
}

bool quota_gate_next_count(struct quota_gate *gate, uint64_t now_ns, struct quota_count *out)
{
    struct entry *next = NULL;
    pthread_mutex_lock(&gate->mutex);
    refresh(gate);
    for (uint32_t i = 0; i < gate->count && !gate->counting; i++) {
        struct entry *entry = &gate->entries[i];
        if (is_due(entry, now_ns) && (next == NULL || is_more_urgent(entry, next))) {
            next = entry;
        }
    }
    if (next != NULL) {
        gate->counting = true;
        next->written_before = next->written;
        next->chunked_before = next->chunked;
        if (next->waiting.state == WAITING_FOR_COUNT) {
            next->waiting.state = WAITING_COUNTING;
        }
        *out = (struct quota_count){.of = next->quota, .key_count = next->key_count};
        out->begun_ns = now_ns;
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
    uint64_t explained = entry->bytes + entry->written + entry->chunked;
    struct growth change = {0};
    if (entry->is_counted && entry->shard_count == count->shard_count) {
        change.added_bytes = bytes > explained ? bytes - explained : 0;
        change.freed_bytes = entry->bytes > bytes ? entry->bytes - bytes : 0;
    }
    entry->shard_count = count->shard_count;
    excess_counted(&entry->excess, change, count->prepared_bytes);
    if (count->prepared_bytes == 0 && bytes + entry->others_bytes < entry->quota.bytes) {
        entry->excess = (struct excess){0};
    }
}

void quota_gate_counted(struct quota_gate *gate, const struct quota_count *count, int error,
                        uint64_t bytes, uint64_t now_ns)
{
    pthread_mutex_lock(&gate->mutex);
    gate->counting = false;
    struct entry *entry = find(gate, &count->of);
    if (entry != NULL) {
        uint64_t rest_ns = (now_ns - count->begun_ns) * QUOTA_COUNT_REST;
        entry->next_count_ns =
            now_ns + (rest_ns > QUOTA_COUNT_MIN_NS ? rest_ns : QUOTA_COUNT_MIN_NS);
    }
    if (entry != NULL && !has_keys(entry, count->keys, count->key_count)) {
        entry->next_count_ns = 0; /* of a user whose rights are others now */
    } else if (entry != NULL && error == 0) {
        count_excess(entry, count, bytes);
        if (entry->is_counted && entry->written_before > 0) {
            double grown = bytes > entry->bytes ? (double)(bytes - entry->bytes) : 0;
            double part = grown / (double)entry->written_before;
            entry->growth = part < 1 ? part : 1;
        }
        entry->is_counted = true;
        entry->bytes = bytes;
        entry->counted_ns = now_ns;
        entry->written -= entry->written_before;
        entry->written_before = 0;
        entry->prepared = count->prepared_bytes;
        entry->chunked -= entry->chunked_before;
        entry->chunked_before = 0;
        if (entry->waiting.state == WAITING_COUNTING) {
            entry->waiting.state = WAITING_COUNTED;
        } else if (entry->waiting.state == WAITING_COUNTED) {
            entry->waiting.state = WAITING_NONE;
        }
    }
    pthread_mutex_unlock(&gate->mutex);
}

void quota_count_deinit(struct quota_count *count)
{
    free(count->keys);
    *count = (struct quota_count){0};
}
