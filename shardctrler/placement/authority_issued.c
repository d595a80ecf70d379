/* Remembers the certificates of users, for expiry warnings and to check a rotation.
 *
 * Many TLS clients check only a server's host name, and none has the revocation list. So a worker's
 * certificate *reserves* its host against nodes until it expires or its CA is retired.
 *
 * Beyond RECORDS_MAX, a *summary* {ca, count, expires_at_ms, last_ms} replaces the records of one CA
 * that expire in the same month. It raises alerts and blocks a rotation like any record. */
#include "shardctrler/placement/authority.h"

#include "cluster/policy/user_names.h"
#include "server/auth/servers.h"

#include <openssl/crypto.h>

enum { RECORDS_MAX = 4096, RECORD_BYTES_MAX = 640 };
enum { RECORDS_KEPT = 256 }; /* even if obsolete, because a clock or a revocation may be wrong */
static_assert(RECORDS_MAX * RECORD_BYTES_MAX <= TOPOLOGY_SECTION_BYTES_MAX / 3 * 2,
              "pins and summaries need the rest");
#define MONTH_MS         (30 * ISSUER_DAY_MS)
#define EXPIRED_SHOWN_MS (7 * ISSUER_DAY_MS)

static bool same(const json_t *a, const json_t *b, const char *field)
{
    return strcmp(json_text(a, field), json_text(b, field)) == 0;
}

static uint64_t expiry(const json_t *record)
{
    return json_uint(record, "expires_at_ms");
}

static bool is_summary(const json_t *record)
{
    return json_uint(record, "count") != 0;
}

static uint64_t last_expiry(const json_t *record)
{
    return is_summary(record) ? json_uint(record, "last_ms") : expiry(record);
}

static bool is_retired(const struct placement *placement, const json_t *record)
{
    return ca_ids_contain(json_object_get(placement->authority->section, "retired"),
                          json_text(record, "ca"));
}

static bool reserves_host(const struct placement *placement, const json_t *record)
{
    return json_text(record, "host")[0] != '\0' && expiry(record) > placement__wall_ms() &&
           !is_retired(placement, record);
}

const json_t *authority_find_worker(const struct placement *placement, const json_t *records,
                                    const char *address)
{
    const json_t *found = NULL;
    struct servers servers = {0};
    servers_add(&servers, address);
    for (size_t i = 0; i < json_array_size(records); i++) {
        const json_t *record = json_array_get(records, i);
        const struct rpc_caller worker = {.is_certified = true,
                                          .common_name = json_text(record, "host")};
        found =
            reserves_host(placement, record) && servers_know(&servers, &worker) ? record : found;
    }
    servers_deinit(&servers);
    return found;
}

int authority_check_unreserved(const struct placement *placement, struct request *request,
                               const char *address)
{
    const json_t *records = json_object_get(authority_of(placement)->section, "issued");
    const json_t *worker = authority_find_worker(placement, records, address);
    if (worker == NULL || authority_unmanaged_node(placement, true) != NULL) {
        return 0;
    }
    return placement__refuse(request, ERR_EXISTS,
                             "worker '%.64s' has an unexpired certificate for this host; give the "
                             "node another name or address with --listen, or rotate the CA",
                             json_text(worker, "user"));
}

/* An expired certificate counts as renewed if its user has a later one, even for another key. */
static bool is_needed(const json_t *record, bool has_later, const struct roles *roles)
{
    uint64_t now_ms = placement__wall_ms();
    struct certificate_id id;
    if (last_expiry(record) + EXPIRED_SHOWN_MS <= now_ms) {
        return false;
    }
    if (is_summary(record)) {
        return true;
    }
    if (json_flag(record, "renewed") || (has_later && expiry(record) <= now_ms) ||
        roles_find_user(roles, json_text(record, "user")) == NULL ||
        !certificate_id_of_serial(json_text(record, "serial"), &id)) {
        return false;
    }
    id.has_key = OPENSSL_hexstr2buf_ex(id.key_hash, sizeof(id.key_hash), NULL,
                                       json_text(record, "key"), '\0') == 1;
    return !revocations_contain(&roles->revoked, &id);
}

