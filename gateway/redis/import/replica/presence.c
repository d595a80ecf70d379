#include "gateway/redis/import/replica/presence.h"

#include "base/min_max.h"
#include "gateway/redis/import/internal.h"

#define IMPORT_LINE ":ip=" PRESENCE_ADDRESS ","

static uint64_t count_text(const char *info, const char *text)
{
    uint64_t count = 0;
    for (const char *at = info; (at = strstr(at, text)) != NULL; at++) {
        count++;
    }
    return count;
}

/* Empty if the source answers with an error, as it does during a slow script. */
static const char *read_info(struct remote *remote)
{
    const redisReply *reply = remote_read(remote);
    return reply->type == REDIS_REPLY_STRING ? reply->str : "";
}

/* If CONFIG is not allowed, the source is assumed to need every replica that it has had. */
static bool lacks_replicas(struct presence *presence, uint64_t count)
{
    presence->replica_count_max = max_of(presence->replica_count_max, count);
    remote_send(presence->remote, "CONFIG GET min-replicas-to-write");
    const redisReply *reply = remote_read(presence->remote);
    return count < (reply->elements == 2 ? remote_decimal_at(presence->remote, reply, 1)
                                         : max_of(presence->replica_count_max, 1));
}

void presence_check(struct presence *presence)
{
    if (presence->remote == NULL) {
        presence->remote = remote_open(presence->endpoint, "source", presence->timeout_ms);
    }
    struct remote *remote = presence->remote;
    remote_send(remote, "INFO server");
    remote_send(remote, "INFO replication");
    bool shuts_down = strstr(read_info(remote), "\nshutdown_in_milliseconds:") != NULL;
    const char *info = read_info(remote);
    if (*info == '\0') {
        return;
    }
    bool is_primary = strstr(info, "\nrole:master") != NULL;
    bool has_minimum = is_primary && strstr(info, "\nmin_slaves_good_slaves:") != NULL;
    uint64_t good_count = info_number(info, "\nmin_slaves_good_slaves:");
    good_count -= min_of(good_count, count_text(info, IMPORT_LINE "port=0,state=online"));
    uint64_t import_count = count_text(info, IMPORT_LINE);
    if (strstr(info, "\nmaster_failover_state:waiting-for-sync") != NULL && import_count > 0 &&
        import_count == info_number(info, "\nconnected_slaves:")) {
        /* Without the import, the source would have refused the FAILOVER that now pauses it. */
        remote_send(remote, "FAILOVER ABORT");
        (void)remote_read(remote);
    }
    bool lacks = has_minimum && lacks_replicas(presence, good_count);
    if (lacks && !presence->misleads) {
        fprintf(stderr,
                IMPORT_PROGRAM ": source %s has too few replicas for min-replicas-to-write, and "
                               "would count the import; waiting for a replica or the cut-over\n",
                presence->endpoint->address);
    }
    presence->misleads = shuts_down || lacks;
}

void presence_disconnect(struct presence *presence)
{
    remote_close(presence->remote);
    presence->remote = NULL;
}
