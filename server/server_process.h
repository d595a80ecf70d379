/* What a server process sets up once, however many replicas it runs. Main thread. */
#ifndef SERVER_SERVER_PROCESS_H
#define SERVER_SERVER_PROCESS_H

#include "server/server_main.h"

#include <signal.h>

/* Before any thread exists. Sets up the log and the limits, and blocks the signals of
 * server_process_signals, so that no handler is needed. The settings must have been checked. */
enum server_exit server_process_start(const struct server_settings *settings) MUST_USE;
/* gives *out. After an error, the message is printed. */
enum server_exit server_process_open_rpc(const struct server_settings *settings,
                                         struct rpc **out) MUST_USE;
/* SIGTERM, SIGINT, SIGHUP and SERVER_YIELD_SIGNAL. */
sigset_t server_process_signals(void);

#endif
