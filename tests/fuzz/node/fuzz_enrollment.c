/* What a node receives before it has joined, and the public keys that the CA signs. The first byte
 * selects the input, and the second has flags. Only a message with the token's MAC is accepted. */
#include "fuzz/fuzz.h"

#include "backup/formats/encoding.h"
#include "fuzz/node/json_host.h"
#include "node/agent_internal.h"
#include "proto/methods.h"

#include <openssl/pem.h>
#include <stdlib.h>
#include <string.h>

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

const size_t fuzz_input_bytes_max = 1024;

enum input_kind { INPUT_INIT, INPUT_REPLY, INPUT_PROBE, INPUT_TOKEN, INPUT_KEY, INPUT_KINDS };
enum { FLAG_SIGNED = 1, FLAG_OWN_CA = 2, FLAG_MEMBER = 4 };

static char *text_of(struct bytes bytes)
{
    struct buf text = {0};
    buf_append_bytes(&text, bytes);
    put_u8(&text, 0);
    return (char *)text.data;
}

/* ---- requests ---- */

void __wrap_agent__wake(void);
void __wrap_agent__wake(void)
{
}

/* A member forwards the request, which must arrive unchanged. */
static struct bytes forwarded_json;

int __wrap_controller_client_call(struct controller_client *client, const char *method,
                                  struct buf *request, uint64_t deadline_ns,
                                  controller_done_fn done, void *context);
int __wrap_controller_client_call(struct controller_client *client, const char *method,
                                  struct buf *request, uint64_t deadline_ns,
                                  controller_done_fn done, void *context)
{
    (void)client;
    (void)deadline_ns;
    (void)done;
    (void)context;
    struct msg_json_request message;
    int error = msg_json_request_decode_up_to(buf_view(request), JSON_REQUEST_BYTES_MAX, &message);
    ASSERT(error == 0);
    ASSERT(strcmp(method, METHOD_CONTROLLER_ENROLL) == 0);
    ASSERT(bytes_equal(message.json, forwarded_json));
    return ERR_BUSY;
}

static void fuzz_init(struct bytes json, uint32_t flags)
{
    bool has_own_ca = (flags & FLAG_OWN_CA) != 0;
    bool is_signed = (flags & FLAG_SIGNED) != 0;
    struct agent agent = {.settings.token_key = json_host_key,
                          .address = "a.test:7400",
                          .security = has_own_ca ? AGENT_OWN_CA : AGENT_BUILTIN_CA,
                          .mutex = PTHREAD_MUTEX_INITIALIZER,
                          .problem = "the cluster is not initialized",
                          .is_member = (flags & FLAG_MEMBER) != 0,
                          .contact = json_null()};
    agent.controllers = (struct controller_client *)&agent; /* never dereferenced */
    struct rpc_server server = {0};
    int error = agent__add_join_methods(&agent, &server);
    ASSERT(error == 0);
    forwarded_json = json;
    struct rpc_call probe = json_host_call_of(NULL);
    json_host_send(&server, METHOD_NODE_PROBE, &probe, json, false);
    ASSERT(probe.is_answered);
    json_t *body = json_loadb((const char *)json.data, json.size, 0, NULL);
    bool has_field =
        json_object_get(body, "search") != NULL || json_object_get(body, "from") != NULL;
    ASSERT(probe.error == 0 || (has_field && probe.error == ERR_INVALID));
    json_decref(body);
    struct rpc_call init = json_host_call_of(has_own_ca ? "operator" : NULL);
    json_host_send(&server, METHOD_NODE_INIT, &init, json, is_signed);
    ASSERT(init.is_answered);
    ASSERT_CMP(agent.forwarded_count, ==, 0);
    if (agent.init_request != NULL) {
        ASSERT(!agent.is_member && (is_signed || has_own_ca));
        ASSERT_CMP(json_uint(agent.init_request, "shards") - 1, <, SHARD_COUNT_MAX);
        ASSERT(strcmp(json_text(agent.init_request, "admin"), has_own_ca ? "operator" : "") == 0);
        ASSERT(json_object_get(agent.init_request, "ca_key") == NULL);
        json_decref(agent.init_request);
    }
}

/* ---- responses ---- */

static struct json_response {
    struct bytes json;
    bool is_signed;
} next_response;

