/* shardkv-redis: serves Redis clients from a shardkv cluster. */
#include "base/clock.h"
#include "base/interpose/server_abseil.h"
#include "base/interpose/server_verify.h"
#include "base/log/log_stderr.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/collections/hash.h"
#include "gateway/redis/commands/server/reference.h"
#include "gateway/redis/export/client.h"
#include "gateway/redis/import/import.h"
#include "gateway/redis/import/target/release.h"
#include "gateway/redis/script/script.h"
#include "gateway/redis/server/gateway.h"
#include "gateway/redis/server/options.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/sweeper.h"
#include "gateway/redis/storage/tx.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/lsan_interface.h>
#endif

static int serve(const struct gateway_options *options)
{
    if (log_stderr_start() != 0) {
        fprintf(stderr, "shardkv-redis: cannot start logging: out of descriptors or threads\n");
        return EXIT_FAILURE;
    }
    server_abseil_disable_deadlock_detection();
    server_verify_install();
    loop_init();
    tx_limit_total_memory(options->all_clients_bytes_max);
    script_configure(options->script_timeout_ns / NS_PER_MS, options->script_bytes_max);
    sweeper_purge_with(hash_purge);
    sweeper_visit_with(release_database);
    sweeper_start(options->sweep_interval_ns / NS_PER_MS);
    int exit_code = redis_gateway_run();
    log_stderr_flush();
#ifdef __SANITIZE_ADDRESS__
    __lsan_do_leak_check(); /* _exit() skips it */
#endif
    _exit(exit_code); /* exit() would destroy library state that other threads still use */
}

int main(int argc, char **argv)
{
    const char *first = argc > 1 ? argv[1] : "";
    if (strcmp(first, "import") == 0) {
        return import_main(argc - 1, argv + 1);
    }
    if (strcmp(first, "export") == 0) {
        return export_main(argc - 1, argv + 1);
    }
    if (strcmp(first, "commands") == 0 && argc == 2) {
        reference_print(stdout);
        return fflush(stdout) == 0 && !ferror(stdout) ? EXIT_SUCCESS : EXIT_FAILURE;
    }
    if (strcmp(first, "--version") == 0) {
        printf("shardkv-redis %s\n", SHARDKV_VERSION);
        return EXIT_SUCCESS;
    }
    int exit_code = EXIT_SUCCESS;
    if (!gateway_options_load(argc, argv, &exit_code)) {
        return exit_code;
    }
    const struct gateway_options *options = gateway_options();
    if (!layout_set_prefix(options->key_prefix)) {
        fprintf(stderr, "shardkv-redis: --key-prefix: use 1 to %d bytes without braces\n",
                LAYOUT_PREFIX_BYTES_MAX);
        return GATEWAY_EXIT_USAGE;
    }
    if (options->config.check) {
        printf("%s: the settings are valid\n",
               options->config.path != NULL ? options->config.path : "shardkv-redis");
        return EXIT_SUCCESS;
    }
    return serve(options);
}
