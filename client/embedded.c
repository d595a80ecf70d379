/* The accessors of embedded.h. */
#include "client/embedded.h"

#include "client/client_internal.h"

#include <stdio.h>

const struct clock *client_clock(const struct skv_client *client)
{
    return client->clock;
}

uint64_t client_cluster_id(const struct skv_client *client)
{
    return client->cluster_id;
}

void client_reason(struct skv_client *client, int code, char *why, size_t why_size)
{
    char denied[SKV_ERROR_TEXT_BYTES] = "";
    if (code == SKV_DENIED || code == SKV_SLOW_DOWN) {
        skv_denied(client, denied, sizeof(denied));
    }
    (void)snprintf(why, why_size, "%s", denied[0] != '\0' ? denied : skv_code_text(code));
}

void client_flush(struct skv_client *client)
{
    client__pump(client);
}

uint64_t client_group_id(const struct asked_group *group)
{
    return group->id;
}

struct controller_client *client_group_calls(const struct asked_group *group)
{
    return group->calls;
}
