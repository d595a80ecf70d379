/* A thread that calls a function at regular intervals. The function may block. */
#ifndef BASE_TICKER_H
#define BASE_TICKER_H

#include "base/error.h"
#include <stdint.h>

struct ticker;

/* gives *out. The first call follows one interval later. Errors are those of thread_start. */
int ticker_create(const char *name, uint64_t interval_ns, void (*tick)(void *context),
                  void *context, struct ticker **out) MUST_USE;
/* Makes the next call start now, or as soon as the one in progress returns. Any thread. */
void ticker_wake(struct ticker *ticker);
/* Waits for a call in progress. NULL is fine. */
void ticker_destroy(struct ticker *ticker);

#endif
