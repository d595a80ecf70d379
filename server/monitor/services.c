/* See services.h. */
#include "server/monitor/services.h"

#include "base/assert.h"

#include <string.h>

static const struct {
    const char *path;
    enum method_server served_by;
    enum method_needs needs;
} methods[] = {
#define ROW(NAME, word, path, by, needs, whom) {path, by, needs},
#define OPERATION_ROW(NAME, number, word, Method, access, arguments, level, others, help, more)    \
    {METHOD_KV_##NAME, METHOD_BY_REPLICAS, METHOD_NEEDS_LEADER},
    OPERATIONS_ALL(OPERATION_ROW) METHODS(ROW) METHODS_STANDARD(ROW) METHODS_API(ROW)
#undef ROW
#undef OPERATION_ROW
};

size_t services_list(enum method_server server, struct served_service out[SERVICES_MAX])
{
    size_t count = 0;
    for (size_t i = 0; i < sizeof(methods) / sizeof(methods[0]); i++) {
        if ((methods[i].served_by & server) == 0) {
            continue;
        }
        const char *name = methods[i].path + 1; /* "/service/method" */
        struct bytes service = bytes_of(name, (size_t)(strchr(name, '/') - name));
        size_t at = 0;
        while (at < count && !bytes_equal(out[at].name, service)) {
            at++;
        }
        if (at == count) {
            ASSERT_CMP(count, <, SERVICES_MAX);
            out[count++] = (struct served_service){.name = service};
        }
        out[at].needs_leader |= methods[i].needs == METHOD_NEEDS_LEADER;
    }
    return count;
}
