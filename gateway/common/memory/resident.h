/* Returns freed memory to the system, so that the resident size follows what is charged. */
#ifndef GATEWAY_MEMORY_RESIDENT_H
#define GATEWAY_MEMORY_RESIDENT_H

#include <stdint.h>

/* `process_bytes` is the memory budget; 0: there is none. */
void resident_init(uint64_t process_bytes);
/* Call it after charging `size` bytes, and before allocating them. */
void resident_note_growth(uint64_t size);
/* Call it about once a second. */
void resident_tick(void);

#endif
