/* See scope.h. Closed scopes are reused oldest first, so late work rarely meets a new owner. */
#include "base/threads/scope.h"

#include "base/assert.h"
#include "base/metrics.h"

#include <pthread.h>
#include <stdio.h>
#include <string.h>

enum { CLOSED_SCOPES_KEPT = 8 };

struct scope {
    struct metric_values metrics;
    atomic_bool has_failed;
    /* Under the mutex. */
    char label[SCOPE_LABEL_BYTES];
    scope_failure_fn failed; /* NULL: it is closed */
    void *context;
    struct scope *next; /* of the closed ones */
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct scope *closed;
static size_t closed_count;
static thread_local struct scope *current;

struct scope *scope_open(const char *label, scope_failure_fn failed, void *context)
{
    ASSERT(failed != NULL);
    pthread_mutex_lock(&mutex);
    struct scope *scope = closed;
    if (closed_count > CLOSED_SCOPES_KEPT) {
        closed = scope->next;
        closed_count--;
        metric_values_reset(&scope->metrics);
        atomic_store(&scope->has_failed, false);
    } else {
        scope = mem_calloc(1, sizeof(*scope));
    }
    (void)snprintf(scope->label, sizeof(scope->label), "%s", label);
    scope->failed = failed;
    scope->context = context;
    scope->next = NULL;
    pthread_mutex_unlock(&mutex);
    return scope;
}

void scope_close(struct scope *scope)
{
    pthread_mutex_lock(&mutex);
    ASSERT(scope->failed != NULL);
    scope->failed = NULL;
    struct scope **end = &closed;
    while (*end != NULL) {
        end = &(*end)->next;
    }
    *end = scope;
    closed_count++;
    pthread_mutex_unlock(&mutex);
}

struct scope *scope_current(void)
{
    return current;
}

struct scope *scope_enter(struct scope *scope)
{
    struct scope *previous = current;
    current = scope;
    return previous;
}

bool scope_fail(void)
{
    struct scope *scope = current;
    if (scope == NULL) {
        return false;
    }
    pthread_mutex_lock(&mutex);
    if (!atomic_exchange(&scope->has_failed, true) && scope->failed != NULL) {
        scope->failed(scope->context);
    }
    pthread_mutex_unlock(&mutex);
    return true;
}

bool scope_has_failed(const struct scope *scope)
{
    return scope != NULL && atomic_load(&scope->has_failed);
}

void scope_label(const struct scope *scope, char out[SCOPE_LABEL_BYTES])
{
    pthread_mutex_lock(&mutex);
    memcpy(out, scope->label, SCOPE_LABEL_BYTES);
    pthread_mutex_unlock(&mutex);
}

struct metric_values *scope_metrics(struct scope *scope)
{
    return &scope->metrics;
}
