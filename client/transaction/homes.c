/* See homes.h. A waiting FORGET counts as undelivered, so that skv_close waits for it. */
#include "client/transaction/homes.h"

#include "base/min_max.h"

#include <stdlib.h>
#include <string.h>

#define FORGET_DELAY_NS (20 * NS_PER_MS)

struct waiting_forget {
    struct waiting_forget *next;
    struct txn_id id;
    uint64_t due_ns;
    uint32_t shard;
    size_t key_size;
    uint8_t key[];
};

/* Mutex held. Every shard has had epoch 0, so that guess is safe, but a wrong one costs a restart.
 * The client risks it if the group has answered before, and only with 0. */
static bool may_guess_epoch(const struct skv_client *client, uint32_t shard)
{
    uint64_t group = router_server_id(client->router, shard);
    uint64_t greatest = 0;
    for (uint32_t i = 0; i < router_map(client->router)->hash_count; i++) {
        if (client->txn_epochs.items[i] > greatest &&
            router_server_id(client->router, i) == group) {
            greatest = client->txn_epochs.items[i];
        }
    }
    return greatest == 1;
}

/* Mutex held. */
static uint64_t *epoch_slot(struct skv_client *client, uint32_t shard)
{
    if (shard >= client->txn_epochs.count) {
        ARRAY_RESIZE(&client->txn_epochs, max_of(shard + 1, router_shard_count(client->router)));
    }
    return &client->txn_epochs.items[shard];
}

bool homes_epoch(struct skv_client *client, uint32_t shard, uint64_t *epoch)
{
    pthread_mutex_lock(&client->mutex);
    uint64_t *slot = epoch_slot(client, shard);
    if (*slot == 0 && shard_map_is_range(router_map(client->router), shard)) {
        *slot = TXN_RANGE_EPOCH + 1;
    } else if (*slot == 0 && may_guess_epoch(client, shard)) {
        *slot = 1;
    }
    uint64_t known = *slot;
    pthread_mutex_unlock(&client->mutex);
    *epoch = known != 0 ? known - 1 : 0;
    return known != 0;
}

bool homes_learn_epoch(struct skv_client *client, uint32_t shard, uint64_t epoch)
{
    pthread_mutex_lock(&client->mutex);
    bool fits = shard_map_is_range(router_map(client->router), shard) == (epoch >= TXN_RANGE_EPOCH);
    if (fits) {
        *epoch_slot(client, shard) = epoch + 1;
    }
    pthread_mutex_unlock(&client->mutex);
    return fits;
}

/* Mutex held. */
static void add_waiting(struct skv_client *client, struct waiting_forget *forget)
{
    client->forgets_due_ns =
        client->forgets != NULL ? min_of(client->forgets_due_ns, forget->due_ns) : forget->due_ns;
    forget->next = client->forgets;
    client->forgets = forget;
}

void homes_forget_later(struct skv_client *client, uint32_t shard, struct bytes key,
                        struct txn_id id)
{
    struct waiting_forget *forget = mem_alloc(sizeof(*forget) + key.size);
    *forget = (struct waiting_forget){.id = id,
                                      .due_ns = clock_now_ns(client->clock) + FORGET_DELAY_NS,
                                      .shard = shard,
                                      .key_size = key.size};
    memcpy(forget->key, key.data, key.size);
    pthread_mutex_lock(&client->mutex);
    add_waiting(client, forget);
    client->undelivered++;
    pthread_mutex_unlock(&client->mutex);
}

static struct waiting_forget *take_waiting(struct skv_client *client, uint32_t shard)
{
    struct waiting_forget *taken = NULL;
    pthread_mutex_lock(&client->mutex);
    struct waiting_forget *next = client->forgets;
    client->forgets = NULL;
    while (next != NULL) {
        struct waiting_forget *forget = next;
        next = forget->next;
        if (shard == HOMES_ALL || router_server_id(client->router, forget->shard) ==
                                      router_server_id(client->router, shard)) {
            forget->next = taken;
            taken = forget;
        } else {
            add_waiting(client, forget);
        }
    }
    pthread_mutex_unlock(&client->mutex);
    return taken;
}

/* After a failure, the coordinator's leader removes the decision. */
static void ignore_result(void *context, const struct skv_result *result)
{
    (void)context;
    (void)result;
}

void homes_forget_now(struct skv_client *client, uint32_t shard)
{
    struct buf value = {0};
    uint64_t count = 0;
    for (struct waiting_forget *next = take_waiting(client, shard); next != NULL; count++) {
        struct waiting_forget *forget = next;
        next = forget->next;
        buf_clear(&value);
        txn_part_put(&value, &(struct txn_part){.verb = TXN_FORGET, .id = forget->id});
        const struct skv_command command = client__part_command(
            bytes_of(forget->key, forget->key_size), buf_view(&value), TXN_CLEANUP_MS);
        (void)client__start_cleanup(client, &command, NULL, ignore_result, NULL);
        free(forget);
    }
    buf_deinit(&value);
    pthread_mutex_lock(&client->mutex);
    client->undelivered -= count;
    if (client->undelivered == 0) {
        pthread_cond_broadcast(&client->changed);
    }
    pthread_mutex_unlock(&client->mutex);
}
