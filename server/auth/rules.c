/* How a server obtains, confirms and stores its access rules. See auth.h.
 *
 * A shard migrates only to a group that has its source's rules. After a forced recovery, rules come
 * only from the controllers. A server without rules still answers health checks, and an empty
 * replica reports its status. It waits for rules even without the TLS flags, unless it already ran
 * without TLS and authorization. After a restart, a replica withholds denials until it hears a
 * peer, for up to three seconds, and a node until it reaches the controllers. */
#include "server/auth/auth_internal.h"

#include "base/log.h"
#include <inttypes.h>
#include <openssl/sha.h>
#include <stdlib.h>

#define SAVE_RETRY_NS (5 * NS_PER_S)
#define SPARE_KEPT_NS (60 * NS_PER_S)
/* A group that was bootstrapped with fewer members has probably grown beyond --peers. */
enum { PEERS_COMPLETE = 3 };

static struct rules_stamp stamp_of(const struct roles *roles)
{
    uint8_t secret[sizeof(roles->secret)];
    uint8_t hash[SHA256_DIGEST_LENGTH] = {0};
    if (roles->secret != 0) {
        store_u64(secret, roles->secret);
        (void)SHA256(secret, sizeof(secret), hash);
    }
    return (struct rules_stamp){.enabled = roles->enabled,
                                .version = roles->version,
                                .foundation = roles->foundation,
                                .inherited_version = roles->inherited_version,
                                .secret_hash = load_u64(hash)};
}

/* ---- publishing, with take_mutex held ---- */

static void renumber(struct auth *auth)
{
    const struct roles *roles = &auth->rules->roles;
    bool asked = roles->enabled || auth->audit_always || auth->uses_tls || !auth->confirmed;
    auth->number = auth->number == UINT32_MAX ? 1 : auth->number + 1;
    atomic_store_explicit(&auth->guard.rules, asked ? auth->number : 0, memory_order_release);
}

/* The list of hosts in the rules overrides flags and configs, which may name hosts that have left. */
static void list_servers(const struct auth *auth, struct rules *rules)
{
    const struct hosts *hosts = &rules->roles.hosts;
    struct servers left = {0};
    for (uint32_t i = 0; i < hosts->count; i++) {
        const struct host *host = &hosts->items[i];
        if (host->left_version != 0) {
            servers_add_host(&left, host->name);
        } else if (host->group_id != auth->group_id ||
                   !servers_have(&auth->former_members, host->name)) {
            servers_add_host(&rules->servers, host->name);
        }
    }
    servers_merge(&rules->servers, &auth->known[AUTH_FROM_MEMBERS], NULL);
    servers_merge(&rules->servers, &auth->known[AUTH_FROM_PEERS], &left);
    /* An empty controller cannot know which hosts in --join have been removed. */
    servers_merge(&rules->servers,
                  &auth->known[rules->awaits_leader ? AUTH_FROM_NODE : AUTH_FROM_JOIN], &left);
    if (hosts->count == 0) {
        servers_merge(&rules->servers, &auth->known[AUTH_FROM_CONTROLLERS], NULL);
        servers_merge(&rules->servers, &auth->known[AUTH_FROM_CONFIG], NULL);
    }
    servers_deinit(&left);
}

static void drop_spare(struct auth *auth)
{
    if (auth->spare != NULL) {
        rules_unref(auth->spare);
        auth->spare = NULL;
    }
}

/* gives a copy of the rules in use. */
static struct roles copy_roles(struct auth *auth)
{
    const struct roles *present = &auth->rules->roles;
    struct roles roles = {0};
    bool is_copied = false;
    /* The spare is not published, so no reader can arrive. */
    if (auth->spare != NULL && atomic_load(&auth->spare->references) == 1) {
        roles = auth->spare->roles;
        roles_init(&auth->spare->roles);
        const struct roles_span span = {roles.version, present->version};
        roles_deltas_apply(&roles, roles_history_find(&auth->history, span), NULL);
        is_copied = roles.version == present->version;
    }
    drop_spare(auth);
    if (!is_copied) {
        roles_deinit(&roles);
        roles_copy(&roles, present);
    }
    return roles;
}

