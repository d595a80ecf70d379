/* The range bounds that a caller may see. Thread-safe. */
#ifndef AUTH_CALLER_VIEW_H
#define AUTH_CALLER_VIEW_H

#include "proto/ranges/map_view.h"

struct auth;
struct rpc_caller;

/* gives. The view has every key that the caller may read or write. `auth` may be NULL. */
struct map_view auth_caller_view(struct auth *auth, const struct rpc_caller *caller);
bool auth_sees_all_bounds(struct auth *auth, const struct rpc_caller *caller);

#endif