/* A pass over the records that sets a flag for each. */
struct survey {
    const struct placement *placement;
    const json_t *records;
    bool *flags;
};

/* gives the flags */
static bool *survey_records(const struct placement *placement, const json_t *records,
                            void (*flag)(void *survey, const struct roles *roles))
{
    struct survey survey = {placement, records,
                            mem_calloc(json_array_size(records) + 1, sizeof(bool))};
    config_machine_read_roles(placement->options.machine, flag, &survey);
    return survey.flags;
}

static void flag_needed(void *context, const struct roles *roles)
{
    const struct survey *survey = context;
    json_t *users = json_object();
    for (size_t i = json_array_size(survey->records); i-- > 0;) {
        const json_t *record = json_array_get(survey->records, i);
        const char *user = json_text(record, "user");
        survey->flags[i] = !is_retired(survey->placement, record) &&
                           is_needed(record, json_flag(users, user), roles);
        (void)json_object_set_new(users, user, json_true());
    }
    json_decref(users);
}

/* gives a flag for each record: whether an application may depend on its certificate. */
static bool *find_needed(const struct placement *placement, const json_t *records)
{
    (void)authority_of(placement); /* loads it before the machine is locked */
    return survey_records(placement, records, flag_needed);
}

static void supersede(json_t *records, const json_t *record)
{
    for (size_t i = json_array_size(records); !json_flag(record, "renewed") && i-- > 0;) {
        json_t *other = json_array_get(records, i);
        if (is_summary(other) || !same(record, other, "user") || !same(record, other, "key")) {
            continue;
        }
        if (json_text(other, "host")[0] != '\0' &&
            !(same(record, other, "host") && expiry(record) >= expiry(other))) {
            (void)json_object_set_new(other, "renewed", json_true());
        } else {
            (void)json_array_remove(records, i);
        }
    }
}

static void insert(json_t *records, json_t *record)
{
    size_t slot = json_array_size(records);
    while (slot > 0 && expiry(json_array_get(records, slot - 1)) > expiry(record)) {
        slot--;
    }
    (void)json_array_insert(records, slot, record);
}

static void drop_one_obsolete(const struct placement *placement, json_t *records)
{
    bool *needed = find_needed(placement, records);
    size_t i = 0;
    while (i < json_array_size(records) &&
           (needed[i] || reserves_host(placement, json_array_get(records, i)))) {
        i++;
    }
    (void)json_array_remove(records, i);
    free(needed);
}

static void summarize(json_t *summaries, const json_t *record)
{
    uint64_t count = is_summary(record) ? json_uint(record, "count") : 1;
    uint64_t first_ms = expiry(record);
    uint64_t last_ms = last_expiry(record);
    char name[64];
    (void)snprintf(name, sizeof(name), "%ju %.16s", (uintmax_t)(first_ms / MONTH_MS),
                   json_text(record, "ca"));
    const json_t *known = json_object_get(summaries, name);
    if (known != NULL) {
        count += json_uint(known, "count");
        first_ms = expiry(known) < first_ms ? expiry(known) : first_ms;
        last_ms = last_expiry(known) > last_ms ? last_expiry(known) : last_ms;
    }
    (void)json_object_set_new(summaries, name,
                              json_pack("{s:s, s:I, s:I, s:I}", "ca", json_text(record, "ca"),
                                        "count", (json_int_t)count, "expires_at_ms",
                                        (json_int_t)first_ms, "last_ms", (json_int_t)last_ms));
}

/* Summarizes the records that expire last. False: too many records reserve a host. */
static bool compact(const struct placement *placement, json_t *records)
{
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(records); i++) {
        count += !is_summary(json_array_get(records, i));
    }
    json_t *summaries = json_object();
    for (size_t i = json_array_size(records); i-- > 0;) {
        const json_t *record = json_array_get(records, i);
        if (is_summary(record) || (count > RECORDS_MAX && !reserves_host(placement, record))) {
            count -= !is_summary(record);
            summarize(summaries, record);
            (void)json_array_remove(records, i);
        }
    }
    for (void *at = json_object_iter(summaries); at != NULL;
         at = json_object_iter_next(summaries, at)) {
        insert(records, json_object_iter_value(at));
    }
    json_decref(summaries);
    return count <= RECORDS_MAX;
}

