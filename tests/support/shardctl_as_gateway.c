/* Linked into a copy of shardctl, whose put, delete and txn may then write the gateways' rows. Tests use it to
 * set up what a crashed or older gateway leaves behind. It is not installed. */
#include "client/access/writer.h"
#include "shardctl/ctl.h"

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap needs these names */
__typeof__(ctl_open) __real_ctl_open, __wrap_ctl_open;

int __wrap_ctl_open(struct ctl *ctl, uint32_t outstanding_max, struct skv_client **out)
{
    int code = __real_ctl_open(ctl, outstanding_max, out);
    if (code == CTL_DONE) {
        client_declare_gateway(*out);
    }
    return code;
}
/* NOLINTEND(bugprone-reserved-identifier) */
