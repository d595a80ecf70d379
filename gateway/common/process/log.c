/* See log.h. */
#include "gateway/common/process/log.h"

#include <stdio.h>

static const char *gateway_name = "gateway";

void gateway_log_set_name(const char *name)
{
    gateway_name = name;
}

const char *gateway_event(const char *event)
{
    static char text[64];
    snprintf(text, sizeof(text), "%s.%s", gateway_name, event);
    return text;
}
