/* See server_process.h. */
#include "server/server_process.h"

#include "base/assert.h"
#include "base/interpose/server_abseil.h"
#include "base/interpose/server_accept.h"
#include "base/interpose/server_verify.h"
#include "base/log.h"
#include "base/log/log_stderr.h"
#include "base/rpc/tls/file_watch.h"
#include "server/server_limits.h"
#include "server/tls/trust.h"

sigset_t server_process_signals(void)
{
    sigset_t set;
    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGTERM);
    (void)sigaddset(&set, SIGINT);
    (void)sigaddset(&set, SIGHUP);
    (void)sigaddset(&set, SERVER_YIELD_SIGNAL);
    return set;
}

enum server_exit server_process_start(const struct server_settings *settings)
{
    enum log_level level = LOG_INFO;
    bool is_known = log_level_parse(settings->log_level, &level);
    ASSERT(is_known);
    log_set_level(level);
    enum log_format format = LOG_TEXT;
    is_known = log_format_parse(settings->log_format, &format);
    ASSERT(is_known);
    log_set_format(format, nullptr);
    server_limits_set(settings->cpu_priority);
    const sigset_t set = server_process_signals();
    pthread_sigmask(SIG_BLOCK, &set, nullptr);
    (void)signal(SIGPIPE, SIG_IGN);
    if (log_stderr_start() != 0) {
        server_main_complain("cannot start logging; check the limits on threads and open files");
        return SERVER_EXIT_FAILURE;
    }
    return SERVER_EXIT_OK;
}

enum server_exit server_process_open_rpc(const struct server_settings *settings, struct rpc **out)
{
    struct rpc_options options = rpc_options_default();
    options.queue_count =
        settings->rpc_threads != 0 ? (uint32_t)settings->rpc_threads : server_limits_rpc_threads();
    options.grows = settings->rpc_threads == 0;
    struct tls_texts texts = {};
    const struct rpc_tls_files files = {settings->tls_ca, settings->tls_certificate,
                                        settings->tls_key};
    if (files.ca != nullptr && tls_texts_read(&files, &texts) != 0) {
        const char *path = texts.failed_path;
        const char *flag = path == files.ca ? "ca" : path == files.certificate ? "cert" : "key";
        server_main_complain("--tls-%s=%s: %s", flag, path, err_text(texts.error));
        tls_texts_deinit(&texts);
        return SERVER_EXIT_USAGE;
    }
    const struct rpc_tls tls = tls_texts_view(&texts);
    if (files.ca != nullptr) {
        options.tls = &tls;
        options.tls_files = &files;
        options.ca_reloaded = tls_trust_reloaded;
    }
    rpc_take_core_log();
    server_abseil_disable_deadlock_detection();
    server_verify_install();
    server_accept_limit_main_port(options.tls != nullptr);
    int error = rpc_create(&options, out);
    tls_texts_deinit(&texts);
    if (error != 0) {
        server_main_complain("cannot create the RPC server for %s: %s", settings->listen,
                             err_text(error));
        return SERVER_EXIT_FAILURE;
    }
    return SERVER_EXIT_OK;
}
