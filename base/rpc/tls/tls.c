/* Certificates and keys, and their renewal.
 *
 * A process that says where they lie (rpc_options.tls_files) has a thread that reads the files
 * again every few seconds: contents, not times, so that a file that was replaced, a link that was
 * switched and a volume that was mounted anew are all the same. What differs from what is in use is
 * tried, and if the core can use it, taken for new connections; the old ones go on as they are,
 * unless rpc_options.ca_reloaded ends them.
 * What it cannot use is refused, with a line in the log once it was seen twice: a renewal replaces
 * one file after the other.
 *
 *   servers   the core asks for the newest at every handshake (tls_fetch)
 *   channels  the next call or stream finds that the generation has changed (channel.c)
 *
 * `lock` guards `texts`, `channel_credentials` and what the thread waits for; the generation is
 * changed under it. Nothing else is locked within it. */
#include "base/log.h"
#include "base/mutant.h"
#include "base/threads/thread.h"
#include "base/vfs/vfs.h"
#include "base/rpc/routes.h"
#include "base/rpc/rpc_internal.h"
#include <assert.h>
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { FILE_BYTES_MAX = 1024 * 1024, WHY_BYTES = 256 };

/* Each ends with a NUL. */
struct texts {
    struct buf ca;
    struct buf certificate;
    struct buf key;
};

struct rpc__tls {
    pthread_mutex_t lock;
    struct texts texts;
    grpc_channel_credentials *channel_credentials;
    _Atomic uint32_t generation; /* from 1 on */
    struct rpc__routes *routes;
    /* The thread's. */
    bool (*ca_reloaded)(const char *before, const char *after);
    bool has_thread;
    pthread_t thread;
    pthread_cond_t wake;
    bool stopping; /* under lock */
    bool asked;    /* to look now; under lock */
    uint64_t look_ns;
    char *ca_file;
    char *certificate_file;
    char *key_file;
    struct texts refused; /* at the last look */
    bool complained;      /* of them */
};

/* ---- texts ---- */

static void text_free(struct buf *text)
{
    if (text->data != NULL) {
        explicit_bzero(text->data, text->size);
    }
    buf_deinit(text);
    *text = (struct buf){0};
}

static void texts_free(struct texts *texts)
{
    text_free(&texts->ca);
    text_free(&texts->certificate);
    text_free(&texts->key);
}

static struct buf text_copy(const char *text)
{
    struct buf copy = {0};
    buf_append(&copy, text, strlen(text) + 1);
    return copy;
}

static bool text_equal(const struct buf *a, const struct buf *b)
{
    return a->size == b->size && (a->size == 0 || memcmp(a->data, b->data, a->size) == 0);
}

static bool texts_equal(const struct texts *a, const struct texts *b)
{
    return text_equal(&a->ca, &b->ca) && text_equal(&a->certificate, &b->certificate) &&
           text_equal(&a->key, &b->key);
}

static const char *text_of(const struct buf *text)
{
    return (const char *)text->data;
}

static grpc_ssl_pem_key_cert_pair pair_of(const struct texts *texts)
{
    return (grpc_ssl_pem_key_cert_pair){text_of(&texts->key), text_of(&texts->certificate)};
}

