/* CLIENT PAUSE, which holds back the commands of one user on this gateway. */
#ifndef REDIS_DISPATCH_PAUSE_H
#define REDIS_DISPATCH_PAUSE_H

#include "gateway/redis/dispatch/internal.h"

/* Whether the session's first request must wait. The session is then resumed when the pause ends. */
bool pause_holds(struct session_state *state);
/* The session no longer waits. */
void pause_forget(struct session_state *state);
size_t pause_waiting_count(void); /* without the sessions that are also blocked */

#endif
