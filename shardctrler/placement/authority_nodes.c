/* Keeps the nodes' TLS files in step with the CA. A heartbeat reports the checksum of ca.pem, and its
 * connection shows the certificate that the node has loaded. */
#include "shardctrler/placement/authority.h"

#include "base/crc32c.h"

#include <inttypes.h>
#include <openssl/crypto.h>
#include <openssl/sha.h>

#define TEND_NS (500 * NS_PER_MS)
#define PUSH_NS (3 * NS_PER_S)
#define OFF_NS  (10 * NS_PER_S)
enum { PIN_HASH_BYTES = CERTIFICATE_KEY_HASH_BYTES, ID_TEXT_BYTES = 17 };
static_assert(3 * TOPOLOGY_NODES_MAX <= NODE_LINK_KEYS_MAX,
              "a node has up to three entries in the key list");

static const char *id_text(uint64_t node_id, char out[ID_TEXT_BYTES])
{
    (void)snprintf(out, ID_TEXT_BYTES, "%" PRIx64, node_id);
    return out;
}

static json_t *entry_of(const json_t *by_node, uint64_t node_id)
{
    char id[ID_TEXT_BYTES];
    return json_object_get(by_node, id_text(node_id, id));
}

static json_t *stored_pin(const struct authority *authority, uint64_t node_id)
{
    return entry_of(json_object_get(authority->section, "nodes"), node_id);
}

/* gives; NULL: `pem` is not a certificate. */
static json_t *create_pin(struct bytes pem, struct certificate *parsed)
{
    char hash[2 * PIN_HASH_BYTES + 1];
    if (!certificate_parse(pem, parsed)) {
        return NULL;
    }
    (void)OPENSSL_buf2hexstr_ex(hash, sizeof(hash), NULL, parsed->id.key_hash, PIN_HASH_BYTES,
                                '\0');
    return json_pack("[s, s]", hash, parsed->id.serial);
}

static bool is_managed(const json_t *seen)
{
    return json_is_integer(json_object_get(seen, "ca_crc"));
}

static bool is_in_step(const struct authority *authority, uint64_t node_id)
{
    const json_t *seen = entry_of(authority->seen, node_id);
    return is_managed(seen) &&
           (strcmp(json_text(seen, "ca"), authority->node_ca.text) == 0 ||
            authority_has_lost_key(authority)) &&
           json_uint(seen, "ca_crc") ==
               crc32c_extend(0, authority->bundle.data, authority->bundle.size);
}

const char *authority_unmanaged_node(const struct placement *placement, bool foreign)
{
    const struct authority *authority = authority_of(placement);
    for (size_t i = 0; i < placement->topology.nodes.count; i++) {
        const struct topology_node *node = &placement->topology.nodes.items[i];
        const json_t *seen = entry_of(authority->seen, node->id);
        if (seen != NULL && !is_managed(seen) &&
            !(foreign && ca_ids_contain(authority->ids, json_text(seen, "ca")))) {
            return node->address;
        }
    }
    return NULL;
}

const char *authority_lagging_node(const struct placement *placement)
{
    const struct authority *authority = authority_of(placement);
    const struct topology *topology = &placement->topology;
    uint64_t now_ns = clock_now_ns(clock_system());
    for (size_t i = 0; i < topology->nodes.count; i++) {
        const struct topology_node *node = &topology->nodes.items[i];
        const struct heartbeat *last = placement__find_heartbeat(placement, node->id);
        uint64_t silent_ns = now_ns - (last != NULL ? last->heard_ns : placement->leading_since_ns);
        if (!is_in_step(authority, node->id) &&
            (silent_ns < OFF_NS || stored_pin(authority, node->id) == NULL)) {
            return node->address;
        }
    }
    /* A silent node's replicas may still run. No group may lose its quorum by leaving them behind. */
    for (size_t first = 0, count = 0; first < topology->replicas.count; first += count) {
        const struct topology_replica *replicas =
            topology_group(topology, topology->replicas.items[first].group_id, &count);
        for (size_t i = 0, lagging = 0; i < count; i++) {
            lagging += !is_in_step(authority, replicas[i].node_id);
            if (2 * lagging >= count) {
                return topology_find_node(topology, replicas[i].node_id)->address;
            }
        }
    }
    return NULL;
}