/* takes `roles` */
static void publish(struct auth *auth, struct roles roles)
{
    struct rules *next = mem_calloc(1, sizeof(*next));
    atomic_init(&next->references, 1);
    next->roles = roles;
    next->auth = auth;
    next->stamp = stamp_of(&roles);
    next->confirmed = auth->confirmed;
    next->has_members = auth->known[AUTH_FROM_MEMBERS].count > 0;
    /* A new replica of a group learns the hosts from the controllers instead. */
    next->awaits_leader =
        auth->is_controller && !next->has_members && auth->peer_count < PEERS_COMPLETE;
    next->is_empty = !roles.enabled && auth->known[AUTH_FROM_CONFIG].count == 0;
    list_servers(auth, next);

    pthread_mutex_lock(&auth->mutex);
    struct rules *former = auth->rules;
    auth->rules = next;
    pthread_mutex_unlock(&auth->mutex);
    renumber(auth);
    atomic_store_explicit(&auth->quotas, next->roles.quotas.count > 0 ? auth->number : 0,
                          memory_order_release);
    drop_spare(auth);
    auth->spare = former;
    auth->spare_ns = clock_now_ns(auth->clock);
}

static void log_taken(const struct roles *roles, const char *source)
{
    log_event(LOG_INFO, "roles.taken",
              "version=%" PRIu64 " enabled=%d users=%u roles=%u quotas=%u from=%s", roles->version,
              roles->enabled, roles->user_count, roles->role_count, roles->quotas.count, source);
}

/* Moves the content of `roles`. */
static void adopt(struct auth *auth, struct roles *roles, const char *source)
{
    log_taken(roles, source);
    publish(auth, *roles);
    roles_init(roles);
    drop_spare(auth);
    roles_history_clear(&auth->history);
}

/* False: none of them continues the rules in use. */
static bool apply_deltas(struct auth *auth, struct bytes list, const char *source)
{
    if (!roles_deltas_continue(&auth->rules->roles, list)) {
        return false;
    }
    struct roles roles = copy_roles(auth);
    roles_deltas_apply(&roles, list, &auth->history);
    log_taken(&roles, source);
    publish(auth, roles);
    return true;
}

static void confirm(struct auth *auth)
{
    if (!auth->confirmed) {
        auth->confirmed = true;
        publish(auth, copy_roles(auth));
        log_event(LOG_INFO, "roles.confirmed", "version=%" PRIu64, auth->rules->roles.version);
    }
}

/* ---- which rules win ---- */

struct rules_stamp auth__stamp(const struct rules *rules)
{
    struct rules_stamp stamp = rules->stamp;
    stamp.confirmed = rules->confirmed;
    stamp.provisional = atomic_load(&rules->auth->provisional);
    return stamp;
}

/* A controller's rules come from its group's log, so a higher version always follows. */
static bool follows(const struct auth *auth, const struct rules_stamp *next,
                    const struct rules_stamp *known)
{
    const struct roles a = {.version = next->version,
                            .foundation = next->foundation,
                            .inherited_version = next->inherited_version,
                            .secret = next->secret_hash};
    const struct roles b = {.version = known->version,
                            .foundation = known->foundation,
                            .enabled = known->enabled,
                            .secret = known->secret_hash};
    return auth->is_controller ? a.version > b.version : roles_follow(&a, &b);
}

/* An empty replica accepts the rules of any controllers. If those had lost the rules that its group
 * enforces, the group's rules win although they are older. */
static bool is_superseded(const struct auth *auth, const struct rules_stamp *own,
                          const struct rules_stamp *other)
{
    if (own->version <= other->version) {
        return follows(auth, other, own);
    }
    return !follows(auth, own, other) && (own->provisional || own->inherited_version == 0);
}

bool auth__needs(const struct auth *auth, const struct rules_stamp *own,
                 const struct rules_stamp *other)
{
    return other->confirmed && (!own->confirmed || is_superseded(auth, own, other));
}

/* ---- receiving ---- */

static bool decode(struct bytes bytes, struct roles *out)
{
    roles_init(out);
    int error = roles_decode(bytes, out);
    if (error != 0) {
        log_event(LOG_ERROR, "roles.unreadable", "bytes=%zu", bytes.size);
    }
    return error == 0;
}

/* With take_mutex held. Adopts the controllers' rules if they follow those in use. */
static void weigh_offer(struct auth *auth)
{
    const struct rules_stamp next = stamp_of(&auth->offered);
    const struct rules_stamp known = auth__stamp(auth->rules);
    if (follows(auth, &next, &known)) {
        adopt(auth, &auth->offered, "controllers");
    } else if (next.version > known.version) {
        log_event(LOG_WARN, "roles.not_followed",
                  "version=%" PRIu64 " goes_on_with=%" PRIu64 " text=\"the controllers have lost "
                  "these access rules; run 'shardctl auth restore'\"",
                  next.version, known.version);
    }
    if (auth->is_controller || next.version == auth->rules->roles.version) {
        roles_deinit(&auth->offered);
        auth->has_offered = false;
    }
}

