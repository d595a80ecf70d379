/* See quota_sums.h. */
#include "shardctrler/quota_sums.h"

#include "base/bytes.h"
#include "base/containers/array.h"
#include "base/min_max.h"
#include <pthread.h>
#include <stdlib.h>

/* What is known of a group's use of a quota beyond its last report. */
struct history {
    uint64_t first_ns; /* of the first report with a storage limit */
    bool is_known;     /* it has been counted, by this leader or an earlier one */
    uint64_t inherited_bytes;
};

struct told {
    uint64_t group_id;
    uint64_t at_ns;
    struct quota_uses uses;  /* with what was inherited and granted */
    struct history *history; /* by use */
};

struct quota_sums {
    pthread_mutex_t mutex; /* guards the rest */
    uint64_t term;
    ARRAY(struct told) told;
};

static bool has_shards(const struct config *config, uint64_t group_id)
{
    for (uint32_t i = 0; i < config->shard_count; i++) {
        if (config->owners[i] == group_id) {
            return true;
        }
    }
    return false;
}

static void told_deinit(struct told *told)
{
    quota_uses_deinit(&told->uses);
    free(told->history);
}

static void forget_all(struct quota_sums *sums)
{
    for (; sums->told.count > 0; sums->told.count--) {
        told_deinit(&sums->told.items[sums->told.count - 1]);
    }
}

struct quota_sums *quota_sums_create(void)
{
    struct quota_sums *sums = mem_calloc(1, sizeof(*sums));
    pthread_mutex_init(&sums->mutex, NULL);
    return sums;
}

void quota_sums_destroy(struct quota_sums *sums)
{
    forget_all(sums);
    ARRAY_DEINIT(&sums->told);
    pthread_mutex_destroy(&sums->mutex);
    free(sums);
}

static struct told *find(const struct quota_sums *sums, uint64_t group_id)
{
    for (uint32_t i = 0; i < sums->told.count; i++) {
        if (sums->told.items[i].group_id == group_id) {
            return &sums->told.items[i];
        }
    }
    return NULL;
}

static const struct quota_use *use_in(const struct quota_uses *uses, const struct quota *quota)
{
    return quota_uses_find(uses, quota->user, quota_prefix(quota));
}

static bool is_silent(const struct told *told, uint64_t now_ns)
{
    return told == NULL || now_ns > told->at_ns + QUOTA_SUMS_SILENT_NS;
}

/* A group without shards counts while it reports, because it answers for the rows that have left it. */
static void sweep(struct quota_sums *sums, const struct config *config, uint64_t now_ns)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < sums->told.count; i++) {
        if (!is_silent(&sums->told.items[i], now_ns) ||
            has_shards(config, sums->told.items[i].group_id)) {
            sums->told.items[kept++] = sums->told.items[i];
        } else {
            told_deinit(&sums->told.items[i]);
        }
    }
    sums->told.count = kept;
}

/* Adds to an uncounted `use` what the group's earlier leaders may have stored. */
static struct history inherit(const struct told *told, struct quota_use *use, uint64_t now_ns)
{
    const struct quota_use *former = use_in(&told->uses, &use->of);
    if (former == NULL || former->of.bytes == 0) {
        return (struct history){.first_ns = now_ns, .is_known = use->is_counted};
    }
    struct history history = told->history[former - told->uses.all];
    if (use->is_counted) {
        return (struct history){.first_ns = history.first_ns, .is_known = true};
    }
    if (use->is_new_leader) {
        history.inherited_bytes = former->used_bytes + former->left_bytes;
    }
    use->bytes = former->bytes;
    use->used_bytes += history.inherited_bytes;
    return history;
}

/* takes `uses` */
static struct told *take(struct quota_sums *sums, struct quota_report report,
                         struct quota_uses uses)
{
    struct told *told = find(sums, report.group_id);
    if (told == NULL) {
        ARRAY_PUSH(&sums->told, (struct told){0});
        told = &sums->told.items[sums->told.count - 1];
    }
    struct history *history = mem_calloc(uses.count + 1, sizeof(*history));
    for (uint32_t i = 0; i < uses.count; i++) {
        history[i] = inherit(told, &uses.all[i], report.now_ns);
    }
    told_deinit(told);
    *told = (struct told){report.group_id, report.now_ns, uses, history};
    return told;
}

/* The groups that have shards. */
struct owners {
    uint32_t count, silent_count;
    const struct told **told; /* NULL: it has not reported */
};

