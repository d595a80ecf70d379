/* Remembers the certificates of users, for expiry warnings and to check a rotation.
 *
 * Many TLS clients check only a server's host name, and none has the revocation list. So a worker's
 * certificate *reserves* its host against nodes until it expires or its CA is retired.
 *
 * Beyond ISSUED_MAX, a summary replaces the records of one CA that expire in the same month. It
 * raises alerts and blocks a rotation like any record. */
#include "shardctrler/placement/authority.h"

#include "cluster/policy/user_names.h"
#include "server/auth/servers.h"

#include <openssl/crypto.h>

enum { REPORTED_MAX = 100 };
enum { RECORDS_KEPT = 256 }; /* even if obsolete, because a clock or a revocation may be wrong */
static_assert(ISSUED_MAX_V0_4 * ISSUED_RECORD_BYTES_MAX <= TOPOLOGY_SECTION_BYTES_MAX / 3 * 2,
              "pins and summaries need the rest");
static_assert(ISSUED_MAX * ISSUED_RECORD_BYTES_MAX < ISSUED_BYTES_MAX &&
                  (size_t)ISSUED_BYTES_MAX < NODE_COMMAND_BYTES_MAX,
              "a restore imports all records with one request and one command");
#define MONTH_MS         (30 * ISSUER_DAY_MS)
#define EXPIRED_SHOWN_MS (7 * ISSUER_DAY_MS)

static struct issued_list *list_of(const struct placement *placement)
{
    return &authority_of(placement)->issued;
}

static bool reserves_host(const struct placement *placement, const struct issued *record)
{
    return record->host[0] != '\0' && record->expires_ms > placement__wall_ms() &&
           !ca_ids_contain(json_object_get(placement->authority->section, "retired"), record->ca);
}

static bool reserves(const struct placement *placement, const struct issued *record,
                     const char *address)
{
    if (!reserves_host(placement, record)) {
        return false;
    }
    struct servers servers = {0};
    servers_add(&servers, address);
    bool is_named = servers_know(
        &servers, &(struct rpc_caller){.is_certified = true, .common_name = record->host});
    servers_deinit(&servers);
    return is_named;
}

bool authority_has_worker(const struct placement *placement, const json_t *records,
                          const char *address)
{
    bool found = false;
    for (size_t i = 0; i < json_array_size(records) && !found; i++) {
        const struct issued record = issued_of_json(json_array_get(records, i));
        found = reserves(placement, &record, address);
    }
    return found;
}

int authority_check_unreserved(const struct placement *placement, struct request *request,
                               const char *address)
{
    const struct issued_list *list = list_of(placement);
    const struct issued *worker = NULL;
    for (size_t i = list->records.count; worker == NULL && i-- > 0;) {
        const struct issued *record = list->records.items[i];
        worker = reserves(placement, record, address) ? record : NULL;
    }
    if (worker == NULL || authority_unmanaged_node(placement, true) != NULL) {
        return 0;
    }
    return placement__refuse(request, ERR_EXISTS,
                             "worker '%.64s' has an unexpired certificate for this host; give the "
                             "node another name or address with --listen, or rotate the CA",
                             worker->user);
}

/* ---- which records are obsolete ---- */

/* A pass over the records that sets a flag for each. */
struct survey {
    const struct issued_list *list;
    const json_t *retired;
    uint64_t withdrawal_version;
    bool *flags;
};

/* gives the flags */
static bool *survey_records(const struct placement *placement,
                            void (*flag)(void *survey, const struct roles *roles))
{
    const struct authority *authority = authority_of(placement); /* before the machine is locked */
    struct survey survey = {&authority->issued, json_object_get(authority->section, "retired"),
                            config_machine_withdrawal_version(placement->options.machine),
                            mem_calloc(authority->issued.records.count + 1, sizeof(bool))};
    config_machine_read_roles(placement->options.machine, flag, &survey);
    return survey.flags;
}

/* Whether the rules accept the certificate. It remembers a yes, so that most passes look up nothing. */
static bool is_valid(const struct survey *survey, struct issued *record, const struct roles *roles)
{
    if (record->valid_version != 0 && record->valid_version >= survey->withdrawal_version) {
        return true;
    }
    bool is_accepted = record->certificate.serial[0] != '\0' &&
                       roles_find_user(roles, record->user) != NULL &&
                       !revocations_contain(&roles->revoked, &record->certificate);
    record->valid_version = is_accepted ? roles->version : 0;
    return is_accepted;
}

/* Flags the records whose certificates an application may depend on. An expired certificate counts
 * as renewed if its user has a later one, even for another key. */
