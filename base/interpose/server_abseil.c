/* See server_abseil.h.
 *
 * absl::SetMutexDeadlockDetectionMode has no C binding. dlsym finds it by its mangled name,
 * which contains the version that CMake reads from Abseil's headers. */
#include "base/interpose/server_abseil.h"

#include <assert.h>
#include <dlfcn.h>
#include <string.h>

void server_abseil_disable_deadlock_detection(void)
{
    enum { IGNORE = 0 }; /* absl::OnDeadlockCycle::kIgnore */
    /* absl::SetMutexDeadlockDetectionMode. It is looked up because gRPC may not export its Abseil. */
    void *symbol = dlsym(RTLD_DEFAULT, "_ZN" ABSEIL_NAMESPACE
                                       "29SetMutexDeadlockDetectionModeENS0_15OnDeadlockCycleE");
    void (*set_mode)(int mode);
    static_assert(sizeof(set_mode) == sizeof(symbol), "POSIX requires it for dlsym");
    memcpy(&set_mode, &symbol, sizeof(set_mode));
    if (set_mode != NULL) {
        set_mode(IGNORE);
    }
}
