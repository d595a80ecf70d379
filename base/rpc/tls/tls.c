/* Certificates and keys, and their renewal.
 *
 * A process that says where they lie (rpc_options.tls_files) has a routine that reads the files
 * again every few seconds (file_watch.h). What differs from what is in use is
 * tried, and if the core can use it, taken for new connections; the old ones go on as they are,
 * unless rpc_options.ca_reloaded ends them.
 * What it cannot use is refused, with a line in the log once it was seen twice: a renewal replaces
 * one file after the other.
 *
 *   servers   the core asks for the newest at every handshake (tls_fetch)
 *   channels  the next call or stream finds that the generation has changed (channel.c)
 *
 * The same routine reads the token file. A new token also starts a generation, so that streams with
 * the old one are replaced.
 *
 * `lock` guards `watch.accepted`; the generation is changed under it. Nothing else is locked
 * within it. */
#include "base/containers/array.h"
#include "base/log.h"
#include "base/mutant.h"
#include "base/node/link.h"
#include "base/node/self_report.h"
#include "base/rpc/openssl_exit.h"
#include "base/rpc/routes.h"
#include "base/rpc/rpc_internal.h"
#include "base/rpc/tls/file_watch.h"
#include "base/rpc/tls/user_certificate.h"
#include "base/threads/routine.h"
#include <assert.h>
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { WHY_BYTES = 256 };

struct rpc__tls {
    pthread_mutex_t lock;
    struct tls_watch watch;
    _Atomic uint32_t generation; /* from 1 on */
    struct rpc__routes *routes;
    _Atomic bool allows_user_servers;
    _Atomic(grpc_metadata *) renewed_token; /* the last of `tokens` */
    /* The thread's. */
    bool (*read_token)(const char *path, struct buf *out);
    char *token_file;              /* NULL: there is none */
    char *token;                   /* in use */
    ARRAY(grpc_metadata *) tokens; /* all renewed ones, because calls borrow them */
    bool (*ca_reloaded)(const char *before, const char *after);
    struct routine *routine; /* NULL: there are no files */
    uint64_t look_ns;
    _Atomic bool asked; /* to look now */
    char *ca_file;
    char *certificate_file;
    char *key_file;
    bool complained;  /* of the last files that were refused */
    bool was_expired; /* their certificate, by a clock that may be corrected */
};

/* ---- texts ---- */

static const char *text_of(const struct buf *text)
{
    return (const char *)text->data;
}

static grpc_ssl_pem_key_cert_pair pair_of(const struct tls_texts *texts)
{
    return (grpc_ssl_pem_key_cert_pair){text_of(&texts->key), text_of(&texts->certificate)};
}

static int verify_any_server(const char *target, const char *pem, void *attempts)
{
    (void)target;
    (void)pem;
    return !rpc__attempts_admit(attempts);
}

static int verify_server(const char *target, const char *pem, void *attempts)
{
    return tls_is_user_certificate(pem) || verify_any_server(target, pem, attempts);
}

/* takes a reference to `attempts`; gives */
static grpc_channel_credentials *channel_credentials_of(struct rpc__tls *tls,
                                                        struct rpc__attempts *attempts)
{
    const grpc_ssl_verify_peer_options verify = {
        .verify_peer_callback = tls->allows_user_servers ? verify_any_server : verify_server,
        .verify_peer_callback_userdata = attempts,
        .verify_peer_destruct = rpc__attempts_unref};
    pthread_mutex_lock(&tls->lock);
    const struct tls_texts *texts = &tls->watch.accepted;
    grpc_ssl_pem_key_cert_pair pair = pair_of(texts);
    /* Our servers require a certificate, but the source of an import may not. */
    bool has_pair = texts->certificate.size > 0 || texts->key.size > 0;
    grpc_channel_credentials *credentials =
        grpc_ssl_credentials_create_ex(text_of(&texts->ca), has_pair ? &pair : NULL, &verify, NULL);
    pthread_mutex_unlock(&tls->lock);
    return credentials;
}

void rpc_allow_user_servers(struct rpc *rpc)
{
    if (rpc->tls != NULL) {
        rpc->tls->allows_user_servers = true;
    }
}

/* ---- servers ---- */

