/* Node.Diagnostics: this machine's part of a support bundle. It needs no controllers.
 * The description and the logs come from memory, so they are available when the disk hangs. */
#ifndef AGENT_DIAGNOSTICS_H
#define AGENT_DIAGNOSTICS_H

#include "base/rpc/rpc.h"

struct agent;
struct diagnostics;

/* gives *out, also after an error. `server` must have a guard. Main thread. */
int diagnostics_create(struct agent *agent, struct rpc_server *server,
                       struct diagnostics **out) MUST_USE;
/* After the server is shut down. NULL is fine. */
void diagnostics_destroy(struct diagnostics *diagnostics);

#endif
