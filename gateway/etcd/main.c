/* shardkv-etcd: serves etcd clients from a shardkv cluster. */
#include "base/interpose/server_abseil.h"
#include "base/interpose/server_verify.h"
#include "base/terminal/terminal.h"
#include "gateway/etcd/import/import.h"
#include "gateway/etcd/server/gateway.h"
#include "gateway/etcd/server/options.h"

#include <stdlib.h>
#include <string.h>

int main(int argc, char **argv)
{
    server_abseil_disable_deadlock_detection();
    if (argc > 1 && strcmp(argv[1], "import") == 0) {
        terminal_filter_output();
        return etcd_import_main(argc - 1, argv + 1);
    }
    int exit_code = EXIT_SUCCESS;
    if (!gateway_options_load(&etcd_program, argc, argv, &exit_code)) {
        return exit_code;
    }
    server_verify_install();
    gateway_run(&etcd_service);
}