/* The core asks before every handshake on `user_data`'s port, one at a time. */
static grpc_ssl_certificate_config_reload_status tls_fetch(void *user_data,
                                                           grpc_ssl_server_certificate_config **out)
{
    struct rpc_server *server = user_data;
    struct rpc__tls *tls = server->rpc->tls;
    if (server->tls_generation == atomic_load_explicit(&tls->generation, memory_order_acquire) ||
        (MUTANT(replaced_certificate_kept) && server->tls_generation != 0)) {
        return GRPC_SSL_CERTIFICATE_CONFIG_RELOAD_UNCHANGED;
    }
    pthread_mutex_lock(&tls->lock);
    grpc_ssl_pem_key_cert_pair pair = pair_of(&tls->watch.accepted);
    *out = grpc_ssl_server_certificate_config_create(text_of(&tls->watch.accepted.ca), &pair, 1);
    server->tls_generation = atomic_load_explicit(&tls->generation, memory_order_relaxed);
    pthread_mutex_unlock(&tls->lock);
    return GRPC_SSL_CERTIFICATE_CONFIG_RELOAD_NEW;
}

grpc_server_credentials *rpc__tls_server_credentials(struct rpc_server *server)
{
    if (server->rpc->tls == NULL) {
        return grpc_insecure_server_credentials_create();
    }
    server->tls_generation = 0;
    return grpc_ssl_server_credentials_create_with_options(
        grpc_ssl_server_credentials_create_options_using_config_fetcher(
            GRPC_SSL_REQUEST_AND_REQUIRE_CLIENT_CERTIFICATE_AND_VERIFY, tls_fetch, server));
}

/* ---- channels ---- */

uint32_t rpc__tls_generation(const struct rpc *rpc)
{
    return rpc->tls == NULL ? 0 : atomic_load_explicit(&rpc->tls->generation, memory_order_acquire);
}

grpc_metadata *rpc__tls_renewed_token(const struct rpc *rpc)
{
    return rpc->tls == NULL ? NULL : atomic_load(&rpc->tls->renewed_token);
}

struct rpc__routes *rpc__tls_routes(const struct rpc *rpc)
{
    ASSERT(rpc->tls != NULL);
    return rpc->tls->routes;
}

grpc_channel *rpc__tls_channel_create(struct rpc *rpc, const char *target, bool plaintext,
                                      const grpc_channel_args *arguments,
                                      struct rpc__attempts **attempts)
{
    *attempts = rpc->tls == NULL || plaintext ? NULL : rpc__attempts_create();
    grpc_channel_credentials *credentials = *attempts == NULL
                                                ? grpc_insecure_credentials_create()
                                                : channel_credentials_of(rpc->tls, *attempts);
    grpc_channel *channel = grpc_channel_create(target, credentials, arguments);
    grpc_channel_credentials_release(credentials);
    return channel;
}

/* ---- trying what is new ---- */

/* The core takes a port with credentials only if it can use them. Nobody can reach this one, and
 * it is gone at once. */
static bool core_can_use(const struct tls_texts *texts)
{
    char address[96];
    snprintf(address, sizeof(address), "unix-abstract:shardkv-certificates-%d-%p", (int)getpid(),
             (const void *)texts);
    grpc_ssl_pem_key_cert_pair pair = pair_of(texts);
    grpc_server_credentials *credentials = grpc_ssl_server_credentials_create_ex(
        text_of(&texts->ca), &pair, 1, GRPC_SSL_REQUEST_AND_REQUIRE_CLIENT_CERTIFICATE_AND_VERIFY,
        NULL);
    grpc_completion_queue *queue = grpc_completion_queue_create_for_next(NULL);
    grpc_server *server = grpc_server_create(NULL, NULL);
    grpc_server_register_completion_queue(server, queue, NULL);
    bool can = grpc_server_add_http2_port(server, address, credentials) != 0;
    grpc_server_shutdown_and_notify(server, queue, NULL);
    (void)grpc_completion_queue_next(queue, gpr_inf_future(GPR_CLOCK_REALTIME), NULL);
    grpc_server_destroy(server);
    grpc_completion_queue_shutdown(queue);
    (void)grpc_completion_queue_next(queue, gpr_inf_future(GPR_CLOCK_REALTIME), NULL);
    grpc_completion_queue_destroy(queue);
    grpc_server_credentials_release(credentials);
    return can;
}

/* The core does not look at the time before a handshake. The library under it can tell; its
 * functions are looked up, so that who links this house need not know of it. */
