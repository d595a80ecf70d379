"""The hash that assigns a key to a shard."""
import struct

MASK = (1 << 64) - 1
PRIMES = (11400714785074694791, 14029467366897019727, 1609587929392839161, 9650029242287828579, 2870177450012600261)


def rotated(value: int, bits: int) -> int:
    return (value << bits | value >> 64 - bits) & MASK


def xxh64(data: bytes) -> int:
    """XXH64, seed 0, of less than 32 bytes: what proto/shard_hash.h takes of a key's tag."""
    assert len(data) < 32
    first, second, third, fourth, fifth = PRIMES
    result, at = fifth + len(data), 0
    while at + 8 <= len(data):
        lane = rotated(struct.unpack_from("<Q", data, at)[0] * second & MASK, 31) * first & MASK
        result = (rotated(result ^ lane, 27) * first + fourth) & MASK
        at += 8
    if at + 4 <= len(data):
        result = (rotated(result ^ struct.unpack_from("<I", data, at)[0] * first & MASK, 23) * second + third) & MASK
        at += 4
    for byte in data[at:]:
        result = rotated(result ^ byte * fifth & MASK, 11) * first & MASK
    for shift, prime in ((33, second), (29, third)):
        result = (result ^ result >> shift) * prime & MASK
    return result ^ result >> 32
