/* See ports.h. */
#include "support/ports.h"

#include <fcntl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/socket.h>
#include <unistd.h>

enum { PORT_FIRST = 10000, PORT_COUNT = 17000, COUNTER_DIGITS = 5 }; /* as in ports.py */

static _Noreturn void give_up(const char *what)
{
    perror(what);
    abort();
}

static bool is_free(bool six, uint16_t port)
{
    struct sockaddr_in at_four = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    struct sockaddr_in6 at_six = {
        .sin6_family = AF_INET6, .sin6_port = htons(port), .sin6_addr = IN6ADDR_LOOPBACK_INIT};
    int fd = socket(six ? AF_INET6 : AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int bound = six ? bind(fd, (struct sockaddr *)&at_six, sizeof(at_six))
                    : bind(fd, (struct sockaddr *)&at_four, sizeof(at_four));
    close(fd);
    return bound == 0;
}

uint16_t port_take(bool six)
{
    char path[64]; /* not in TMPDIR, of which a test may have its own */
    snprintf(path, sizeof(path), "/tmp/shardkv-test-ports-%u", (unsigned)getuid());
    char digits[COUNTER_DIGITS + 1] = "";
    int fd = open(path, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0 || flock(fd, LOCK_EX) != 0 || pread(fd, digits, COUNTER_DIGITS, 0) < 0) {
        give_up(path);
    }
    unsigned long last = strtoul(digits, NULL, 10);
    for (unsigned long step = 1; step <= PORT_COUNT; step++) {
        unsigned next = (unsigned)((last + step) % PORT_COUNT);
        if (!is_free(six, (uint16_t)(PORT_FIRST + next))) {
            continue;
        }
        snprintf(digits, sizeof(digits), "%05u", next);
        /* Unlocked by name: a child of another thread may have the descriptor for a moment. */
        if (pwrite(fd, digits, COUNTER_DIGITS, 0) != COUNTER_DIGITS || flock(fd, LOCK_UN) != 0) {
            give_up(path);
        }
        close(fd);
        return (uint16_t)(PORT_FIRST + next);
    }
    give_up("no free port");
}

char *port_take_address(char *out)
{
    snprintf(out, PORT_ADDRESS_BYTES, "127.0.0.1:%u", (unsigned)port_take(false));
    return out;
}
