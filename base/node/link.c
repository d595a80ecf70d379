/* See link.h. */
#include "base/node/link.h"

#include "base/assert.h"

#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

/* After a package upgrade, a node may start newer children. A new layout needs a new name. */
#define VARIABLE "SHARDKV_NODE_LINK"
#define LEASE_NS (10 * NS_PER_S)

struct key_list {
    _Atomic uint64_t epoch;
    _Atomic size_t count;
    _Atomic uint8_t hashes[NODE_LINK_KEYS_MAX * NODE_LINK_KEY_BYTES];
};

struct link {
    _Atomic uint64_t time_offset_ms; /* from the monotonic clock; may wrap */
    _Atomic uint64_t time_until_ns;
    _Atomic uint64_t all_certified_until_ns;
    _Atomic bool has_builtin_ca;
    _Atomic uint32_t keys_version; /* selects the list that is not being written */
    _Atomic uint64_t keys_cluster_uid;
    struct key_list keys[2];
    _Atomic uint32_t peers_version; /* odd during a write */
    _Atomic char peers[NODE_LINK_PEERS_BYTES_MAX];
};

static struct link defaults;
static struct link *shared = &defaults;

static bool map(int fd, int protection)
{
    void *memory = mmap(NULL, sizeof(*shared), protection, MAP_SHARED, fd, 0);
    shared = memory != MAP_FAILED ? memory : shared;
    return memory != MAP_FAILED;
}

int node_link_create(void)
{
    char path[64];
    int fd = memfd_create("shardkv-node", MFD_CLOEXEC);
    if (fd < 0) {
        return ERR_IO;
    }
    (void)snprintf(path, sizeof(path), "/proc/%d/fd/%d", (int)getpid(), fd);
    if (ftruncate(fd, sizeof(*shared)) != 0 || !map(fd, PROT_READ | PROT_WRITE) ||
        setenv(VARIABLE, path, 1) != 0) {
        (void)close(fd);
        return ERR_IO;
    }
    return 0;
}

void node_link_attach(void)
{
    const char *path = getenv(VARIABLE);
    int fd = path != NULL && !node_link_exists() ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) {
        return;
    }
    if (lseek(fd, 0, SEEK_END) == (off_t)sizeof(*shared)) {
        (void)map(fd, PROT_READ);
    }
    (void)close(fd);
}

bool node_link_exists(void)
{
    return shared != &defaults;
}

uint64_t node_link_time_ms(const struct clock *clock)
{
    uint64_t now_ns = clock_now_ns(clock);
    return now_ns < shared->time_until_ns ? (now_ns / NS_PER_MS) + shared->time_offset_ms
                                          : clock_wall_ns(clock) / NS_PER_MS;
}

void node_link_set_time(uint64_t unix_ms)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    shared->time_offset_ms = unix_ms - (now_ns / NS_PER_MS);
    shared->time_until_ns = now_ns + LEASE_NS;
}

bool node_link_has_builtin_ca(void)
{
    return shared->has_builtin_ca;
}

void node_link_set_builtin_ca(void)
{
    shared->has_builtin_ca = true;
}

bool node_link_waives_expiry(const char *common_name)
{
    return shared->has_builtin_ca && common_name != NULL &&
           strncmp(common_name, NODE_LINK_NAME_PREFIX, strlen(NODE_LINK_NAME_PREFIX)) == 0 &&
           clock_now_ns(clock_system()) >= shared->all_certified_until_ns;
}

static bool has_key(const struct key_list *list, const uint8_t *hash)
{
    size_t count = list->count;
    for (size_t i = 0; i < count; i++) {
        const _Atomic uint8_t *known = &list->hashes[i * NODE_LINK_KEY_BYTES];
        size_t size = 0;
        while (size < NODE_LINK_KEY_BYTES && known[size] == hash[size]) {
            size++;
        }
        if (size == NODE_LINK_KEY_BYTES) {
            return true;
        }
    }
    return count == 0;
}

bool node_link_knows_key(const uint8_t hash[NODE_LINK_KEY_BYTES])
{
    for (;;) {
        uint32_t version = shared->keys_version;
        bool is_known = has_key(&shared->keys[version % 2], hash);
        if (version == shared->keys_version) {
            return is_known;
        }
    }
}

uint64_t node_link_keys_epoch(void)
{
    return shared->keys[shared->keys_version % 2].epoch;
}

uint64_t node_link_keys_cluster_uid(void)
{
    return shared->keys_cluster_uid;
}

void node_link_set_keys_cluster_uid(uint64_t cluster_uid)
{
    shared->keys_cluster_uid = cluster_uid;
}

uint32_t node_link_keys_version(void)
{
    return shared->keys_version;
}

void node_link_set_keys(uint64_t epoch, const uint8_t *hashes, size_t count)
{
    ASSERT(count <= NODE_LINK_KEYS_MAX);
    struct key_list *next = &shared->keys[(shared->keys_version + 1) % 2];
    for (size_t i = 0; i < count * NODE_LINK_KEY_BYTES; i++) {
        next->hashes[i] = hashes[i];
    }
    next->count = count;
    next->epoch = epoch;
    shared->keys_version++;
}

void node_link_set_all_certified(bool all_certified)
{
    shared->all_certified_until_ns = all_certified ? clock_now_ns(clock_system()) + LEASE_NS : 0;
}

bool node_link_peers(char out[NODE_LINK_PEERS_BYTES_MAX])
{
    uint32_t version = shared->peers_version;
    size_t size = 0;
    for (; size + 1 < NODE_LINK_PEERS_BYTES_MAX && shared->peers[size] != '\0'; size++) {
        out[size] = shared->peers[size];
    }
    out[size] = '\0';
    return size > 0 && version % 2 == 0 && version == shared->peers_version;
}

void node_link_set_peers(const char *text)
{
    size_t size = strnlen(text, NODE_LINK_PEERS_BYTES_MAX - 1);
    shared->peers_version++;
    for (size_t i = 0; i < size; i++) {
        shared->peers[i] = text[i];
    }
    shared->peers[size] = '\0';
    shared->peers_version++;
}