void auth_take_roles(struct auth *auth, struct bytes roles)
{
    struct reader list = reader_of(roles);
    struct roles_update first = {.kind = ROLES_UPDATE_FULL, .body = roles};
    struct bytes deltas = BYTES_EMPTY;
    if (roles_message_is_list(roles) && roles_update_next(&list, &first)) {
        deltas = roles;
    }
    struct roles decoded = {0};
    if (first.kind == ROLES_UPDATE_FULL && !decode(first.body, &decoded)) {
        return;
    }
    pthread_mutex_lock(&auth->take_mutex);
    if (first.kind == ROLES_UPDATE_FULL) {
        roles_deinit(&auth->offered);
        auth->offered = decoded;
        auth->has_offered = true;
    }
    (void)apply_deltas(auth, deltas, "controllers"); /* a peer may have been faster */
    if (auth->has_offered) {
        roles_deltas_apply(&auth->offered, deltas, NULL);
        weigh_offer(auth);
    }
    pthread_mutex_unlock(&auth->take_mutex);
    auth_save(auth);
}

static bool take_deltas_from_peer(struct auth *auth, struct bytes list)
{
    pthread_mutex_lock(&auth->take_mutex);
    if (auth->confirmed) {
        (void)apply_deltas(auth, list, "peer");
    }
    bool has_all = auth->confirmed && auth->rules->roles.version >= roles_message_version(list);
    pthread_mutex_unlock(&auth->take_mutex);
    return has_all;
}

bool auth__take_from_peer(struct auth *auth, struct bytes roles)
{
    if (roles_message_is_list(roles)) {
        return take_deltas_from_peer(auth, roles);
    }
    struct roles decoded;
    if (!decode(roles, &decoded)) {
        return false;
    }
    pthread_mutex_lock(&auth->take_mutex);
    const struct rules_stamp other = stamp_of(&decoded);
    const struct rules_stamp own = auth__stamp(auth->rules);
    if (is_superseded(auth, &own, &other)) {
        if (!auth->has_offered && !auth->is_controller) {
            auth->offered = copy_roles(auth);
            auth->has_offered = true;
        }
        adopt(auth, &decoded, "peer");
    }
    confirm(auth);
    pthread_mutex_unlock(&auth->take_mutex);
    roles_deinit(&decoded);
    return true;
}

bool auth__copy_deltas(struct auth *auth, struct roles_span span, struct buf *out)
{
    pthread_mutex_lock(&auth->take_mutex);
    struct bytes deltas = roles_history_find(&auth->history, span);
    buf_append_bytes(out, deltas);
    pthread_mutex_unlock(&auth->take_mutex);
    return deltas.size > 0;
}

void auth_confirm(struct auth *auth, enum auth_evidence evidence)
{
    pthread_mutex_lock(&auth->take_mutex);
    bool enough = true;
    switch (evidence) {
    case AUTH_OWN_CONTROLLERS:
        break;
    case AUTH_NEW_CONTROLLERS:
        enough = auth->loaded == RULES_FILE_OUTDATED || auth->rules->roles.enabled;
        break;
    case AUTH_OLD_RELEASE:
        enough = auth->loaded == RULES_FILE_MISSING;
        break;
    }
    if (enough) {
        confirm(auth);
    }
    pthread_mutex_unlock(&auth->take_mutex);
}

void auth__renumber(struct auth *auth)
{
    pthread_mutex_lock(&auth->take_mutex);
    renumber(auth);
    pthread_mutex_unlock(&auth->take_mutex);
}

void auth_know_servers(struct auth *auth, enum auth_source source, const char *const *addresses,
                       size_t count)
{
    struct servers servers = {0};
    for (size_t i = 0; i < count; i++) {
        servers_add(&servers, addresses[i]);
    }
    pthread_mutex_lock(&auth->take_mutex);
    if (servers_equal(&servers, &auth->known[source])) {
        servers_deinit(&servers);
    } else {
        auth->peer_count = source == AUTH_FROM_PEERS ? count : auth->peer_count;
        servers_deinit(&auth->known[source]);
        auth->known[source] = servers;
        servers_merge(&auth->former_members, &auth->known[AUTH_FROM_MEMBERS], NULL);
        publish(auth, copy_roles(auth));
    }
    pthread_mutex_unlock(&auth->take_mutex);
}

