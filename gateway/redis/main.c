/* shardkv-redis: serves Redis clients from a shardkv cluster. */
#include "base/interpose/server_abseil.h"
#include "base/interpose/server_verify.h"
#include "base/terminal/terminal.h"
#include "gateway/redis/commands/server/reference.h"
#include "gateway/redis/export/client.h"
#include "gateway/redis/import/import.h"
#include "gateway/redis/server/command_table.h"
#include "gateway/redis/server/gateway.h"
#include "gateway/redis/server/options.h"

#include <stdlib.h>
#include <string.h>

int main(int argc, char **argv)
{
    commands_register(redis_command_groups);
    const char *first = argc > 1 ? argv[1] : "";
    if (strcmp(first, "import") == 0) {
        terminal_filter_output();
        return import_main(argc - 1, argv + 1);
    }
    if (strcmp(first, "export") == 0) {
        terminal_filter_output();
        return export_main(argc - 1, argv + 1);
    }
    if (strcmp(first, "commands") == 0 && argc == 2) {
        reference_print(stdout);
        return fflush(stdout) == 0 && !ferror(stdout) ? EXIT_SUCCESS : EXIT_FAILURE;
    }
    int exit_code = EXIT_SUCCESS;
    if (!gateway_options_load(&redis_program, argc, argv, &exit_code)) {
        return exit_code;
    }
    server_abseil_disable_deadlock_detection();
    server_verify_install();
    gateway_run(&redis_service);
}