int authority_add_records(const struct placement *placement, struct request *request,
                          const json_t *records)
{
    json_t *issued = json_object_get(authority_of(placement)->section, "issued");
    if (json_array_size(records) > (size_t)2 * RECORDS_MAX) {
        placement->authority->version = 0;
        return placement__refuse(request, ERR_INVALID, "the list of certificates is too long");
    }
    for (size_t i = 0; i < json_array_size(records); i++) {
        supersede(issued, json_array_get(records, i));
    }
    if (json_array_size(issued) >= RECORDS_KEPT) {
        drop_one_obsolete(placement, issued);
    }
    for (size_t i = 0; i < json_array_size(records); i++) {
        json_t *record = json_array_get(records, i);
        if (json_is_object(record) &&
            json_dumpb(record, NULL, 0, JSON_COMPACT) <= RECORD_BYTES_MAX) {
            insert(issued, record);
        }
    }
    if (compact(placement, issued)) {
        return 0;
    }
    placement->authority->version = 0;
    return placement__refuse(
        request, ERR_TABLE_FULL,
        "the list of workers' certificates is full; renew a certificate in its "
        "directory, wait until one expires, or rotate the CA");
}

static void forget(const struct placement *placement, const char *serial)
{
    json_t *records = json_object_get(authority_of(placement)->section, "issued");
    for (size_t i = json_array_size(records); i-- > 0;) {
        const json_t *record = json_array_get(records, i);
        if (strcmp(json_text(record, "serial"), serial) == 0 && !is_summary(record) &&
            !reserves_host(placement, record)) {
            (void)json_array_remove(records, i);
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

static void flag_deleted_users(void *context, const struct roles *roles)
{
    const struct survey *survey = context;
    for (size_t i = 0; i < json_array_size(survey->records); i++) {
        const char *user = json_text(json_array_get(survey->records, i), "user");
        survey->flags[i] = user[0] != '\0' && roles_find_user(roles, user) == NULL;
    }
}

void authority_retire_names(struct placement *placement)
{
    uint64_t version = config_machine_roles_version(placement->options.machine);
    if (authority_of(placement)->retired_version == version) {
        return;
    }
    json_t *records = json_incref(json_object_get(placement->authority->section, "issued"));
    struct roles roles;
    int error = 0;
    bool *is_deleted = survey_records(placement, records, flag_deleted_users);
    config_machine_roles_excerpt(placement->options.machine, &(struct roles_filter){0}, &roles);
    for (size_t i = 0; i < json_array_size(records) && error == 0; i++) {
        const char *user = json_text(json_array_get(records, i), "user");
        if (is_deleted[i] && user_names_needs_entry(&roles, user)) {
            const struct certificate_id entry = user_names_entry(user);
            error = placement__revoke(placement, &entry);
            error = error != 0 ? error : revocations_add(&roles.revoked, &entry);
        }
    }
    placement->authority->retired_version = error == 0 || error == ERR_TABLE_FULL ? version : 0;
    roles_deinit(&roles);
    free(is_deleted);
    json_decref(records);
}

json_t *authority_issued_json(const struct placement *placement)
{
    const struct authority *authority = authority_of(placement);
    const json_t *records = json_object_get(authority->section, "issued");
    json_t *array = json_array();
    if (json_array_size(records) == 0) {
        return array;
    }
    bool *needed = find_needed(placement, records);
    for (size_t i = 0; i < json_array_size(records); i++) {
        const json_t *record = json_array_get(records, i);
        if (needed[i]) {
            bool is_old = authority_is_in(authority, "reissue") &&
                          strcmp(json_text(record, "ca"), authority->user_ca.text) != 0 &&
                          last_expiry(record) > placement__wall_ms();
            (void)json_array_append_new(
                array, json_pack("{s:s, s:I, s:s, s:b, s:O*}", "user", json_text(record, "user"),
                                 "expires_at_ms", (json_int_t)expiry(record), "serial",
                                 json_text(record, "serial"), "needs_reissue", is_old, "count",
                                 json_object_get(record, "count")));
        }
    }
    free(needed);
    return array;
}