void auth_know_config(struct auth *auth, const struct config *config)
{
    size_t count = 0;
    for (uint32_t i = 0; i < config->group_count; i++) {
        count += config->groups[i].replica_count;
    }
    const char **addresses = mem_calloc(count + 1, sizeof(*addresses));
    count = 0;
    for (uint32_t i = 0; i < config->group_count; i++) {
        for (uint32_t k = 0; k < config->groups[i].replica_count; k++) {
            addresses[count++] = config->groups[i].replicas[k].address;
        }
    }
    auth_know_servers(auth, AUTH_FROM_CONFIG, addresses, count);
    free(addresses);
}

/* ---- reading ---- */

bool auth_is_confirmed(struct auth *auth)
{
    struct rules *rules = rules_ref(auth);
    bool confirmed = rules->confirmed;
    rules_unref(rules);
    return confirmed;
}

uint64_t auth_roles_version(struct auth *auth)
{
    return atomic_load(&auth->saved_version);
}

void auth_read_roles(struct auth *auth, void (*read)(void *context, const struct roles *roles),
                     void *context)
{
    struct rules *rules = rules_ref(auth);
    read(context, &rules->roles);
    rules_unref(rules);
}

const _Atomic uint32_t *auth_quotas_number(struct auth *auth)
{
    return &auth->quotas;
}

/* ---- the disk ---- */

/* takes the reference to `rules`, early if it can: a reader of the spare forces a copy. */
static int save(struct auth *auth, struct rules *rules)
{
    const struct roles_span span = {auth_roles_version(auth), rules->roles.version};
    struct buf deltas = {0};
    int error = 0;
    if (auth__copy_deltas(auth, span, &deltas) && deltas.size <= auth->journal.free_bytes) {
        rules_unref(rules);
        error = rules_file_append(auth->vfs, auth->dir, &auth->journal, buf_view(&deltas));
    } else {
        error = rules_file_restart(auth->vfs, auth->dir, &rules->roles, &auth->journal);
        rules_unref(rules);
    }
    buf_deinit(&deltas);
    return error;
}

static void expire_spare(struct auth *auth, uint64_t now_ns)
{
    pthread_mutex_lock(&auth->take_mutex);
    if (now_ns >= auth->spare_ns + SPARE_KEPT_NS) {
        drop_spare(auth);
    }
    pthread_mutex_unlock(&auth->take_mutex);
}

void auth_save(struct auth *auth)
{
    pthread_mutex_lock(&auth->save_mutex);
    uint64_t now_ns = clock_now_ns(auth->clock);
    expire_spare(auth, now_ns);
    struct rules *rules = rules_ref(auth);
    uint64_t version = rules->roles.version;
    bool retry = auth->save_failed_ns != 0 && now_ns - auth->save_failed_ns >= SAVE_RETRY_NS;
    bool is_due =
        rules->confirmed && (!auth->saved || retry || version != auth_roles_version(auth));
    if (!is_due) {
        rules_unref(rules);
    }
    if (is_due) {
        int error = save(auth, rules);
        if (error != 0) {
            log_event(LOG_ERROR, "roles.not_saved", "error=%s", err_name(error));
        }
        auth->save_failed_ns = error != 0 ? now_ns : 0;
        auth->saved = true;
        atomic_store(&auth->saved_version, version);
    } else if (!auth->saved && auth->loaded == RULES_FILE_MISSING && !auth->invalidated) {
        /* Otherwise a restart could mistake this disk for one of an older release. */
        rules_file_invalidate(auth->vfs, auth->dir);
        auth->invalidated = true;
    }
    pthread_mutex_unlock(&auth->save_mutex);
}

void auth__load(struct auth *auth)
{
    struct roles roles;
    roles_init(&roles);
    auth->loaded = rules_file_load(auth->vfs, auth->dir, &roles);
    /* Authorization cannot be enabled without TLS, so such a server waits only if it has lost its
     * rules: they may date from a run with TLS. */
    bool lost = auth->loaded == RULES_FILE_CORRUPT || auth->loaded == RULES_FILE_MISMATCH;
    auth->confirmed = auth->loaded == RULES_FILE_VALID || (!auth->uses_tls && !lost);
    if (!auth->confirmed && auth->loaded != RULES_FILE_OUTDATED) {
        roles_deinit(&roles);
        atomic_store(&auth->provisional, true);
    }
    if (!auth->confirmed && auth->loaded != RULES_FILE_MISSING) {
        log_event(LOG_WARN, "roles.not_trusted",
                  "data=%s text=\"the stored access rules are missing, corrupt or outdated; calls "
                  "are refused until another replica or the controllers send them\"",
                  auth->dir);
    }
    auth->saved = auth->loaded == RULES_FILE_VALID;
    atomic_store(&auth->saved_version, roles.version);
    publish(auth, roles);
}
