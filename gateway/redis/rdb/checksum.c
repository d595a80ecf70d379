/* CRC-64 with the Jones polynomial: reflected, without inversions, eight bytes per step. */
#include "gateway/redis/rdb/payload.h"

#include <endian.h>
#include <pthread.h>
#include <string.h>

#define POLYNOMIAL UINT64_C(0x95ac9329ac4bc9b5)

/* remainders[k][i] belongs to the byte i, followed by k zero bytes. */
static uint64_t remainders[8][256];

static void compute_remainders(void)
{
    for (unsigned byte = 0; byte < 256; byte++) {
        uint64_t remainder = byte;
        for (unsigned bit = 0; bit < 64; bit++) {
            remainder = remainder >> 1 ^ ((remainder & 1) != 0 ? POLYNOMIAL : 0);
            remainders[bit / 8][byte] = remainder;
        }
    }
}

uint64_t rdb_checksum(uint64_t checksum, struct bytes bytes)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, compute_remainders);
    size_t at = 0;
    for (; bytes.size - at >= 8; at += 8) {
        uint64_t word = 0;
        memcpy(&word, bytes.data + at, sizeof(word));
        word = le64toh(word) ^ checksum;
        checksum = 0;
#pragma GCC unroll 8
        for (unsigned i = 0; i < 8; i++) {
            checksum ^= remainders[7 - i][(uint8_t)(word >> 8 * i)];
        }
    }
    for (; at < bytes.size; at++) {
        checksum = checksum >> 8 ^ remainders[0][(uint8_t)checksum ^ bytes.data[at]];
    }
    return checksum;
}
