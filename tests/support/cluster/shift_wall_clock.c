/* A preloaded library that adds SHIFT_WALL_CLOCK_S seconds to the program's wall clock. Shared libraries
 * keep the real one, because they pass its times to the kernel as deadlines. */
#include <stdlib.h>
#include <sys/auxv.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include <dlfcn.h>

static int is_in_program(const void *address)
{
    Dl_info caller;
    Dl_info program;
    /* NOLINTNEXTLINE(performance-no-int-to-ptr): getauxval returns an address as an integer. */
    return dladdr(address, &caller) != 0 && dladdr((void *)getauxval(AT_ENTRY), &program) != 0 &&
           caller.dli_fbase == program.dli_fbase;
}

/* NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): libc's names are reserved. */
int clock_gettime(clockid_t id, struct timespec *out)
{
    int result = (int)syscall(SYS_clock_gettime, id, out);
    const char *shift = id == CLOCK_REALTIME ? getenv("SHIFT_WALL_CLOCK_S") : NULL;
    if (result == 0 && shift != NULL && is_in_program(__builtin_return_address(0))) {
        out->tv_sec += strtol(shift, NULL, 10);
    }
    return result;
}
