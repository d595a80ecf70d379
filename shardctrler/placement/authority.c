/* Loads, stores and reports the state that authority.h describes. */
#include "shardctrler/placement/authority.h"

struct authority *placement__create_authority(void)
{
    struct authority *authority = mem_calloc(1, sizeof(*authority));
    authority->seen = json_object();
    return authority;
}

static void unload(struct authority *authority)
{
    json_decref(authority->section);
    json_decref(authority->ids);
    json_decref(authority->node_keys);
    authority->node_keys = NULL;
    buf_deinit(&authority->bundle);
}

void placement__unload_authority(struct authority *authority)
{
    authority->version = 0;
    authority->has_issued = false;
}

void placement__destroy_authority(struct authority *authority)
{
    if (authority != NULL) {
        issued_list_clear(&authority->issued);
        unload(authority);
        json_decref(authority->seen);
        free(authority);
    }
}

bool authority_is_in(const struct authority *authority, const char *phase)
{
    return strcmp(json_text(authority->section, "phase"), phase) == 0;
}

bool authority_has_lost_key(const struct authority *authority)
{
    return authority_is_in(authority, "reissue") &&
           json_object_get(authority->section, "other_key") == NULL;
}

static bool other_signs_users(const struct authority *authority)
{
    return authority_is_in(authority, "reissue") && !authority_has_lost_key(authority);
}

static void load_issued(const struct placement *placement, const json_t *in_section)
{
    struct authority *authority = placement->authority;
    struct buf table = {0};
    config_machine_certificates(placement->options.machine, &table);
    issued_list_clear(&authority->issued);
    issued_list_load(&authority->issued, buf_view(&table));
    for (size_t i = 0; i < json_array_size(in_section); i++) {
        issued_list_add(&authority->issued, json_incref(json_array_get(in_section, i)));
    }
    authority->has_issued = true;
    authority->has_table = table.size > 0;
    buf_deinit(&table);
}

struct authority *authority_of(const struct placement *placement)
{
    struct authority *authority = placement->authority;
    if (authority->version == placement->version && authority->version != 0) {
        return authority;
    }
    unload(authority);
    authority->version = placement->is_stale ? 0 : placement->version;
    json_t *section = json_pack("{s:[], s:[], s:{}, s:{}, s:{}}", "retired", "handovers", "nodes",
                                "enrolled", "unconfirmed");
    (void)json_object_update_new(section,
                                 placement__section(placement, TOPOLOGY_SECTION_CERTIFICATES));
    authority->section = section;
    if (!authority->has_issued) {
        load_issued(placement, json_object_get(section, "issued"));
    }
    (void)json_object_del(section, "issued");
    struct bytes own = buf_view(&placement->topology.ca_certificate);
    struct bytes other = bytes_of_string(json_text(section, "other"));
    const struct ca_id other_id = ca_issuer_id(other);
    buf_append_bytes(&authority->bundle, own);
    buf_append_bytes(&authority->bundle, other);
    authority->node_ca = ca_issuer_id(own);
    authority->user_ca = other_signs_users(authority) ? other_id : authority->node_ca;
    authority->ids = json_pack("[s, s]", authority->node_ca.text, other_id.text);
    (void)json_array_extend(authority->ids, json_object_get(section, "retired"));
    return authority;
}

bool authority_uses_table(const struct placement *placement)
{
    return placement->authority->has_table ||
           node_members_level(placement->options.node) >= NODE_LEVEL_V0_5;
}

int authority_commit(struct placement *placement)
{
    struct authority *authority = placement->authority;
    struct buf edits = {0};
    authority->has_table = authority_uses_table(placement);
    if (authority->has_table) {
        issued_list_take_edits(&authority->issued, &edits);
    } else {
        (void)json_object_set_new(authority->section, "issued",
                                  issued_list_json(&authority->issued));
    }
    authority->version = 0;
    int error =
        placement__set_section(placement, TOPOLOGY_SECTION_CERTIFICATES, authority->section);
    placement->is_stale = true; /* until the commit */
    error = error != 0 ? error : placement__commit_with(placement, buf_view(&edits));
    authority->has_issued &= error == 0;
    buf_deinit(&edits);
    return error;
}

struct issuer authority_signer(const struct placement *placement, bool for_user)
{
    const struct authority *authority = authority_of(placement);
    if (for_user && other_signs_users(authority)) {
        return (struct issuer){bytes_of_string(json_text(authority->section, "other")),
                               bytes_of_string(json_text(authority->section, "other_key"))};
    }
    return (struct issuer){buf_view(&placement->topology.ca_certificate),
                           buf_view(&placement->topology.ca_key)};
}

int authority_check_in_use(const struct placement *placement, struct request *request)
{
    if (placement->topology.ca_key.size == 0) {
        return placement__refuse(request, ERR_UNSUPPORTED,
                                 "this cluster has no built-in CA, because it was not initialized "
                                 "with a join token; sign certificates with your own CA");
    }
    const char *node = authority_unmanaged_node(placement, true);
    if (node != NULL) {
        return placement__refuse(request, ERR_UNSUPPORTED,
                                 "the built-in CA has been replaced: node %.100s has a certificate "
                                 "of your own CA; sign certificates with that CA",
                                 node);
    }
    /* A new leader learns the nodes' certificates from their heartbeats. */
    bool is_new =
        json_object_size(placement->authority->seen) == 0 &&
        clock_now_ns(clock_system()) - placement->leading_since_ns < PLAN_SILENT_MS * NS_PER_MS;
    return is_new ? ERR_BUSY : 0;
}

json_t *placement__certificates_json(const struct placement *placement)
{
    struct certificate ca;
    if (!certificate_parse(buf_view(&placement->topology.ca_certificate), &ca) ||
        authority_unmanaged_node(placement, true) != NULL) {
        return json_null();
    }
    uint64_t omitted_count = 0;
    json_t *issued = authority_issued_json(placement, &omitted_count);
    const char *node = authority_lagging_node(placement);
    const char *phase = json_text(authority_of(placement)->section, "phase");
    return json_pack("{s:I, s:s, s:s, s:o, s:I}", "ca_expires_at_ms", (json_int_t)ca.expires_ms,
                     "rotation", phase, "waiting_for", node != NULL && phase[0] != '\0' ? node : "",
                     "issued", issued, "omitted", (json_int_t)omitted_count);
}
