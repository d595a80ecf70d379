/* See fingerprint.h. */
#include "base/node/fingerprint.h"

#include "base/crc32c.h"

#include <fcntl.h>
#include <ifaddrs.h>
#include <net/ethernet.h>
#include <net/if.h>
#include <net/if_arp.h>
#include <netdb.h>
#include <netpacket/packet.h>
#include <string.h>
#include <sys/stat.h>

/* NULL if there is none. A machine's own name often resolves to loopback, which identifies nothing. */
static const char *find_interface(const struct ifaddrs *all, const char *host)
{
    struct addrinfo *found = NULL;
    const char *name = NULL;
    if (getaddrinfo(host, NULL, &(struct addrinfo){.ai_socktype = SOCK_DGRAM}, &found) != 0) {
        return NULL;
    }
    for (const struct ifaddrs *entry = all; entry != NULL; entry = entry->ifa_next) {
        if (entry->ifa_addr != NULL && entry->ifa_addr->sa_family == found->ai_family &&
            (entry->ifa_flags & IFF_LOOPBACK) == 0 &&
            memcmp(entry->ifa_addr, found->ai_addr, found->ai_addrlen) == 0) {
            name = entry->ifa_name;
        }
    }
    freeaddrinfo(found);
    return name;
}

/* Of one interface, or of all in any order if `name` is NULL. 0: none has a MAC address. */
static uint32_t hash_macs(const struct ifaddrs *all, const char *name)
{
    uint64_t sum = 0;
    for (const struct ifaddrs *entry = all; entry != NULL; entry = entry->ifa_next) {
        const struct sockaddr_ll *link = (const struct sockaddr_ll *)entry->ifa_addr;
        if (link != NULL && link->sll_family == AF_PACKET && link->sll_hatype == ARPHRD_ETHER &&
            (name == NULL || strcmp(name, entry->ifa_name) == 0)) {
            sum += crc32c_extend(0, link->sll_addr, ETH_ALEN);
        }
    }
    return (uint32_t)sum;
}

static uint32_t hash_machine(const char *host)
{
    struct ifaddrs *all = NULL;
    if (getifaddrs(&all) != 0) {
        return 0;
    }
    uint32_t hash = hash_macs(all, find_interface(all, host));
    hash = hash != 0 ? hash : hash_macs(all, NULL);
    freeifaddrs(all);
    return hash;
}

uint32_t node_fingerprint(const char *dir, const char *host)
{
    struct statx file;
    uint32_t machine = host != NULL ? hash_machine(host) : 1;
    if (machine == 0 || statx(AT_FDCWD, dir, 0, STATX_INO | STATX_BTIME, &file) != 0) {
        return 0;
    }
    const uint64_t parts[] = {file.stx_dev_major, file.stx_dev_minor, file.stx_ino,
                              (uint64_t)file.stx_btime.tv_sec, file.stx_btime.tv_nsec};
    return crc32c_extend(machine, parts, sizeof(parts));
}