static bool has_key_of(json_t *pins, const json_t *pin)
{
    for (void *at = json_object_iter(pins); at != NULL; at = json_object_iter_next(pins, at)) {
        if (json_equal(json_array_get(json_object_iter_value(at), 0), json_array_get(pin, 0))) {
            return true;
        }
    }
    return false;
}

static int revoke_pin(struct placement *placement, const json_t *pin)
{
    const char *hash = json_string_value(json_array_get(pin, 0));
    const char *serial = json_string_value(json_array_get(pin, 1));
    struct certificate_id id;
    if (hash == NULL || serial == NULL || !certificate_id_of_serial(serial, &id)) {
        return ERR_INVALID;
    }
    id.has_key = OPENSSL_hexstr2buf_ex(id.key_hash, sizeof(id.key_hash), NULL, hash, '\0') == 1;
    return placement__revoke(placement, &id);
}

int authority_revoke_former(struct placement *placement, json_t *former, json_t *pins)
{
    int error = 0;
    for (void *at = json_object_iter(former); at != NULL && error == 0;
         at = json_object_iter_next(former, at)) {
        uint64_t node_id = strtoull(json_object_iter_key(at), NULL, 16);
        const json_t *pin = json_object_iter_value(at);
        /* A node that now manages its own files may still use that key. */
        bool is_unpinned = entry_of(pins, node_id) == NULL &&
                           topology_find_node(&placement->topology, node_id) != NULL;
        bool is_current = json_equal(pin, entry_of(pins, node_id)) || has_key_of(pins, pin);
        error = is_unpinned || is_current ? 0 : revoke_pin(placement, pin);
    }
    return error;
}

static json_int_t instance_of(const struct placement *placement)
{
    return (json_int_t)node_foundation(placement->options.node);
}

static uint64_t count_recoveries(const struct placement *placement)
{
    const json_t *section = authority_of(placement)->section;
    json_int_t stored = json_integer_value(json_object_get(section, "instance"));
    return json_uint(section, "recoveries") + (stored != 0 && stored != instance_of(placement));
}

uint64_t authority_epoch(const struct placement *placement)
{
    /* Versions are Unix times in ms. The discarded log may have used any, so skip 557 years. */
    uint64_t epoch = config_machine_roles_version(placement->options.machine) +
                     (count_recoveries(placement) << 44);
    return epoch < ISSUER_EPOCH_MAX ? epoch : ISSUER_EPOCH_MAX;
}

int authority_pin_enrolled(struct placement *placement, const struct request *request)
{
    const struct authority *authority = authority_of(placement);
    uint64_t node_id = json_uint(request->body, "id");
    char id[ID_TEXT_BYTES];
    struct certificate parsed;
    const json_t *stored = stored_pin(authority, node_id);
    json_t *pin = create_pin(bytes_of_string(json_text(request->reply, "certificate")), &parsed);
    json_t *hash = json_array_get(pin, 0);
    int error = 0;
    if (!json_equal(hash, json_array_get(stored, 0))) {
        /* The request may be a clone's, so only a heartbeat replaces a pin. */
        bool is_first = stored == NULL && entry_of(authority->seen, node_id) == NULL;
        (void)json_object_set(json_object_get(authority->section, is_first ? "nodes" : "enrolled"),
                              id_text(node_id, id), is_first ? pin : hash);
        error = authority_commit(placement);
    }
    json_decref(pin);
    return error;
}

/* ---- the key list (server/auth/node_keys.h) ---- */

/* Whether the node may have enrolled with another key in the part of the log that a recovery lost. */
static bool is_unconfirmed(const struct placement *placement, uint64_t node_id)
{
    const struct authority *authority = authority_of(placement);
    const json_t *instance = json_object_get(authority->section, "instance");
    return entry_of(authority->seen, node_id) == NULL && stored_pin(authority, node_id) != NULL &&
           (json_integer_value(instance) != instance_of(placement) ||
            entry_of(json_object_get(authority->section, "unconfirmed"), node_id) != NULL);
}

static void append_key(struct buf *list, const json_t *hash)
{
    if (json_is_string(hash)) {
        buf_printf(list, "%.*s", 2 * NODE_LINK_KEY_BYTES, json_string_value(hash));
    }
}