static struct owners owners_of(const struct quota_sums *sums, const struct config *config,
                               uint64_t now_ns)
{
    struct owners owners = {.told = mem_calloc(config->group_count + 1, sizeof(struct told *))};
    for (uint32_t i = 0; i < config->group_count; i++) {
        if (has_shards(config, config->groups[i].id)) {
            const struct told *told = find(sums, config->groups[i].id);
            owners.told[owners.count++] = told;
            owners.silent_count += is_silent(told, now_ns);
        }
    }
    return owners;
}

static bool is_known_everywhere(const struct owners *owners, const struct quota *quota)
{
    for (uint32_t i = 0; i < owners->count; i++) {
        const struct told *told = owners->told[i];
        const struct quota_use *use = told != NULL ? use_in(&told->uses, quota) : NULL;
        if (use == NULL || !told->history[use - told->uses.all].is_known) {
            return false;
        }
    }
    return true;
}

static struct quota_uses add_up(const struct quota_sums *sums, uint64_t now_ns)
{
    struct quota_uses all = {0};
    for (uint32_t i = 0; i < sums->told.count; i++) {
        const struct told *told = &sums->told.items[i];
        for (uint32_t k = 0; k < told->uses.count; k++) {
            struct quota_use use = told->uses.all[k];
            use.counted_ms += (now_ns - min_of(now_ns, told->at_ns)) / NS_PER_MS;
            use.grant_bytes = 0;
            if (is_silent(told, now_ns)) {
                use.asked = use.done = use.needed_bytes = 0;
                use.is_moving = false;
            }
            quota_uses_add(&all, &(struct quota_uses){.count = 1, .all = &use});
        }
    }
    return all;
}

/* Turns each request of `told` into its grant. */
static void grant(const struct quota_sums *sums, const struct owners *owners, struct told *told)
{
    struct quota_uses all = add_up(sums, told->at_ns);
    for (uint32_t i = 0; i < told->uses.count; i++) {
        struct quota_use *use = &told->uses.all[i];
        const struct quota_use *sum = use_in(&all, &use->of);
        uint64_t taken = min_of(sum->used_bytes + sum->left_bytes, use->of.bytes);
        uint64_t bytes = min_of(use->grant_bytes, use->of.bytes - taken);
        bool may_grant = bytes >= use->needed_bytes &&
                         (told->at_ns >= told->history[i].first_ns + QUOTA_SUMS_UNKNOWN_NS ||
                          is_known_everywhere(owners, &use->of));
        use->grant_bytes = may_grant ? bytes : 0;
        use->left_bytes += use->grant_bytes;
        use->needed_bytes = may_grant ? 0 : use->needed_bytes;
    }
    quota_uses_deinit(&all);
}

int quota_sums_exchange(struct quota_sums *sums, const struct config *config,
                        struct quota_report report, struct buf *out, uint32_t *silent)
{
    struct quota_uses uses;
    int error = quota_uses_decode(report.uses, &uses);
    if (error != 0) {
        return error;
    }
    pthread_mutex_lock(&sums->mutex);
    if (report.term != sums->term) {
        sums->term = report.term;
        forget_all(sums);
    }
    sweep(sums, config, report.now_ns);
    struct told *told = take(sums, report, uses);
    struct owners owners = owners_of(sums, config, report.now_ns);
    grant(sums, &owners, told);
    struct quota_uses all = add_up(sums, report.now_ns);
    for (uint32_t i = 0; i < all.count; i++) {
        const struct quota_use *own = use_in(&told->uses, &all.all[i].of);
        all.all[i].grant_bytes = own != NULL ? own->grant_bytes : 0;
        all.all[i].is_counted &= is_known_everywhere(&owners, &all.all[i].of);
    }
    all.has_allowances = uses.has_allowances;
    pthread_mutex_unlock(&sums->mutex);
    quota_uses_encode(&all, out);
    quota_uses_deinit(&all);
    *silent = owners.silent_count;
    free((void *)owners.told);
    return 0;
}

uint32_t quota_sums_tell(struct quota_sums *sums, const struct config *config, uint64_t now_ns,
                         struct buf *out)
{
    pthread_mutex_lock(&sums->mutex);
    sweep(sums, config, now_ns);
    struct owners owners = owners_of(sums, config, now_ns);
    struct quota_uses all = add_up(sums, now_ns);
    pthread_mutex_unlock(&sums->mutex);
    quota_uses_encode(&all, out);
    quota_uses_deinit(&all);
    free((void *)owners.told);
    return owners.silent_count;
}
