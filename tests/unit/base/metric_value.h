/* Reads a metric of this process. */
#ifndef TESTS_UNIT_BASE_METRIC_VALUE_H
#define TESTS_UNIT_BASE_METRIC_VALUE_H

#include "base/assert.h"
#include "base/codec.h"
#include "base/metrics.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* `name` is the exported name of a metric without labels. */
static inline uint64_t metric_value(const char *name)
{
    char start[128];
    (void)snprintf(start, sizeof(start), "\n%s ", name);
    struct buf text = {0};
    metrics_text(&text);
    put_u8(&text, 0);
    const char *line = strstr((const char *)text.data, start);
    ASSERT(line != NULL);
    uint64_t value = strtoull(line + strlen(start), NULL, 10);
    buf_deinit(&text);
    return value;
}

#endif
