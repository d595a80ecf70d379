/* See internal_keys.h. */
#include "shardctl/keys/internal_keys.h"

#include "proto/keys/job_keys.h"

#include <assert.h>
#include <ctype.h>
#include <string.h>

static bool has_job_id_at(struct bytes key, size_t at)
{
    static const char shape[] = "00000000-000000-00000";
    static_assert(sizeof(shape) == JOB_SERIAL_BYTES + 1, "it is the shape of a serial number");
    bool matches = key.size - at >= JOB_SERIAL_BYTES;
    for (size_t i = 0; matches && i < JOB_SERIAL_BYTES; i++) {
        matches = shape[i] == '-' ? key.data[at + i] == '-' : isxdigit(key.data[at + i]) != 0;
    }
    return matches;
}

bool internal_keys_contain(struct bytes key)
{
    static const char *const prefixes[] = {
        JOB_FILE_PREFIX,   JOB_TAG "job/", JOB_TAG "live/",  JOB_TAG "todo/",  JOB_TAG "done/",
        JOB_TAG "moment/", JOB_TAG "log/", JOB_TAG "ended/", JOB_TAG "clean/",
    };
    if (!internal_keys_are_named(key)) {
        return false;
    }
    for (size_t i = 0; i < sizeof(prefixes) / sizeof(prefixes[0]); i++) {
        if (bytes_has_prefix(key, bytes_of_string(prefixes[i]))) {
            return has_job_id_at(key, strlen(prefixes[i]));
        }
    }
    return false;
}

bool internal_keys_are_named(struct bytes prefix)
{
    return bytes_has_prefix(prefix, internal_keys_prefix());
}

struct bytes internal_keys_prefix(void)
{
    return bytes_of_string(JOB_OWN_PREFIX);
}
