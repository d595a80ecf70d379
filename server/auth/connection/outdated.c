/* See outdated.h. */
#include "server/auth/connection/outdated.h"

#include "base/clock.h"
#include "base/limits/peer.h"

#include <dirent.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#define DELAY_NS NS_PER_S

/* A connection that does not fit is added at its next denial. */
enum { PEERS_MAX = 256 };

struct peers {
    size_t count;
    struct peer_address items[PEERS_MAX];
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct peers added;   /* guarded by the mutex */
static struct peers closing; /* likewise */
static uint64_t closing_ns;  /* likewise: when `closing` is due */

static bool contains(const struct peers *peers, struct peer_address peer)
{
    for (size_t i = 0; i < peers->count; i++) {
        if (memcmp(&peers->items[i], &peer, sizeof(peer)) == 0) {
            return true;
        }
    }
    return false;
}

void outdated_connections_add(const char *peer_uri)
{
    const struct peer_address peer = peer_of_uri(peer_uri);
    pthread_mutex_lock(&mutex);
    if (peer.port != 0 && added.count < PEERS_MAX && !contains(&added, peer) &&
        !contains(&closing, peer)) {
        added.items[added.count++] = peer;
    }
    pthread_mutex_unlock(&mutex);
}

static void disconnect(const struct peers *peers)
{
    DIR *files = opendir("/proc/self/fd");
    if (files == NULL) {
        return; /* the next denial adds them again */
    }
    for (const struct dirent *entry = readdir(files); entry != NULL; entry = readdir(files)) {
        int file = (int)strtol(entry->d_name, NULL, 10);
        uint64_t cookie = socket_cookie(file);
        if (cookie != 0 && contains(peers, peer_of_socket(file))) {
            (void)socket_disconnect(file, cookie);
        }
    }
    (void)closedir(files);
}

void outdated_connections_close(uint64_t now_ns)
{
    struct peers due = {0};
    pthread_mutex_lock(&mutex);
    if (closing.count > 0 && now_ns >= closing_ns) {
        due = closing;
        closing.count = 0;
    }
    if (closing.count == 0 && added.count > 0) {
        closing = added;
        closing_ns = now_ns + DELAY_NS;
        added.count = 0;
    }
    pthread_mutex_unlock(&mutex);
    if (due.count > 0) {
        disconnect(&due);
    }
}
