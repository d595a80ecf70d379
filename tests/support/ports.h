/* Ports for the servers of tests. That a port is free says little: whoever was given it may not have bound it yet, or be
 * down for a while. So all tests of one user, also those of ports.py, take theirs in turn, by one counter in a file. They
 * lie below those that the kernel gives to outgoing connections, and below those that the released disks name. */
#ifndef TESTS_LIB_PORTS_H
#define TESTS_LIB_PORTS_H

#include <stdbool.h>
#include <stdint.h>

/* One that is free on the loopback address, of IPv6 if `six`, and that no test is given again before 17,000 others. Ends
 * the process, saying why, if there is none. */
uint16_t port_take(bool six);

/* Writes "127.0.0.1:" and a port from port_take() to `out`, and returns `out`. A server that the test stops or restarts
 * must listen there, not on port 0: the kernel would give its port to another test in the meantime. */
enum { PORT_ADDRESS_BYTES = sizeof("127.0.0.1:65535") };
char *port_take_address(char *out);

#endif