static void append_name(struct buf *list, const char *address)
{
    char host[ADDRESS_BYTES_MAX];
    char name[ISSUER_NAME_BYTES_MAX];
    uint8_t hash[SHA256_DIGEST_LENGTH];
    topology_host(address, host);
    issuer_node_name(host, name);
    (void)SHA256((const uint8_t *)name, strlen(name), hash);
    for (size_t i = 0; i < NODE_LINK_KEY_BYTES; i++) {
        buf_printf(list, "%02X", hash[i]);
    }
}

/* gives the reply's `node_keys`. */
static json_t *list_keys(const struct placement *placement)
{
    const struct authority *authority = authority_of(placement);
    struct buf list = {0};
    for (size_t i = 0; i < placement->topology.nodes.count; i++) {
        const struct topology_node *node = &placement->topology.nodes.items[i];
        const json_t *pin = json_object_get(entry_of(authority->seen, node->id), "pin");
        pin = pin != NULL ? pin : stored_pin(authority, node->id);
        append_key(&list, json_array_get(pin, 0));
        append_key(&list, entry_of(json_object_get(authority->section, "enrolled"), node->id));
        if (pin == NULL || is_unconfirmed(placement, node->id)) {
            append_name(&list, node->address);
        }
    }
    json_t *keys = json_of_buf(&list);
    buf_deinit(&list);
    return keys;
}

static void add_keys(const struct placement *placement, struct request *request)
{
    struct authority *authority = authority_of(placement);
    if (authority->node_keys == NULL) {
        authority->node_keys = list_keys(placement);
    }
    json_t *keys = authority->node_keys;
    uint64_t epoch = authority_epoch(placement);
    if (keys != NULL && (json_uint(request->body, "node_keys_epoch") != epoch ||
                         json_uint(request->body, "node_keys_crc") !=
                             crc32c_extend(0, json_string_value(keys), json_string_length(keys)))) {
        (void)json_object_update_new(
            request->reply,
            json_pack("{s:O, s:I}", "node_keys", keys, "node_keys_epoch", (json_int_t)epoch));
    }
}

/* ---- heartbeats ---- */

static int update_pins(struct placement *placement)
{
    const struct authority *authority = authority_of(placement);
    json_t *pins = json_object();
    json_t *enrolled = json_object();
    json_t *unconfirmed = json_object();
    for (size_t i = 0; i < placement->topology.nodes.count; i++) {
        char id[ID_TEXT_BYTES];
        uint64_t node_id = placement->topology.nodes.items[i].id;
        const json_t *seen = entry_of(authority->seen, node_id);
        json_t *pin = stored_pin(authority, node_id);
        pin = seen == NULL ? pin : is_managed(seen) ? json_object_get(seen, "pin") : NULL;
        if (pin != NULL) {
            (void)json_object_set(pins, id_text(node_id, id), pin);
        }
        json_t *hash = entry_of(json_object_get(authority->section, "enrolled"), node_id);
        if (hash != NULL && !json_equal(hash, json_array_get(pin, 0))) {
            (void)json_object_set(enrolled, id_text(node_id, id), hash);
        }
        if (is_unconfirmed(placement, node_id)) {
            (void)json_object_set_new(unconfirmed, id_text(node_id, id), json_true());
        }
    }
    json_t *stored = json_object_get(authority->section, "nodes");
    json_t *next = json_pack("{s:o, s:o, s:o, s:I, s:I}", "nodes", pins, "enrolled", enrolled,
                             "unconfirmed", unconfirmed, "instance", instance_of(placement),
                             "recoveries", (json_int_t)count_recoveries(placement));
    (void)json_object_update_missing(next, authority->section);
    bool is_same = json_equal(next, authority->section);
    /* First, so that the next leader repeats it. A full list must not block a CA rotation. */
    int error = is_same ? 0 : authority_revoke_former(placement, stored, pins);
    if (!is_same && (error == 0 || error == ERR_TABLE_FULL)) {
        (void)json_object_update(authority->section, next);
        error = authority_commit(placement);
    }
    json_decref(next);
    return error;
}

