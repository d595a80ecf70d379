/* What operators and their tools see of a server process, besides its own calls: the health
 * service, reflection, and metrics if --metrics asks for them. Main thread. */
#ifndef MONITOR_MONITOR_H
#define MONITOR_MONITOR_H

#include "server/monitor/http/exporter.h"
#include "proto/methods.h"
#include "server/server_main.h"

struct monitor;

struct monitor_options {
    struct server *server; /* open, and not running yet */
    struct node *node;
    enum method_server kind;
    const char *version;
    /* Appends what only this program knows, as metrics; may be NULL. On a thread of its own,
     * until monitor_close. */
    exporter_tell_fn tell;
    void (*stopping)(void *context); /* the server's, which the monitor has; may be NULL */
    void *context;
};

/* Before server_main_start. SERVER_EXIT_ADDRESS: the address of --metrics cannot be had. Whatever
 * it is, everything was said. gives *out, NULL unless it is SERVER_EXIT_OK. */
enum server_exit monitor_open(const struct monitor_options *options, struct monitor **out) MUST_USE;
/* takes; before anything that is told of is destroyed. NULL is fine. */
void monitor_close(struct monitor *monitor);

#endif
