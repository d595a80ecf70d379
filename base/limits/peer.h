/* Identifies TCP connections and the addresses that they come from. */
#ifndef BASE_LIMITS_PEER_H
#define BASE_LIMITS_PEER_H

#include <stdbool.h>
#include <stdint.h>

/* Zeroed if it is unknown. It has no padding, so memcmp compares it. */
struct peer_address {
    uint8_t ip[16]; /* IPv4 is mapped to IPv6 */
    uint16_t port;
};

struct peer_address peer_of_socket(int socket);
/* Parses gRPC's "ipv4:HOST:PORT" or "ipv6:%5BHOST%5D:PORT". */
struct peer_address peer_of_uri(const char *uri);
/* The account (budget.h) of an IPv4 address, or of an IPv6 /64, which one machine can own. */
uint64_t peer_account(struct peer_address peer);

/* Libraries close their sockets without notice, and the kernel reuses the numbers. It never reuses
 * a cookie. Returns 0 if `file` is not a socket. */
uint64_t socket_cookie(int file);
/* Shuts the socket down if it still has this cookie. Its owner then closes it. Any thread. */
bool socket_disconnect(int file, uint64_t cookie);

#endif
