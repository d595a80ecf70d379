/* See list.h. One scan reads the remaining times of all leases. */
#include "gateway/etcd/lease/list.h"

#include "base/clock.h"
#include "base/containers/heap.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/log/cluster.h"
#include "gateway/etcd/wire/codec.h"

#include <stdlib.h>

enum {
    LEASE_BYTES = 64, /* in the list, the heap and the reply */
    LEASE_WORK = 1000,
    SCAN_BYTES = 1024 * 1024,
};

struct scan {
    struct lease_list *list;
    struct skv_client *client;
    struct buf prefix;
    int code;
};

void lease_list_add(struct lease_list *list, const struct etcd_record *grant)
{
    ARRAY_PUSH(&list->leases, (struct listed_lease){grant->lease, grant->position, 0});
}

size_t lease_list_bytes(const struct lease_list *list)
{
    return list->leases.count * LEASE_BYTES;
}

void lease_list_deinit(struct lease_list *list)
{
    ARRAY_DEINIT(&list->leases);
}

static int by_id(const void *left, const void *right)
{
    const struct listed_lease *a = left, *b = right;
    return (a->id > b->id) - (a->id < b->id);
}

static struct listed_lease *lease_of_row(const struct lease_list *list, const struct skv_row *row)
{
    struct bytes name;
    enum etcd_row_kind kind;
    uint64_t id;
    if (!etcd_row_parse(bytes_of(row->key, row->key_size), &name, &kind, &id)) {
        return NULL;
    }
    const struct listed_lease wanted = {.id = (int64_t)id};
    return bsearch(&wanted, list->leases.items, list->leases.count, sizeof(wanted), by_id);
}

/* Pool thread. */
static void scan_rows(void *context)
{
    struct scan *scan = context;
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = scan->prefix.data,
                                             .prefix_size = scan->prefix.size,
                                             .bytes_max = SCAN_BYTES,
                                             .keys_only = 1};
    uint32_t timeout_ms = (uint32_t)(gateway_options()->timeout_ns / NS_PER_MS);
    struct skv_scan *rows = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    scan->code = skv_scan_open(scan->client, &options, &rows, why, sizeof(why));
    /* A page's times count from when it was read, which the caller learns only by waiting for it. */
    uint64_t read_ms = 0;
    while (scan->code == SKV_OK) {
        uint64_t asked_ns = clock_now_ns(clock_system());
        const struct skv_row *row = skv_scan_next(rows, timeout_ms);
        uint64_t now_ns = clock_now_ns(clock_system());
        read_ms = read_ms == 0 || now_ns - asked_ns > NS_PER_MS ? now_ns / NS_PER_MS : read_ms;
        scan->code = row->code;
        struct listed_lease *lease = row->code == SKV_OK ? lease_of_row(scan->list, row) : NULL;
        if (lease != NULL) {
            lease->expiry_ms = read_ms + row->ttl_ms;
        }
    }
    skv_scan_close(rows);
}

static bool expires_earlier(const void *left, const void *right)
{
    const struct listed_lease *a = left, *b = right;
    return a->expiry_ms != b->expiry_ms ? a->expiry_ms < b->expiry_ms : a->position < b->position;
}

enum etcd_error lease_list_encode(struct lease_list *list, struct etcd_keyspace *keyspace,
                                  struct buf *out)
{
    if (list->leases.count > 1) {
        struct scan scan = {.list = list, .client = etcd_keyspace_client(keyspace)};
        etcd_row_prefix(etcd_keyspace_name(keyspace), &scan.prefix);
        buf_printf(&scan.prefix, "%c", ETCD_ROW_LEASE);
        fiber_offload(scan_rows, &scan);
        buf_deinit(&scan.prefix);
        if (scan.code != SKV_NOT_FOUND) {
            return etcd_cluster_error(scan.code);
        }
    }
    /* Unlike qsort, a heap can yield. */
    struct heap order;
    heap_init(&order, expires_earlier, NULL);
    for (size_t i = 0; i < list->leases.count; i++) {
        heap_push(&order, &list->leases.items[i]);
        fiber_work(FIBER_ITEM_WORK);
    }
    for (const struct listed_lease *first; (first = heap_first(&order)) != NULL;) {
        struct etcd_lease_status lease = {.id = first->id};
        message_encode(&etcd_lease_leases_response_type,
                       &(struct etcd_lease_leases_response){.leases = &lease, .leases_count = 1},
                       out);
        heap_remove(&order, HEAP_FIRST);
        fiber_work(LEASE_WORK);
    }
    heap_deinit(&order);
    return ETCD_OK;
}
