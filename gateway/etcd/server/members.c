/* See members.h. A key is ETCD_MEMBERS_PREFIX, a hash of what the members have in common, and a URL.
 * The value is the member's age in milliseconds, and the remaining TTL shows when it was written. So
 * the gateways' clocks need not agree. */
#include "gateway/etcd/server/members.h"

#include "base/codec.h"
#include "base/containers/array.h"
#include "base/host.h"
#include "base/min_max.h"
#include "gateway/common/net/listener.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/common/runtime/wait_queue.h"
#include "gateway/etcd/server/options.h"
#include "gateway/etcd/server/roster.h"
#include "proto/etcd/rows.h"

#include <inttypes.h>
#include <limits.h>
#include <string.h>
#include <unistd.h>
#include <xxhash.h>

enum {
    TTL_MS = 24 * 3600 * 1000,
    RENEW_MS = 15 * 1000,
    TIMEOUT_MS = 1000,
    FRESH_MS = 100,  /* limits the scans that clients can cause */
    ROWS_MAX = 4096, /* including those of replaced gateways */
    URL_BYTES = 320,
};

/* Constant after etcd_members_join. */
static struct skv_client *cluster;
static char own_url[URL_BYTES];
static uint64_t own_id = 1;
static struct buf own_key;
static size_t prefix_size;

struct listing {
    ARRAY(struct roster_member) members;
    struct message_arena urls;
    int code; /* of the scan */
    bool is_complete;
};

static struct listing known;
static uint64_t fresh_until_ms;
static bool is_scanning;
static uint64_t scan_count; /* of those that have started */
static uint64_t known_scan; /* the number of the scan behind `known` */
static struct wait_queue scanned;

static uint64_t id_of(struct bytes url)
{
    return XXH64(url.data, url.size, 0) | 1;
}

uint64_t etcd_member_id(void)
{
    return own_id;
}

static const char *address_of(const char *url)
{
    const char *separator = strstr(url, "://");
    return separator != NULL ? separator + 3 : url;
}

static void choose_url(const char *machine)
{
    const struct gateway_options *options = gateway_options();
    if (etcd_options()->advertise_url != NULL) {
        snprintf(own_url, sizeof(own_url), "%s", etcd_options()->advertise_url);
        return;
    }
    struct bytes host =
        host_is_wildcard(options->listen)
            ? bytes_of_string(machine)
            : bytes_of(options->listen, (size_t)(strrchr(options->listen, ':') - options->listen));
    snprintf(own_url, sizeof(own_url), "%s://%.*s:%u",
             options->listen_tls.key != NULL ? "https" : "http", (int)host.size,
             (const char *)host.data, (unsigned)gateway_listener_port());
}

/* Another gateway is an alternative only if the same client can reach it, and gets the same keyspace. */
static uint64_t hash_settings(const char *machine)
{
    const struct rpc_tls_files *tls = &gateway_options()->listen_tls;
    struct buf text = {0};
    buf_printf(&text, "%s %d %d %s", etcd_options()->keyspace, tls->key != NULL, tls->ca != NULL,
               host_scope_of(address_of(own_url)) == HOST_LOOPBACK ? machine : "");
    uint64_t hash = XXH64(text.data, text.size, 0);
    buf_deinit(&text);
    return hash;
}

static void listing_deinit(struct listing *listing)
{
    ARRAY_DEINIT(&listing->members);
    message_arena_deinit(&listing->urls);
}

static void add_member(struct listing *listing, const struct skv_row *row)
{
    size_t size = row->key_size - prefix_size;
    if (size >= URL_BYTES) {
        return;
    }
    char *url = message_arena_alloc(&listing->urls, size + 1);
    memcpy(url, (const char *)row->key + prefix_size, size);
    url[size] = '\0';
    /* A row of release 0.4.0 has no value, and expires when its gateway is down. */
    struct roster_member member = {.url = url, .age_ms = TTL_MS};
    if (row->value_size >= sizeof(uint64_t)) {
        member.silent_ms = TTL_MS - min_of(row->ttl_ms, TTL_MS);
        member.age_ms = load_u64(row->value) + member.silent_ms;
    }
    ARRAY_PUSH(&listing->members, member);
}

/* Pool thread. A gateway without permission for these rows is alone. */
static void scan_rows(void *context)
{
    struct listing *listing = context;
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = own_key.data,
                                             .prefix_size = prefix_size,
                                             .limit = ROWS_MAX};
    struct skv_scan *scan = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    listing->code = skv_scan_open(cluster, &options, &scan, why, sizeof(why));
    while (listing->code == SKV_OK) {
        const struct skv_row *row = skv_scan_next(scan, TIMEOUT_MS);
        listing->code = row->code;
        if (row->code == SKV_OK) {
            add_member(listing, row);
        }
    }
    skv_scan_close(scan);
    listing->is_complete = listing->code == SKV_NOT_FOUND || listing->code == SKV_DENIED;
    roster_select(listing->members.items, listing->members.count);
}