static void flag_needed(void *context, const struct roles *roles)
{
    const struct survey *survey = context;
    uint64_t now_ms = placement__wall_ms();
    json_t *expired = json_object(); /* user -> index of its last flagged record that has expired */
    for (size_t i = 0; i < survey->list->records.count; i++) {
        struct issued *record = survey->list->records.items[i];
        const json_t *earlier =
            json_object_size(expired) > 0 ? json_object_get(expired, record->user) : NULL;
        if (earlier != NULL) {
            survey->flags[json_integer_value(earlier)] = false;
        }
        survey->flags[i] =
            record->last_ms + EXPIRED_SHOWN_MS > now_ms &&
            !ca_ids_contain(survey->retired, record->ca) &&
            (record->count != 0 || (!record->is_renewed && is_valid(survey, record, roles)));
        if (survey->flags[i] && record->count == 0 && record->expires_ms <= now_ms) {
            (void)json_object_set_new(expired, record->user, json_integer((json_int_t)i));
        }
    }
    json_decref(expired);
}

/* ---- adding records ---- */

static void supersede(struct issued_list *list, const struct issued *record)
{
    for (size_t i = list->records.count; !record->is_renewed && i-- > 0;) {
        const struct issued *other = list->records.items[i];
        if (other->count != 0 || !issued_has_same_key(record, other) ||
            strcmp(record->user, other->user) != 0) {
            continue;
        }
        if (other->host[0] != '\0' &&
            !(strcmp(record->host, other->host) == 0 && record->expires_ms >= other->expires_ms)) {
            issued_list_mark_renewed(list, i);
        } else {
            issued_list_remove(list, i);
        }
    }
}

static void drop_one_obsolete(const struct placement *placement, struct issued_list *list)
{
    bool *needed = survey_records(placement, flag_needed);
    for (size_t i = 0; i < list->records.count; i++) {
        if (!needed[i] && !reserves_host(placement, list->records.items[i])) {
            issued_list_remove(list, i);
            break;
        }
    }
    free(needed);
}

static void summarize(json_t *summaries, const struct issued *record)
{
    uint64_t count = record->count != 0 ? record->count : 1;
    uint64_t first_ms = record->expires_ms;
    uint64_t last_ms = record->last_ms;
    char name[64];
    (void)snprintf(name, sizeof(name), "%ju %.16s", (uintmax_t)(first_ms / MONTH_MS), record->ca);
    if (json_object_get(summaries, name) != NULL) {
        const struct issued known = issued_of_json(json_object_get(summaries, name));
        count += known.count;
        first_ms = known.expires_ms < first_ms ? known.expires_ms : first_ms;
        last_ms = known.last_ms > last_ms ? known.last_ms : last_ms;
    }
    (void)json_object_set_new(summaries, name,
                              json_pack("{s:s, s:I, s:I, s:I}", "ca", record->ca, "count",
                                        (json_int_t)count, "expires_at_ms", (json_int_t)first_ms,
                                        "last_ms", (json_int_t)last_ms));
}

/* Summarizes the records that expire last. False: too many records reserve a host. */
static bool compact(const struct placement *placement, struct issued_list *list, size_t count_max)
{
    if (list->records.count <= count_max) {
        return true;
    }
    size_t count = 0;
    for (size_t i = 0; i < list->records.count; i++) {
        count += list->records.items[i]->count == 0;
    }
    json_t *summaries = json_object();
    for (size_t i = list->records.count; i-- > 0;) {
        const struct issued *record = list->records.items[i];
        if (record->count != 0 || (count > count_max && !reserves_host(placement, record))) {
            count -= record->count == 0;
            summarize(summaries, record);
            issued_list_remove(list, i);
        }
    }
    for (void *at = json_object_iter(summaries); at != NULL;
         at = json_object_iter_next(summaries, at)) {
        issued_list_add(list, json_incref(json_object_iter_value(at)));
    }
    json_decref(summaries);
    return count <= count_max;
}

int authority_add_records(const struct placement *placement, struct request *request,
                          const json_t *records)
{
    struct issued_list *list = list_of(placement);
    size_t count_max = authority_uses_table(placement) ? ISSUED_MAX : ISSUED_MAX_V0_4;
    if (json_array_size(records) > 2 * count_max) {
        placement__unload_authority(placement->authority);
        return placement__refuse(request, ERR_INVALID, "the list of certificates is too long");
    }
    for (size_t i = 0; i < json_array_size(records); i++) {
        const struct issued record = issued_of_json(json_array_get(records, i));
        supersede(list, &record);
    }
    if (list->records.count >= RECORDS_KEPT) {
        drop_one_obsolete(placement, list);
    }
    for (size_t i = 0; i < json_array_size(records); i++) {
        json_t *record = json_array_get(records, i);
        if (json_is_object(record) &&
            json_dumpb(record, NULL, 0, JSON_COMPACT) <= ISSUED_RECORD_BYTES_MAX) {
            issued_list_add(list, json_incref(record));
        }
    }
    if (compact(placement, list, count_max)) {
        return 0;
    }
    placement__unload_authority(placement->authority);
    return placement__refuse(
        request, ERR_TABLE_FULL,
        "the list of workers' certificates is full; renew a certificate in its "
        "directory, wait until one expires, or rotate the CA");
}