int __wrap_controller_client_call_wait(struct controller_client *client, const char *method,
                                       struct buf *request, uint64_t deadline_ns, struct buf *reply,
                                       char *text, size_t text_size);
int __wrap_controller_client_call_wait(struct controller_client *client, const char *method,
                                       struct buf *request, uint64_t deadline_ns, struct buf *reply,
                                       char *text, size_t text_size)
{
    (void)client;
    (void)method;
    (void)deadline_ns;
    (void)text;
    (void)text_size;
    struct msg_json_request message;
    uint8_t mac[JOIN_MAC_BYTES];
    int error = msg_json_request_decode_up_to(buf_view(request), JSON_REQUEST_BYTES_MAX, &message);
    ASSERT(error == 0);
    /* The wrong MAC is that of a request, as if an attacker had reflected one. */
    join_mac(&json_host_key, next_response.is_signed ? message.mac : BYTES_EMPTY,
             next_response.json, mac);
    msg_json_response_encode(
        &(struct msg_json_response){.json = next_response.json, .mac = bytes_of(mac, sizeof(mac))},
        reply);
    return 0;
}

static void fuzz_reply(struct bytes json, bool is_signed)
{
    struct json_call call = {.method = METHOD_CONTROLLER_ENROLL, .key = &json_host_key};
    next_response = (struct json_response){json, is_signed};
    int error = json_call(NULL, &call);
    ASSERT((error == ERR_DENIED) == !is_signed);
    ASSERT(error == 0 ? json_is_object(call.reply) : call.reply == NULL && call.text[0] != '\0');
    json_decref(call.reply);
}

static void check_address(const char *address)
{
    char again[ADDRESS_BYTES_MAX];
    char host[ADDRESS_BYTES_MAX];
    topology_address(address, TOPOLOGY_PORTS - 1, again);
    ASSERT(parse_address(again) == 0);
    topology_host(address, host);
    ASSERT(host[0] != '\0');
    /* Nodes send the normalized form. Its default port counts toward the length limit. */
    if (strlen(address) < ADDRESS_BYTES_MAX - sizeof(":65535")) {
        int error = topology_parse_address(bytes_of_string(address), again);
        ASSERT(error == 0);
        ASSERT(strcmp(again, address) == 0);
    }
}

static void fuzz_probe(struct bytes json)
{
    struct buf reply = {0};
    struct probe probe = {0};
    msg_json_response_encode(&(struct msg_json_response){.json = json}, &reply);
    probe_take_result(&probe, &(struct rpc_result){.reply = buf_view(&reply), .text = ""});
    ASSERT(probe.error == 0 || probe.error == ERR_PROTOCOL);
    if (probe.error == 0) {
        check_address(probe.node);
        check_address(probe.seed);
    }
    buf_deinit(&reply);
}

/* ---- tokens and keys ---- */

/* The real derivation is deliberately slow. */
int __real_PKCS5_PBKDF2_HMAC(const char *token, int size, const unsigned char *salt, int salt_size,
                             int iterations, const EVP_MD *digest, int out_size,
                             unsigned char *out);
int __wrap_PKCS5_PBKDF2_HMAC(const char *token, int size, const unsigned char *salt, int salt_size,
                             int iterations, const EVP_MD *digest, int out_size,
                             unsigned char *out);
int __wrap_PKCS5_PBKDF2_HMAC(const char *token, int size, const unsigned char *salt, int salt_size,
                             int iterations, const EVP_MD *digest, int out_size, unsigned char *out)
{
    (void)iterations;
    return __real_PKCS5_PBKDF2_HMAC(token, size, salt, salt_size, 1, digest, out_size, out);
}

static void fuzz_token(struct bytes input)
{
    char *token = text_of(input);
    struct join_key key;
    struct join_key other;
    if (join_key_parse(token, &key)) {
        char text[2 * JOIN_KEY_BYTES + 1];
        join_key_format(&key, text);
        ASSERT(strcasecmp(text, token) == 0);
    }
    struct buf padded = {0};
    buf_printf(&padded, " %s\r\n", token);
    put_u8(&padded, 0);
    int error = join_token_derive(token, &key);
    int padded_error = join_token_derive((const char *)padded.data, &other);
    ASSERT(error == padded_error);
    ASSERT(error != 0 || strlen(token) >= JOIN_TOKEN_BYTES_MIN);
    ASSERT(error != 0 || memcmp(&key, &other, sizeof(key)) == 0);
    buf_deinit(&padded);
    free(token);
}

