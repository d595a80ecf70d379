/* See exposure.h. */
#include "base/exposure.h"

#include "base/host.h"
#include "base/mutant.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

bool exposure_needs_protection(const char *address, bool insecure)
{
    if (insecure || MUTANT(listener_exposure_not_checked)) {
        return false;
    }
    enum host_scope scope = host_scope_of(address);
    return scope != HOST_LOOPBACK && scope != HOST_LOOPBACK_NAME;
}

bool exposure_is_waived(void)
{
    const char *value = getenv(EXPOSURE_VARIABLE);
    return value != NULL && strcmp(value, "true") == 0;
}

int exposure_check(const struct listener *listeners, size_t count, bool insecure, char *why,
                   size_t why_size)
{
    for (size_t i = 0; i < count; i++) {
        const struct listener *listener = &listeners[i];
        if (listener->address != NULL && !listener->is_protected &&
            exposure_needs_protection(listener->address, insecure)) {
            (void)snprintf(why, why_size,
                           "%s: listening on %s, beyond loopback, needs TLS and authentication; "
                           "%s, or pass --insecure on a trusted network",
                           listener->flag, listener->address, listener->remedy);
            return ERR_INVALID;
        }
    }
    return 0;
}
