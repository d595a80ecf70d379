/* Waits until the clients of the sources have stopped writing, and names those that have not. */
#include "gateway/redis/import/replica/follower.h"

#include "base/clock.h"
#include "base/min_max.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/command.h"

#define OBSERVED_NS   (200 * NS_PER_MS) /* at least, after the request */
#define SINGLE_RUN_NS NS_PER_S          /* the silence without --follow */
#define LISTING_NS    NS_PER_S

enum { CONNECTED_FACTOR = 5, NAMED_CLIENTS_MAX = 10 };

struct client_search {
    struct upstream *upstream;
    uint64_t idle_ns_max;
    const char *verdict; /* to print for each client; NULL: only count */
    size_t count;
};

static uint64_t now_ns(void)
{
    return clock_now_ns(clock_system());
}

/* `name` has the form " field=". */
static struct bytes client_field(const char *line, const char *name)
{
    const char *found = strstr(line, name);
    const char *value = found != NULL ? found + strlen(name) : "";
    return bytes_of(value, strcspn(value, " "));
}

static bool may_write(struct bytes name)
{
    const struct command *command = command_find(name);
    return (command != NULL && (command->flags & COMMAND_WRITE) != 0) ||
           word_is_in(name, " exec eval evalsha fcall xackdel xdelex xnack delex delifeq msetex ");
}

/* The source shows only each client's last command. It may also refuse to list its clients. */
static void search_clients(void *context)
{
    struct client_search *search = context;
    const struct source *source = search->upstream->source;
    remote_send(source->remote, "CLIENT LIST TYPE normal");
    const redisReply *reply = remote_read(source->remote);
    char *text = reply->type == REDIS_REPLY_STRING ? reply->str : NULL;
    for (const char *line; (line = strsep(&text, "\n")) != NULL;) {
        struct bytes command = client_field(line, " cmd=");
        uint64_t idle_s = strtoull((const char *)client_field(line, " idle=").data, NULL, 10);
        if (may_write(command) && idle_s <= search->idle_ns_max / NS_PER_S &&
            search->count++ < NAMED_CLIENTS_MAX && search->verdict != NULL) {
            struct bytes address = client_field(line, " addr=");
            struct bytes name = client_field(line, " name=");
            struct bytes user = client_field(line, " user=");
            fprintf(stderr,
                    IMPORT_PROGRAM ": source %s: client %.*s (name '%.*s', user '%.*s') sent %.*s "
                                   "%llu s ago%s\n",
                    source->endpoint.address, ARGUMENT_TEXT(address), ARGUMENT_TEXT(name),
                    ARGUMENT_TEXT(user), ARGUMENT_TEXT(command), (unsigned long long)idle_s,
                    search->verdict);
        }
    }
}

static size_t find_writers(struct follower *follower, uint64_t idle_ns_max, const char *verdict)
{
    struct client_search search = {.idle_ns_max = idle_ns_max, .verdict = verdict};
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        search.upstream = &follower->upstreams.items[i];
        upstream_refresh(search.upstream); /* reconnects if necessary */
        search_clients(&search);
    }
    return search.count;
}

/* A slow writer that busier ones have hidden from the history shows only as a connection. */
static uint64_t required_silence_ns(struct follower *follower, bool *has_named)
{
    if (!follower->import->follows) {
        return SINGLE_RUN_NS;
    }
    uint64_t silence_ns = write_history_silence_ns(&follower->writes, now_ns());
    uint64_t connected_ns = CONNECTED_FACTOR * follower->import->quiet_ns;
    uint64_t passed_ns = now_ns() - follower->writes.written_ns;
    if (passed_ns >= silence_ns && passed_ns < connected_ns &&
        find_writers(follower, connected_ns,
                     *has_named ? NULL : "; waiting in case it writes again") > 0) {
        *has_named = true;
        return min_of(connected_ns, passed_ns + LISTING_NS);
    }
    return silence_ns;
}

bool follower_await_quiet(struct follower *follower, uint64_t last_write_ns)
{
    const struct write_history *writes = &follower->writes;
    bool has_named = false;
    for (uint64_t end_ns = now_ns() + OBSERVED_NS;;) {
        while (now_ns() < end_ns && writes->written_ns <= last_write_ns) {
            follower_step(follower);
        }
        follower_catch_up(follower);
        if (writes->written_ns > last_write_ns) {
            return false;
        }
        uint64_t checked_ns = now_ns();
        uint64_t silence_ns = required_silence_ns(follower, &has_named);
        end_ns = writes->written_ns + silence_ns;
        if (end_ns <= checked_ns) {
            return true;
        }
    }
}

void follower_name_writers(struct follower *follower)
{
    (void)find_writers(follower, now_ns() - follower->writes.written_ns + 2 * NS_PER_S, "");
    for (size_t i = 0; i < follower->upstreams.count; i++) {
        const struct upstream *upstream = &follower->upstreams.items[i];
        if (upstream->last_key.size > 0) {
            follower->import->db = upstream->last_key_db;
            import__report_key(follower->import, buf_view(&upstream->last_key),
                               "it keeps changing");
        }
    }
}