static X509 *read_certificate(struct bytes pem)
{
    BIO *bio = BIO_new_mem_buf(pem.data, (int)pem.size);
    X509 *certificate = PEM_read_bio_X509(bio, NULL, NULL, NULL);
    ASSERT(certificate != NULL);
    BIO_free(bio);
    return certificate;
}

/* The input is DER, because mutations of base64 rarely decode. */
static void fuzz_key(struct bytes der)
{
    struct buf pem = {0};
    struct buf issued = {0};
    buf_printf(&pem, "-----BEGIN PUBLIC KEY-----\n");
    encoding_encode(ENCODING_BASE64, der, &pem);
    buf_printf(&pem, "\n-----END PUBLIC KEY-----\n");
    const struct issuer *issuer = json_host_issuer();
    const struct issuer_subject subject = {
        .host = "b.test", .public_key = buf_view(&pem), .ttl_ms = ISSUER_DAY_MS};
    int error = issuer_sign(issuer, &subject, ISSUER_TTL_MS_MAX, &issued);
    ASSERT(error == 0 || (error == ERR_INVALID && issued.size == 0));
    if (error == 0) {
        X509 *ca = read_certificate(issuer->certificate);
        X509 *certificate = read_certificate(buf_view(&issued));
        int verified = X509_verify(certificate, X509_get0_pubkey(ca));
        ASSERT(verified == 1);
        X509_free(certificate);
        X509_free(ca);
    }
    buf_deinit(&pem);
    buf_deinit(&issued);
}

void fuzz_one(struct bytes input)
{
    struct reader reader = reader_of(input);
    uint32_t kind = fuzz_choice(&reader, INPUT_KINDS);
    uint32_t flags = get_u8(&reader);
    struct bytes rest = fuzz_take(&reader, input.size);
    switch (kind) {
    case INPUT_INIT:
        fuzz_init(rest, flags);
        break;
    case INPUT_REPLY:
        fuzz_reply(rest, (flags & FLAG_SIGNED) != 0);
        break;
    case INPUT_PROBE:
        fuzz_probe(rest);
        break;
    case INPUT_TOKEN:
        fuzz_token(rest);
        break;
    default:
        fuzz_key(rest);
        break;
    }
}

#define INIT "{'cluster':'main','shards':64,'replicas':3,'repair_after_ms':9000,'admin':'me'}"

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const struct {
        enum input_kind kind;
        uint8_t flags;
        const char *text;
    } seeds[] = {
        {INPUT_INIT, 0, INIT},
        {INPUT_INIT, FLAG_SIGNED, INIT},
        {INPUT_INIT, FLAG_OWN_CA, INIT},
        {INPUT_INIT, FLAG_MEMBER, INIT},
        {INPUT_REPLY, 0, "{}"},
        {INPUT_REPLY, FLAG_SIGNED, "{'ca':'','controllers':[{'id':1,'address':'a.test:7402'}]}"},
        {INPUT_PROBE, 0, "{'member':true,'seed':'A.test','address':'[::1]:07400','nonces':[1,2]}"},
        {INPUT_TOKEN, 0, "\t0123456789abcdef "},
        {INPUT_TOKEN, 0, "00112233445566778899aabbccddeeff00112233445566778899AABBCCDDEEFF"},
        {INPUT_KEY, 0, JSON_HOST_PUBLIC_KEY},
    };
    if (index >= sizeof(seeds) / sizeof(seeds[0])) {
        return false;
    }
    put_u8(out, (uint8_t)seeds[index].kind);
    put_u8(out, seeds[index].flags);
    if (seeds[index].kind == INPUT_KEY) {
        struct buf der = {0};
        int error = encoding_decode(ENCODING_BASE64, bytes_of_string(seeds[index].text), &der);
        ASSERT(error == 0);
        buf_append_bytes(out, buf_view(&der));
        buf_deinit(&der);
    } else {
        json_host_quote(seeds[index].text, out);
    }
    return true;
}

/* NOLINTEND(bugprone-reserved-identifier) */
