/* A client's non-blocking socket, with or without TLS. The process must ignore SIGPIPE. */
#ifndef GATEWAY_NET_SOCKET_H
#define GATEWAY_NET_SOCKET_H

#include "base/bytes.h"

#include <openssl/types.h>

enum { SOCKET_ADDRESS_BYTES = 80, SOCKET_KEEPALIVE_S = 60 };

struct client_socket {
    int fd;
    SSL *tls;   /* or NULL */
    bool ended; /* the client will send no more */
    bool failed;
    bool full;             /* the last write must be continued when the socket is writable */
    bool read_needs_write; /* TLS: so must the last read */
    bool has_buffered;     /* TLS: a read may return data although the socket is not readable */
    bool awaits_record;    /* TLS: the last read ended inside a record */
    bool is_delayed; /* TLS: the handshake waits for the rate limit; read again at `resume_ms` */
    bool needs_no_login; /* set by the owner: a completed handshake does not count in that limit */
    uint64_t resume_ms;  /* 0 before the ClientHello */
    uint64_t wire_bytes; /* written to TCP, including the overhead of TLS */
    char peer[SOCKET_ADDRESS_BYTES];
    char local[SOCKET_ADDRESS_BYTES];
};

/* Takes `fd`. `socket` must not move afterwards. */
void client_socket_open(struct client_socket *socket, int fd, bool use_tls);
void client_socket_close(struct client_socket *socket);
bool client_socket_is_handshaking(const struct client_socket *socket);
/* An estimate of what OpenSSL holds for it now. */
size_t client_socket_memory_bytes(const struct client_socket *socket);

/* These return the number of bytes transferred, and update the flags. */
size_t client_socket_read(struct client_socket *socket, uint8_t *data, size_t size);
size_t client_socket_write(struct client_socket *socket, struct bytes bytes);
/* Ends the output. Later reads are only good for discarding input. */
void client_socket_shutdown(struct client_socket *socket);
/* How many of the `wire_bytes` the client's machine has acknowledged; after a shutdown, maybe one less. */
uint64_t client_socket_acknowledged_bytes(const struct client_socket *socket);
/* Whether TCP will deliver nothing more, as after a reset. */
bool client_socket_is_dead(const struct client_socket *socket);

/* Writes "HOST:PORT", and returns the port. */
uint16_t socket_local_address(int fd, char text[SOCKET_ADDRESS_BYTES]);

#endif
