/* See store_crc32c.h. */
#include "interpose/store_crc32c.h"

#include "base/crc32c.h"

void store_crc32c_link(void)
{
}

#if defined(__x86_64__)

__attribute__((visibility("default"))) uint32_t
store_crc32c_extend(uint32_t crc, const char *data, size_t size) __asm__(STORE_CRC32C_SYMBOL);

uint32_t store_crc32c_extend(uint32_t crc, const char *data, size_t size)
{
    return crc32c_extend(crc, data, size);
}

#endif