static grpc_channel_credentials *channel_credentials_of(const struct texts *texts)
{
    grpc_ssl_pem_key_cert_pair pair = pair_of(texts);
    return grpc_ssl_credentials_create_ex(text_of(&texts->ca), &pair, NULL, NULL);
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
    grpc_ssl_pem_key_cert_pair pair = pair_of(&tls->texts);
    *out = grpc_ssl_server_certificate_config_create(text_of(&tls->texts.ca), &pair, 1);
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

struct rpc__routes *rpc__tls_routes(const struct rpc *rpc)
{
    ASSERT(rpc->tls != NULL);
    return rpc->tls->routes;
}

grpc_channel *rpc__tls_channel_create(struct rpc *rpc, const char *target, bool plaintext,
                                      const grpc_channel_args *arguments)
{
    if (rpc->tls == NULL || plaintext) {
        grpc_channel_credentials *credentials = grpc_insecure_credentials_create();
        grpc_channel *channel = grpc_channel_create(target, credentials, arguments);
        grpc_channel_credentials_release(credentials);
        return channel;
    }
    pthread_mutex_lock(&rpc->tls->lock);
    grpc_channel *channel = grpc_channel_create(target, rpc->tls->channel_credentials, arguments);
    pthread_mutex_unlock(&rpc->tls->lock);
    return channel;
}

/* ---- trying what is new ---- */

/* The core takes a port with credentials only if it can use them. Nobody can reach this one, and
 * it is gone at once. */
static bool core_can_use(const struct texts *texts)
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
static bool has_expired(const struct texts *texts)
{
    struct {
        void *(*bio_new)(const void *bytes, int size);
        int (*bio_free)(void *bio);
        void *(*read)(void *bio, void *out, void *password, void *context);
        void (*free)(void *certificate);
        const void *(*not_after)(const void *certificate);
        int (*compare_now)(const void *time);
    } ssl;
    static const char *const names[] = {"BIO_new_mem_buf",    "BIO_free",
                                        "PEM_read_bio_X509",  "X509_free",
                                        "X509_get0_notAfter", "X509_cmp_current_time"};
    void *symbols[sizeof(names) / sizeof(names[0])];
    static_assert(sizeof(ssl) == sizeof(symbols), "as POSIX has it");
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        symbols[i] = dlsym(RTLD_DEFAULT, names[i]);
        if (symbols[i] == NULL) {
            return false;
        }
    }
    memcpy(&ssl, symbols, sizeof(ssl));
    void *bio = ssl.bio_new(texts->certificate.data, (int)texts->certificate.size - 1);
    void *certificate = ssl.read(bio, NULL, NULL, NULL);
    bool expired = certificate != NULL && ssl.compare_now(ssl.not_after(certificate)) < 0;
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

static bool file_read(const char *path, struct buf *out, char why[WHY_BYTES])
{
    int error = vfs_read_all(vfs_system(), path, FILE_BYTES_MAX, out);
    if (error != 0) {
        snprintf(why, WHY_BYTES, "%.150s: %s", path, err_text(error));
        return false;
    }
    buf_append(out, "", 1);
    return true;
}

static void texts_take(struct rpc__tls *tls, struct texts *texts)
{
    grpc_channel_credentials *credentials = channel_credentials_of(texts);
    pthread_mutex_lock(&tls->lock);
    struct texts former = tls->texts;
    grpc_channel_credentials *former_credentials = tls->channel_credentials;
    tls->texts = *texts;
    tls->channel_credentials = credentials;
    atomic_fetch_add_explicit(&tls->generation, 1, memory_order_release);
    pthread_mutex_unlock(&tls->lock);
    *texts = (struct texts){0};
    if (tls->ca_reloaded != NULL && !text_equal(&former.ca, &tls->texts.ca) &&
        tls->ca_reloaded(text_of(&former.ca), text_of(&tls->texts.ca))) {
        rpc__routes_end_streams(tls->routes, false, "a CA is no longer trusted");
    }
    texts_free(&former);
    grpc_channel_credentials_release(former_credentials);
    log_event(LOG_INFO, "tls.renewed", "certificate=%s", tls->certificate_file);
}

/* Who has `asked` is done with the files, and hears at once what is wrong with them. */
static void look(struct rpc__tls *tls, bool asked)
{
    struct texts found = {0};
    char why[WHY_BYTES] = "";
    bool read = file_read(tls->ca_file, &found.ca, why) &&
                file_read(tls->certificate_file, &found.certificate, why) &&
                file_read(tls->key_file, &found.key, why);
    if (!asked && tls->complained && texts_equal(&found, &tls->refused)) {
        texts_free(&found); /* all is said */
        return;
    }
    /* Only this thread changes `texts`. */
    if (read && texts_equal(&found, &tls->texts)) {
        texts_free(&tls->refused);
        tls->complained = false;
    } else if (read && has_expired(&found) && !MUTANT(expired_certificate_loaded)) {
        snprintf(why, sizeof(why), "%.150s: the certificate has expired", tls->certificate_file);
    } else if (read && is_truncated(text_of(&found.ca))) {
        snprintf(why, sizeof(why), "%.150s: the last certificate is incomplete", tls->ca_file);
    } else if (read && core_can_use(&found)) {
        texts_take(tls, &found);
        texts_free(&tls->refused);
        tls->complained = false;
    } else if (read) {
        snprintf(why, sizeof(why), "not PEM, or the key is not the certificate's");
    }
    if (why[0] != '\0') {
        tls->complained = asked || texts_equal(&found, &tls->refused);
        if (tls->complained) {
            log_event(LOG_WARN, "tls.not_renewed",
                      "certificate=%s error=\"%s\" goes_on_with=\"the previous certificate\"",
                      tls->certificate_file, why);
        }
        texts_free(&tls->refused);
        tls->refused = found;
        found = (struct texts){0};
    }
    texts_free(&found);
}

static void *look_main(void *context)
{
    struct rpc__tls *tls = context;
    pthread_mutex_lock(&tls->lock);
    while (!tls->stopping) {
        uint64_t until_ns = clock_now_ns(clock_system()) + tls->look_ns;
        struct timespec until = {.tv_sec = (time_t)(until_ns / NS_PER_S),
                                 .tv_nsec = (long)(until_ns % NS_PER_S)};
        bool due = tls->asked || pthread_cond_timedwait(&tls->wake, &tls->lock, &until) != 0;
        if (due && !tls->stopping) {
            bool asked = tls->asked;
            tls->asked = false;
            pthread_mutex_unlock(&tls->lock);
            look(tls, asked);
            pthread_mutex_lock(&tls->lock);
        }
    }
    pthread_mutex_unlock(&tls->lock);
    return NULL;
}

void rpc_reload_tls(struct rpc *rpc)
{
    struct rpc__tls *tls = rpc->tls;
    if (tls != NULL) {
        pthread_mutex_lock(&tls->lock);
        tls->asked = true;
        pthread_cond_signal(&tls->wake);
        pthread_mutex_unlock(&tls->lock);
    }
}

static void thread_begin(struct rpc__tls *tls, const struct rpc_tls_files *files, uint64_t look_ns)
{
    tls->look_ns = look_ns;
    tls->ca_file = mem_strdup(files->ca);
    tls->certificate_file = mem_strdup(files->certificate);
    tls->key_file = mem_strdup(files->key);
    int error = thread_start(&tls->thread, "rpc-tls", look_main, tls);
    ASSERT_CMP(error, ==, 0); /* as rpc_create's */
    tls->has_thread = true;
}

/* ---- life ---- */

/* Threads of the core may outlast its shutdown, and OpenSSL frees at the exit what they use unless
 * its first user says otherwise. Looked up as in has_expired. */
static void keep_openssl_at_exit(void)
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
    keep_openssl_at_exit();
    struct rpc__tls *tls = mem_calloc(1, sizeof(*tls));
    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&tls->wake, &monotonic);
    pthread_condattr_destroy(&monotonic);
    pthread_mutex_init(&tls->lock, NULL);
    atomic_init(&tls->generation, 1);
    tls->routes = rpc__routes_create();
    tls->ca_reloaded = options->ca_reloaded;
    tls->texts = (struct texts){.ca = text_copy(texts->ca_pem),
                                .certificate = text_copy(texts->certificate_pem),
                                .key = text_copy(texts->key_pem)};
    tls->channel_credentials = channel_credentials_of(&tls->texts);
    if (options->tls_files != NULL) {
        thread_begin(tls, options->tls_files, options->tls_look_ns);
    }
    *out = tls;
    return 0;
}

void rpc__tls_destroy(struct rpc__tls *tls)
{
    if (tls == NULL) {
        return;
    }
    if (tls->has_thread) {
        pthread_mutex_lock(&tls->lock);
        tls->stopping = true;
        pthread_cond_signal(&tls->wake);
        pthread_mutex_unlock(&tls->lock);
        pthread_join(tls->thread, NULL);
    }
    grpc_channel_credentials_release(tls->channel_credentials);
    texts_free(&tls->texts);
    texts_free(&tls->refused);
    rpc__routes_destroy(tls->routes);
    free(tls->ca_file);
    free(tls->certificate_file);
    free(tls->key_file);
    pthread_cond_destroy(&tls->wake);
    pthread_mutex_destroy(&tls->lock);
    free(tls);
}
