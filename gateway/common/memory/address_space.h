/* Divides a limited address space (RLIMIT_AS or RLIMIT_DATA), in which an allocation fails although
 * the memory budget allows it. The limit can change, so each call reads it. */
#ifndef GATEWAY_MEMORY_ADDRESS_SPACE_H
#define GATEWAY_MEMORY_ADDRESS_SPACE_H

#include <stdbool.h>
#include <stdint.h>

struct address_space {
    bool is_limited;
    uint64_t stack_bytes;  /* for all fibers */
    uint64_t client_bytes; /* the most that may be charged to budget_client_memory() */
};

/* Call it before starting a thread. It shrinks the stacks of all threads, including libraries'. */
void address_space_init(void);
struct address_space address_space_read(void);

#endif
