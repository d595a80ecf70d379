/* A **scope** tells which replica a thread is working for, in a process that hosts several. Log
 * lines, metrics and fatal errors are attributed to it. NULL is the process itself.
 *
 * A new thread starts in its creator's scope. A thread that works for several replicas enters the
 * scope of each piece of work. The memory of a scope is reused but never freed, so a pointer that
 * outlives its replica can only mislabel something. Any thread. */
#ifndef BASE_THREADS_SCOPE_H
#define BASE_THREADS_SCOPE_H

#include <stddef.h>

struct scope;
struct metric_values;

enum { SCOPE_LABEL_BYTES = 96 };

/* Called once, on the thread that has failed, which may hold any lock. It must not block or log. */
typedef void (*scope_failure_fn)(void *context);

/* gives. `label` replaces the context of log_set_context, and is copied. */
struct scope *scope_open(const char *label, scope_failure_fn failed, void *context);
/* takes. The failure callback does not run after this returns. */
void scope_close(struct scope *scope);

struct scope *scope_current(void);
/* Returns the previous one, which the caller enters again afterwards. */
struct scope *scope_enter(struct scope *scope);

/* Stops the current scope's replica after an error that it cannot survive. Its replies and messages
 * no longer leave the process, and its owner closes it. Returns false if there is no scope: the
 * caller must then end the process. */
[[nodiscard]] bool scope_fail(void);
bool scope_has_failed(const struct scope *scope); /* false for NULL */

/* For base/log.c and base/metrics.c. `scope` is not NULL. */
void scope_label(const struct scope *scope, char out[SCOPE_LABEL_BYTES]);
struct metric_values *scope_metrics(struct scope *scope);

#endif