static bool has_expired(const struct tls_texts *texts)
{
    struct {
        void *(*bio_new)(const void *bytes, int size);
        int (*bio_free)(void *bio);
        void *(*read)(void *bio, void *out, void *password, void *context);
        void (*free)(void *certificate);
        const void *(*not_after)(const void *certificate);
        int (*compare)(const void *time, time_t *now);
    } ssl;
    static const char *const names[] = {"BIO_new_mem_buf",    "BIO_free",
                                        "PEM_read_bio_X509",  "X509_free",
                                        "X509_get0_notAfter", "X509_cmp_time"};
    void *symbols[sizeof(names) / sizeof(names[0])];
    static_assert(sizeof(ssl) == sizeof(symbols), "as POSIX has it");
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        symbols[i] = dlsym(RTLD_DEFAULT, names[i]);
        if (symbols[i] == NULL) {
            return false;
        }
    }
    memcpy(&ssl, symbols, sizeof(ssl));
    void *bio = ssl.bio_new(texts->certificate.data, (int)texts->certificate.size);
    void *certificate = ssl.read(bio, NULL, NULL, NULL);
    time_t now = (time_t)(node_link_time_ms(clock_system()) / 1000);
    bool expired = certificate != NULL && ssl.compare(ssl.not_after(certificate), &now) < 0;
    ssl.free(certificate);
    ssl.bio_free(bio);
    return expired;
}

/* gRPC ignores a bundle's incomplete last certificate, which would silently remove that CA. */
static bool is_truncated(const char *pem)
{
    /* The BEGIN and END lines of a block each have two runs of five dashes. */
    size_t count = 0;
    for (const char *at = strstr(pem, "-----BEGIN"); at != NULL; at = strstr(at + 5, "-----")) {
        count = strncmp(at, "-----BEGIN", 10) == 0 ? 1 : count + 1;
    }
    return count > 0 && count < 4;
}

/* ---- the thread ---- */

static void use_seen_files(struct rpc__tls *tls)
{
    const struct tls_texts *seen = &tls->watch.seen;
    char *former_ca = mem_strdup(text_of(&tls->watch.accepted.ca));
    pthread_mutex_lock(&tls->lock);
    tls_watch_accept(&tls->watch);
    atomic_fetch_add_explicit(&tls->generation, 1, memory_order_release);
    pthread_mutex_unlock(&tls->lock);
    if (tls->ca_reloaded != NULL && strcmp(former_ca, text_of(&seen->ca)) != 0 &&
        tls->ca_reloaded(former_ca, text_of(&seen->ca))) {
        rpc__routes_end_streams(tls->routes, false, "a CA is no longer trusted");
    }
    free(former_ca);
    self_report_clear(SELF_FAULT_TLS_FILES);
    log_event(LOG_INFO, "tls.renewed", "certificate=%s", tls->certificate_file);
}

static void forget_token(char *token)
{
    if (token != NULL) {
        explicit_bzero(token, strlen(token));
        free(token);
    }
}

static void renew_token(struct rpc__tls *tls)
{
    struct buf token = {0};
    if (tls->token_file != NULL && tls->read_token(tls->token_file, &token) &&
        strcmp(text_of(&token), tls->token) != 0) {
        forget_token(tls->token);
        tls->token = mem_strdup(text_of(&token));
        const grpc_metadata metadata = rpc__token_metadata(tls->token);
        grpc_metadata *renewed = mem_dup(&metadata, sizeof(metadata));
        ARRAY_PUSH(&tls->tokens, renewed);
        pthread_mutex_lock(&tls->lock);
        atomic_store(&tls->renewed_token, renewed);
        atomic_fetch_add_explicit(&tls->generation, 1, memory_order_release);
        pthread_mutex_unlock(&tls->lock);
    }
    if (token.data != NULL) {
        explicit_bzero(token.data, token.size);
    }
    buf_deinit(&token);
}

/* Who has `asked` is done with the files, and hears at once what is wrong with them. */
static void look(struct rpc__tls *tls)
{
    bool asked = atomic_exchange(&tls->asked, false);
    renew_token(tls);
    const struct rpc_tls_files files = {tls->ca_file, tls->certificate_file, tls->key_file};
    const struct tls_texts *seen = &tls->watch.seen;
    bool changed = tls_watch_poll(&tls->watch, &files);
    if (tls_watch_is_current(&tls->watch)) {
        self_report_clear(SELF_FAULT_TLS_FILES);
        return;
    }
    /* A node stores only what the controllers have just issued. */
    bool is_expired = seen->error == 0 && !node_link_has_builtin_ca() && has_expired(seen);
    if (tls->complained && !changed && !asked && is_expired == tls->was_expired) {
        return;
    }
    tls->was_expired = is_expired;
    char why[WHY_BYTES] = "";
    if (seen->error != 0) {
        snprintf(why, sizeof(why), "%.150s: %s", seen->failed_path, err_text(seen->error));
    } else if (is_expired && !MUTANT(expired_certificate_loaded)) {
        snprintf(why, sizeof(why), "%.150s: the certificate has expired", tls->certificate_file);
    } else if (is_truncated(text_of(&seen->ca))) {
        snprintf(why, sizeof(why), "%.150s: the last certificate is incomplete", tls->ca_file);
    } else if (!core_can_use(seen)) {
        snprintf(why, sizeof(why), "not PEM, or the key is not the certificate's");
    } else {
        use_seen_files(tls);
        return;
    }
    tls->complained = asked || !changed;
    if (tls->complained) {
        self_report_fault(SELF_FAULT_TLS_FILES,
                          "cannot load its TLS files (%s), and keeps the previous ones; correct "
                          "them before a restart",
                          why);
        log_event(LOG_WARN, "tls.not_renewed",
                  "certificate=%s error=\"%s\" goes_on_with=\"the previous certificate\"",
                  tls->certificate_file, why);
    }
}

