/* See rotation.h. */
#include "node/rotation.h"

#include "base/crc32c.h"
#include "base/log.h"
#include "base/rng.h"
#include "base/rpc/tls/file_watch.h"
#include "cluster/control/ca_bundle.h"
#include "node/agent_internal.h"
#include "proto/methods.h"

#include <openssl/crypto.h>

#define PAUSE_NS (3 * NS_PER_S)

void agent__describe_trust(const struct agent *agent, json_t *body)
{
    if (agent->security == AGENT_BUILTIN_CA) {
        struct buf ca = {0};
        int error = vfs_read_all(vfs_system(), agent->tls.ca, TLS_FILE_BYTES_MAX, &ca);
        (void)json_object_set_new(
            body, "ca_crc", json_integer(error == 0 ? crc32c_extend(0, ca.data, ca.size) : 0));
        buf_deinit(&ca);
        const char *keys = json_text(agent->state, "node_keys");
        (void)json_object_set_new(body, "node_keys_crc",
                                  json_integer(crc32c_extend(0, keys, strlen(keys))));
        (void)json_object_set(body, "node_keys_epoch",
                              json_object_get(agent->state, "node_keys_epoch"));
    }
}

void agent__take_node_keys(struct agent *agent, const json_t *source)
{
    const char *text = json_string_value(json_object_get(source, "node_keys"));
    enum { BYTES_MAX = NODE_LINK_KEYS_MAX * NODE_LINK_KEY_BYTES };
    uint8_t *hashes = text != NULL ? mem_alloc(BYTES_MAX) : NULL;
    size_t size = 0;
    if (text != NULL && OPENSSL_hexstr2buf_ex(hashes, BYTES_MAX, &size, text, '\0') == 1) {
        uint64_t epoch = json_uint(source, "node_keys_epoch");
        node_link_set_keys_cluster_uid(json_uint(source, "cluster_uid"));
        node_link_set_keys(epoch, hashes, size / NODE_LINK_KEY_BYTES);
        (void)json_object_set_new(agent->state, "node_keys_epoch", json_integer((json_int_t)epoch));
        (void)json_object_set_new(agent->state, "node_keys", json_string(text));
    }
    free(hashes);
}

/* NULL: none this time. */
static const char *next_node(struct agent *agent)
{
    const json_t *neighbors = json_object_get(agent->state, "neighbors");
    size_t count = json_array_size(neighbors);
    if (count + agent->settings.join_count == 0) {
        return NULL;
    }
    size_t index = agent->rotation.attempt_count++ % (count + agent->settings.join_count);
    return index < count ? json_string_value(json_array_get(neighbors, index))
                         : agent->settings.join[index - count];
}

static void give_up(const char *reason)
{
    log_event(LOG_ERROR, "node.rotation_missed",
              "text=\"%s; unless the node was removed, delete tls/node.pem in its data directory "
              "and restart it with a token from 'shardctl node token'\"",
              reason);
}

/* The reply came in plaintext, so only what a trusted CA has signed is used. */
static void install(struct agent *agent, const struct tls_texts *present, json_t *reply)
{
    struct bytes certificate = bytes_of_string(json_text(reply, "certificate"));
    struct bytes ca =
        ca_follow_handovers(buf_view(&present->ca), json_object_get(reply, "handovers"));
    const struct ca_id before = ca_issuer_id(buf_view(&present->certificate));
    const struct ca_id after = ca_issuer_id(certificate);
    json_t *own_key = ca_certified_key(buf_view(&present->certificate));
    json_t *key = ca_certified_key(certificate);
    bool is_valid = json_equal(key, own_key) && strcmp(before.text, after.text) != 0 &&
                    ca_bundle_has_signed(ca, certificate);
    json_decref(own_key);
    json_decref(key);
    if (!is_valid ||
        json_object_set_new(reply, "ca", json_stringn((const char *)ca.data, ca.size)) != 0) {
        give_up("the cluster's CA is not a known successor of this node's");
        return;
    }
    int error = agent__save_certificate(agent, reply);
    if (error != 0) {
        log_event(LOG_ERROR, "node.certificate_not_renewed", "text=\"%s\"", err_text(error));
        return;
    }
    log_event(LOG_INFO, "node.rotation_followed", "ca=%s", after.text);
}

static void ask(struct agent *agent, const char *node, const struct tls_texts *present)
{
    char address[ADDRESS_BYTES_MAX];
    struct controller_client *client = NULL;
    struct json_call call = {.method = METHOD_CONTROLLER_ENROLL,
                             .deadline_ns = clock_now_ns(clock_system()) + NS_PER_S};
    topology_address(node, TOPOLOGY_PORT_ENROLL, address);
    if (controller_client_create(agent->plaintext_rpc, clock_system(), address, 0,
                                 rng_seed_from_system(), &client, call.text,
                                 sizeof(call.text)) != 0) {
        return;
    }
    call.body = json_pack("{s:I, s:o}", "id", (json_int_t)agent->id, "outdated_certificate",
                          json_of_buf(&present->certificate));
    int error = json_call(client, &call);
    controller_client_destroy(client);
    if (error == 0) {
        install(agent, present, call.reply);
    } else if (error == ERR_NOT_FOUND) {
        give_up(call.text);
    }
    json_decref(call.reply);
}

void agent__catch_up_rotation(struct agent *agent)
{
    struct rotation *rotation = &agent->rotation;
    uint64_t now_ns = clock_now_ns(clock_system());
    if (agent->security != AGENT_BUILTIN_CA || agent->was_in_contact || agent->is_stopping) {
        rotation->due_ns = 0;
        return;
    }
    if (now_ns < rotation->due_ns) {
        return;
    }
    /* The first pause keeps this from delaying heartbeats in an ordinary failover. */
    const char *node = rotation->due_ns != 0 ? next_node(agent) : NULL;
    struct tls_texts present = {0};
    if (node != NULL && tls_texts_read(&agent->tls, &present) == 0) {
        ask(agent, node, &present);
    }
    tls_texts_deinit(&present);
    rotation->due_ns = now_ns + PAUSE_NS;
}
