/* See hosts.h. */
#include "cluster/policy/hosts.h"

#include "proto/limits.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void hosts_deinit(struct hosts *hosts)
{
    for (uint32_t i = 0; i < hosts->count; i++) {
        free(hosts->items[i].name);
    }
    free(hosts->items);
    *hosts = (struct hosts){0};
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(((const struct host *)a)->name, ((const struct host *)b)->name);
}

static int compare(const struct host *a, const struct host *b)
{
    int order = compare_names(a, b);
    return order != 0 ? order : (a->group_id > b->group_id) - (a->group_id < b->group_id);
}

void hosts_add(struct hosts *hosts, const struct host *host)
{
    uint32_t slot = hosts->count;
    while (slot > 0 && compare(&hosts->items[slot - 1], host) > 0) {
        slot--;
    }
    if (slot > 0 && compare(&hosts->items[slot - 1], host) == 0) {
        return;
    }
    hosts->items = mem_realloc(hosts->items, (hosts->count + 1) * sizeof(*host));
    memmove(&hosts->items[slot + 1], &hosts->items[slot], (hosts->count - slot) * sizeof(*host));
    hosts->items[slot] = *host;
    hosts->items[slot].name = mem_strdup(host->name);
    hosts->count++;
}

void hosts_add_address(struct hosts *hosts, const char *address, uint64_t group_id)
{
    char name[ADDRESS_BYTES_MAX];
    const char *colon = strrchr(address, ':');
    if (colon != NULL && colon != address) {
        (void)snprintf(name, sizeof(name), "%.*s", (int)(colon - address), address);
        hosts_add(hosts, &(struct host){.name = name, .group_id = group_id});
    }
}

void hosts_update(struct hosts *hosts, const struct hosts *members, uint64_t version)
{
    struct hosts next = {0};
    for (uint32_t i = 0; i < members->count; i++) {
        hosts_add(&next, &members->items[i]);
    }
    for (uint32_t i = 0; i < hosts->count; i++) {
        struct host host = hosts->items[i];
        if (members->count == 0 ||
            bsearch(&host, members->items, members->count, sizeof(host), compare_names) == NULL) {
            host.left_version = host.left_version != 0 ? host.left_version : version;
            hosts_add(&next, &host);
        }
    }
    hosts_deinit(hosts);
    *hosts = next;
}

bool hosts_have_members(const struct hosts *hosts, const struct hosts *members)
{
    uint32_t found = 0;
    for (uint32_t i = 0; i < hosts->count; i++) {
        if (hosts->items[i].left_version != 0) {
            continue;
        }
        if (found == members->count || compare(&hosts->items[i], &members->items[found]) != 0) {
            return false;
        }
        found++;
    }
    return found == members->count;
}

void hosts_encode(const struct hosts *hosts, struct buf *out)
{
    put_varint(out, hosts->count);
    for (uint32_t i = 0; i < hosts->count; i++) {
        put_sized(out, bytes_of_string(hosts->items[i].name));
        put_varint(out, hosts->items[i].group_id);
        put_varint(out, hosts->items[i].left_version);
    }
}

bool hosts_decode(struct reader *reader, struct hosts *out)
{
    uint64_t count = get_varint(reader);
    for (uint64_t i = 0; i < count; i++) {
        char name[ADDRESS_BYTES_MAX] = "";
        struct host host = {.name = name};
        struct bytes text = get_sized(reader, sizeof(name) - 1);
        host.group_id = get_varint(reader);
        host.left_version = get_varint(reader);
        if (reader->failed || text.size == 0) {
            return false;
        }
        memcpy(name, text.data, text.size);
        if (strlen(name) != text.size ||
            (out->count > 0 && compare(&out->items[out->count - 1], &host) >= 0)) {
            return false;
        }
        hosts_add(out, &host);
    }
    return !reader->failed;
}