static uint64_t run(void *context)
{
    struct rpc__tls *tls = context;
    look(tls);
    return clock_now_ns(clock_system()) + tls->look_ns;
}

void rpc_reload_tls(struct rpc *rpc)
{
    struct rpc__tls *tls = rpc->tls;
    if (tls != NULL && tls->routine != NULL) {
        atomic_store(&tls->asked, true);
        routine_wake(tls->routine);
    }
}

bool rpc_copy_tls_key(struct rpc *rpc, struct buf *out)
{
    struct rpc__tls *tls = rpc->tls;
    if (tls == NULL) {
        return false;
    }
    pthread_mutex_lock(&tls->lock);
    buf_append(out, tls->watch.accepted.key.data, tls->watch.accepted.key.size);
    pthread_mutex_unlock(&tls->lock);
    return true;
}

static void watch_files(struct rpc__tls *tls, const struct rpc_tls_files *files, uint64_t look_ns)
{
    tls->ca_file = mem_strdup(files->ca);
    tls->certificate_file = mem_strdup(files->certificate);
    tls->key_file = mem_strdup(files->key);
    tls->look_ns = look_ns;
    const struct routine_options routine = {.name = "rpc-tls",
                                            .run = run,
                                            .context = tls,
                                            .first_run_ns = clock_now_ns(clock_system()) + look_ns};
    int error = routine_create(&routine, &tls->routine);
    ASSERT_CMP(error, ==, 0); /* as rpc_create's */
}

/* ---- life ---- */

/* Threads of the core may outlast its shutdown, and OpenSSL frees at the exit what they use unless
 * its first user says otherwise. Looked up as in has_expired. */
void rpc_keep_openssl_at_exit(void)
{
    enum { INIT_NO_ATEXIT = 0x00080000 };
    int (*init)(uint64_t options, const void *settings);
    void *symbol = dlsym(RTLD_DEFAULT, "OPENSSL_init_crypto");
    if (symbol != NULL) {
        memcpy(&init, &symbol, sizeof(init));
        (void)init(INIT_NO_ATEXIT, NULL); /* what keeps it from working, the core will tell */
    }
}

int rpc__tls_create(const struct rpc_options *options, struct rpc__tls **out)
{
    const struct rpc_tls *texts = options->tls;
    if (texts->ca_pem == NULL || texts->certificate_pem == NULL || texts->key_pem == NULL) {
        return ERR_INVALID;
    }
    rpc_keep_openssl_at_exit();
    struct rpc__tls *tls = mem_calloc(1, sizeof(*tls));
    pthread_mutex_init(&tls->lock, NULL);
    atomic_init(&tls->generation, 1);
    tls->routes = rpc__routes_create();
    tls->ca_reloaded = options->ca_reloaded;
    tls_texts_set(&tls->watch.accepted, texts);
    if (options->token != NULL && options->token_file != NULL) {
        tls->read_token = options->read_token;
        tls->token_file = mem_strdup(options->token_file);
        tls->token = mem_strdup(options->token);
    }
    if (options->tls_files != NULL) {
        watch_files(tls, options->tls_files, options->tls_look_ns);
    }
    *out = tls;
    return 0;
}

void rpc__tls_destroy(struct rpc__tls *tls)
{
    if (tls == NULL) {
        return;
    }
    routine_destroy(tls->routine);
    tls_watch_deinit(&tls->watch);
    rpc__routes_destroy(tls->routes);
    for (size_t i = 0; i < tls->tokens.count; i++) {
        grpc_slice_unref(tls->tokens.items[i]->value);
        free(tls->tokens.items[i]);
    }
    ARRAY_DEINIT(&tls->tokens);
    forget_token(tls->token);
    free(tls->token_file);
    free(tls->ca_file);
    free(tls->certificate_file);
    free(tls->key_file);
    pthread_mutex_destroy(&tls->lock);
    free(tls);
}