struct renewal {
    uint64_t age_ms;
    int code;
};

/* Pool thread. */
static void put_row(void *context)
{
    struct renewal *renewal = context;
    struct skv_result result;
    uint8_t value[sizeof(uint64_t)];
    store_u64(value, renewal->age_ms);
    renewal->code = skv_put_ttl(cluster, own_key.data, own_key.size, value, sizeof(value), TTL_MS,
                                RENEW_MS, &result);
}

/* Suspends. A gateway that restarts keeps its age, so that it replaces no other. */
static int read_own_age(uint64_t *age_ms)
{
    struct listing listing = {0};
    fiber_offload(scan_rows, &listing);
    for (size_t i = 0; i < listing.members.count; i++) {
        if (strcmp(listing.members.items[i].url, own_url) == 0) {
            *age_ms = listing.members.items[i].age_ms;
        }
    }
    listing_deinit(&listing);
    return listing.is_complete ? SKV_OK : listing.code;
}

/* Logs a failure that differs from the previous result, and then returns true. */
static bool report(int code)
{
    static int previous = SKV_OK;
    bool is_new_failure = code != SKV_OK && code != previous;
    previous = code;
    if (is_new_failure) {
        log_event(LOG_WARN, "etcd.not_advertised", "url=%s why=\"%s\"", own_url,
                  skv_code_text(code));
    }
    return is_new_failure;
}

static void renew(void *context)
{
    (void)context;
    uint64_t first_age_ms = 0;
    for (int code; (code = read_own_age(&first_age_ms)) != SKV_OK;) {
        report(code);
        fiber_sleep_ms(TIMEOUT_MS);
    }
    for (uint64_t start_ms = loop_monotonic_ms();;) {
        struct renewal renewal = {.age_ms = first_age_ms + loop_monotonic_ms() - start_ms};
        fiber_offload(put_row, &renewal);
        fiber_sleep_ms(report(renewal.code) ? TIMEOUT_MS : RENEW_MS);
    }
}

void etcd_members_join(struct skv_client *client)
{
    char machine[HOST_NAME_MAX + 1] = "localhost";
    (void)gethostname(machine, sizeof(machine) - 1);
    cluster = client;
    choose_url(machine);
    own_id = id_of(bytes_of_string(own_url));
    buf_printf(&own_key, ETCD_MEMBERS_PREFIX "%016" PRIx64 "/", hash_settings(machine));
    prefix_size = own_key.size;
    buf_append_bytes(&own_key, bytes_of_string(own_url));
    fiber_start(renew, NULL);
}

static void refresh(void)
{
    if (is_scanning) {
        (void)wait_queue_wait(&scanned, UINT64_MAX);
    } else if (loop_monotonic_ms() >= fresh_until_ms) {
        struct listing listing = {0};
        is_scanning = true;
        scan_count++;
        fiber_offload(scan_rows, &listing);
        is_scanning = false;
        listing_deinit(listing.is_complete ? &known : &listing);
        known = listing.is_complete ? listing : known;
        known_scan = listing.is_complete ? scan_count : known_scan;
        fresh_until_ms = loop_monotonic_ms() + FRESH_MS;
        wait_queue_wake_all(&scanned);
    }
}

static struct etcd_member member_of(struct message_arena *arena, const char *text)
{
    struct bytes *url = message_arena_alloc(arena, sizeof(*url));
    *url = message_arena_copy(arena, bytes_of_string(text));
    /* Tools expect every member to have a peer URL. */
    return (struct etcd_member){.id = id_of(*url),
                                .name =
                                    message_arena_copy(arena, bytes_of_string(address_of(text))),
                                .peer_urls = url,
                                .peer_urls_count = 1,
                                .client_urls = url,
                                .client_urls_count = 1};
}

enum etcd_error etcd_members_list(bool is_linearizable, struct message_arena *arena,
                                  struct etcd_member_list_response *response)
{
    uint64_t earlier_count = scan_count;
    refresh();
    while (is_linearizable &&
           (scan_count == earlier_count || (is_scanning && scan_count == earlier_count + 1))) {
        fiber_sleep_ms(FRESH_MS);
        refresh();
    }
    if (!known.is_complete || (is_linearizable && known_scan <= earlier_count)) {
        return ETCD_NO_LEADER; /* a shorter list would make the client drop endpoints */
    }
    response->members =
        message_arena_alloc(arena, (known.members.count + 1) * sizeof(struct etcd_member));
    response->members[0] = member_of(arena, own_url);
    response->members_count = 1;
    for (size_t i = 0; i < known.members.count; i++) {
        const struct roster_member *member = &known.members.items[i];
        if (member->is_listed && strcmp(member->url, own_url) != 0) {
            response->members[response->members_count++] = member_of(arena, member->url);
        }
    }
    return ETCD_OK;
}