static json_t *note_files(struct authority *authority, struct request *request, uint64_t node_id)
{
    const char *pem = rpc_call_caller(request->call)->certificate;
    json_t *seen = entry_of(authority->seen, node_id);
    if (seen == NULL || strcmp(json_text(seen, "certificate"), pem) != 0) {
        char id[ID_TEXT_BYTES];
        struct certificate parsed;
        const struct ca_id ca = ca_issuer_id(bytes_of_string(pem));
        seen = json_pack("{s:s, s:s, s:o*}", "certificate", pem, "ca", ca.text, "pin",
                         create_pin(bytes_of_string(pem), &parsed));
        (void)json_object_set_new(authority->seen, id_text(node_id, id), seen);
        json_decref(authority->node_keys);
        authority->node_keys = NULL;
    }
    json_t *crc = json_object_get(request->body, "ca_crc");
    (void)json_object_set(seen, "ca_crc", json_is_integer(crc) ? crc : json_null());
    return seen;
}

static int renew(struct placement *placement, struct request *request,
                 const struct topology_node *node, struct bytes certificate)
{
    const struct authority *authority = authority_of(placement);
    if (authority_has_lost_key(authority)) { /* only the bundle changes */
        (void)json_object_update_missing_new(
            request->reply, json_pack("{s:s%, s:o}", "certificate", certificate.data,
                                      certificate.size, "ca", json_of_buf(&authority->bundle)));
        return 0;
    }
    return json_object_set_new(request->body, "public_key", ca_certified_key(certificate)) == 0
               ? placement__certify_node(placement, request, node->address)
               : ERR_INVALID;
}

void placement__tend_authority(struct placement *placement, struct request *request,
                               const struct topology_node *node)
{
    if (placement->topology.ca_key.size == 0 || placement->is_stale) {
        return;
    }
    struct authority *authority = authority_of(placement);
    uint64_t now_ns = clock_now_ns(clock_system());
    json_t *seen = note_files(authority, request, node->id);
    if (is_managed(seen)) {
        add_keys(placement, request);
    }
    if (is_managed(seen) && !is_in_step(authority, node->id) &&
        now_ns - json_uint(seen, "pushed_ns") >= PUSH_NS) {
        (void)json_object_set_new(seen, "pushed_ns", json_integer((json_int_t)now_ns));
        if (renew(placement, request, node, bytes_of_string(json_text(seen, "certificate"))) != 0) {
            (void)json_object_set_new(request->reply, "renewal_error", json_string(request->text));
        }
    }
    if (now_ns - authority->tended_ns >= TEND_NS) {
        authority->tended_ns = now_ns;
        authority_retire_names(placement);
        if (update_pins(placement) == 0) {
            authority_advance(placement, now_ns);
        }
    }
}

/* The request needs no proof. The certificate is for the pinned key and the registered address, so
 * only the node can use it. A signature of the old CA counts for nothing here. */
int authority_catch_up(struct placement *placement, struct request *request)
{
    const struct authority *authority = authority_of(placement);
    json_t *handovers = json_object_get(authority->section, "handovers");
    struct bytes pem = bytes_of_string(json_text(request->body, "outdated_certificate"));
    const struct ca_id ca = ca_issuer_id(pem);
    if (!ca_ids_contain(json_object_get(authority->section, "retired"), ca.text)) {
        return placement__refuse(request, ERR_EXISTS, "the node has not missed a CA rotation");
    }
    const struct topology_node *node =
        topology_find_node(&placement->topology, json_uint(request->body, "id"));
    const json_t *stored = node != NULL ? stored_pin(authority, node->id) : NULL;
    const char *serial = json_string_value(json_array_get(stored, 1));
    struct certificate parsed;
    json_t *pin = create_pin(pem, &parsed);
    bool is_valid = node != NULL && node->mode != TOPOLOGY_REMOVING && serial != NULL &&
                    json_equal(json_array_get(pin, 0), json_array_get(stored, 0));
    json_decref(pin);
    if (is_valid) {
        struct roles roles;
        placement__read_roles(placement, &roles);
        (void)snprintf(parsed.id.serial, sizeof(parsed.id.serial), "%s", serial);
        is_valid = !revocations_contain(&roles.revoked, &parsed.id);
        roles_deinit(&roles);
    }
    if (!is_valid) {
        return placement__refuse(request, ERR_NOT_FOUND,
                                 "the CA was rotated, and this node's key is unknown or revoked");
    }
    request->reply = json_pack("{s:O}", "handovers", handovers);
    return renew(placement, request, node, pem);
}