static void forget(const struct placement *placement, const char *serial)
{
    struct issued_list *list = list_of(placement);
    for (size_t i = list->records.count; serial[0] != '\0' && i-- > 0;) {
        const struct issued *record = list->records.items[i];
        if (strcmp(record->certificate.serial, serial) == 0 && record->count == 0 &&
            !reserves_host(placement, record)) {
            issued_list_remove(list, i);
        }
    }
}

int authority_record(struct placement *placement, struct request *request, const char *user)
{
    struct certificate certificate;
    char key[2 * CERTIFICATE_KEY_HASH_BYTES + 1];
    struct bytes pem = bytes_of_string(json_text(request->reply, "certificate"));
    const struct issuer_summary summary = issuer_summarize(pem);
    const char *host = summary.host[0] != '\0' ? summary.host : NULL;
    if (!certificate_parse(pem, &certificate)) {
        return ERR_INVALID;
    }
    (void)OPENSSL_buf2hexstr_ex(key, sizeof(key), NULL, certificate.id.key_hash,
                                CERTIFICATE_KEY_HASH_BYTES, '\0');
    json_t *records =
        json_pack("[{s:s, s:s, s:s, s:s, s:I, s:s*}]", "user", user, "serial",
                  certificate.id.serial, "key", key, "ca", authority_of(placement)->user_ca.text,
                  "expires_at_ms", (json_int_t)certificate.expires_ms, "host", host);
    forget(placement, json_text(request->body, "replaces"));
    int error = authority_add_records(placement, request, records);
    json_decref(records);
    if (error != 0) {
        return error;
    }
    error = authority_commit(placement);
    /* Certificates are also needed during an upgrade. After a failover, the caller retries. */
    return error == 0 || error == ERR_UNSUPPORTED ? 0 : ERR_BUSY;
}

/* ---- reading ---- */

static void flag_deleted_users(void *context, const struct roles *roles)
{
    const struct survey *survey = context;
    for (size_t i = 0; i < survey->list->records.count; i++) {
        struct issued *record = survey->list->records.items[i];
        survey->flags[i] = !is_valid(survey, record, roles) && record->user[0] != '\0' &&
                           roles_find_user(roles, record->user) == NULL;
    }
}

void authority_retire_names(struct placement *placement)
{
    uint64_t version = config_machine_roles_version(placement->options.machine);
    if (authority_of(placement)->retired_version == version) {
        return;
    }
    const struct issued_list *list = list_of(placement);
    struct roles roles;
    int error = 0;
    bool *is_deleted = survey_records(placement, flag_deleted_users);
    config_machine_roles_excerpt(placement->options.machine, &(struct roles_filter){0}, &roles);
    for (size_t i = 0; i < list->records.count && error == 0; i++) {
        const char *user = list->records.items[i]->user;
        if (is_deleted[i] && user_names_needs_entry(&roles, user)) {
            const struct certificate_id entry = user_names_entry(user);
            error = placement__revoke(placement, &entry);
            error = error != 0 ? error : revocations_add(&roles.revoked, &entry);
        }
    }
    placement->authority->retired_version = error == 0 || error == ERR_TABLE_FULL ? version : 0;
    roles_deinit(&roles);
    free(is_deleted);
}

json_t *authority_issued_json(const struct placement *placement, uint64_t *omitted_count)
{
    bool *needed = survey_records(placement, flag_needed);
    const struct authority *authority = authority_of(placement);
    bool is_reissuing = authority_is_in(authority, "reissue");
    uint64_t now_ms = placement__wall_ms();
    json_t *array = json_array();
    *omitted_count = 0;
    for (size_t i = 0, old_count = 0; i < authority->issued.records.count; i++) {
        const struct issued *record = authority->issued.records.items[i];
        if (!needed[i]) {
            continue;
        }
        bool is_old = is_reissuing && strcmp(record->ca, authority->user_ca.text) != 0 &&
                      record->last_ms > now_ms;
        if ((is_old && old_count++ < REPORTED_MAX) || json_array_size(array) < REPORTED_MAX) {
            (void)json_array_append_new(
                array, json_pack("{s:s, s:I, s:s, s:b, s:O*}", "user", record->user,
                                 "expires_at_ms", (json_int_t)record->expires_ms, "serial",
                                 json_text(record->json, "serial"), "needs_reissue", is_old,
                                 "count", json_object_get(record->json, "count")));
        } else {
            *omitted_count += record->count != 0 ? record->count : 1;
        }
    }
    free(needed);
    return array;
}
