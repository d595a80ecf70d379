#include "client/legacy/token_mark.h"

enum { MARK_TAG = 0xfe1d, TAG_SHIFT = 48, GROUP_BITS = 20 };
#define GROUP_MASK       ((UINT64_C(1) << GROUP_BITS) - 1)
#define FINGERPRINT_MASK ((UINT64_C(1) << (TAG_SHIFT - GROUP_BITS)) - 1)

bool token_mark_remove(uint64_t *group_id, uint64_t instance_id)
{
    uint64_t marked = *group_id;
    if (marked >> TAG_SHIFT != MARK_TAG) {
        return false;
    }
    *group_id = marked & GROUP_MASK;
    return instance_id != 0 && ((marked >> GROUP_BITS ^ instance_id) & FINGERPRINT_MASK) != 0;
}
