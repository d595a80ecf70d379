/* Loads, stores and reports the state that authority.h describes. */
#include "shardctrler/placement/authority.h"

enum { REPORTED_MAX = 100 };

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

void placement__destroy_authority(struct authority *authority)
{
    if (authority != NULL) {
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

struct authority *authority_of(const struct placement *placement)
{
    struct authority *authority = placement->authority;
    if (authority->version == placement->version && authority->version != 0) {
        return authority;
    }
    unload(authority);
    authority->version = placement->is_stale ? 0 : placement->version;
    json_t *section = json_pack("{s:[], s:[], s:{}, s:[], s:{}, s:{}}", "retired", "handovers",
                                "nodes", "issued", "enrolled", "unconfirmed");
    (void)json_object_update_new(section,
                                 placement__section(placement, TOPOLOGY_SECTION_CERTIFICATES));
    authority->section = section;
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

int authority_commit(struct placement *placement)
{
    placement->authority->version = 0;
    int error = placement__set_section(placement, TOPOLOGY_SECTION_CERTIFICATES,
                                       placement->authority->section);
    placement->is_stale = true; /* until the commit */
    return error != 0 ? error : placement__commit(placement);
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
    json_t *all = authority_issued_json(placement);
    json_t *issued = json_array();
    uint64_t omitted_count = 0;
    for (size_t i = 0, old_count = 0; i < json_array_size(all); i++) {
        json_t *record = json_array_get(all, i);
        if ((json_flag(record, "needs_reissue") && old_count++ < REPORTED_MAX) ||
            i < REPORTED_MAX) {
            (void)json_array_append(issued, record);
        } else {
            omitted_count += json_uint(record, "count") != 0 ? json_uint(record, "count") : 1;
        }
    }
    json_decref(all);
    const char *node = authority_lagging_node(placement);
    const char *phase = json_text(authority_of(placement)->section, "phase");
    return json_pack("{s:I, s:s, s:s, s:o, s:I}", "ca_expires_at_ms", (json_int_t)ca.expires_ms,
                     "rotation", phase, "waiting_for", node != NULL && phase[0] != '\0' ? node : "",
                     "issued", issued, "omitted", (json_int_t)omitted_count);
}
