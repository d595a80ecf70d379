/* Sections (bundle.h): each thread lists the trunks that it must flush. */
#include "base/rpc/bundle/bundle.h"
#include "base/rpc/bundle/trunk.h"

enum { TRUNKS_MAX = 256 }; /* further trunks are flushed at once */

static thread_local struct section {
    uint32_t depth;
    uint32_t trunk_count;
    struct rpc__trunk *trunks[TRUNKS_MAX]; /* a reference each */
} section;

bool rpc__section_add_locked(struct rpc__trunk *trunk)
{
    if (trunk->section == &section) {
        return true;
    }
    if (section.depth == 0 || section.trunk_count == TRUNKS_MAX) {
        return false;
    }
    trunk->section = &section;
    section.trunks[section.trunk_count++] = rpc__trunk_ref(trunk);
    return true;
}

void rpc_bundle_begin(void)
{
    section.depth++;
}

void rpc_bundle_flush(void)
{
    for (uint32_t i = 0; i < section.trunk_count; i++) {
        rpc__trunk_flush(section.trunks[i]);
        rpc__trunk_unref(section.trunks[i]);
    }
    section.trunk_count = 0;
}

void rpc_bundle_end(void)
{
    ASSERT_CMP(section.depth, >, 0);
    if (--section.depth == 0) {
        rpc_bundle_flush();
    }
}
