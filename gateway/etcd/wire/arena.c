/* The arena of codec.h: a list of chunks, of which only the first is still being filled. */
#include "base/min_max.h"
#include "gateway/etcd/wire/codec.h"

#include <stdlib.h>
#include <string.h>

/* The first chunk holds a Kubernetes transaction, and fits into malloc's per-thread cache. */
enum { CHUNK_BYTES_MIN = 768, CHUNK_BYTES_MAX = 64 * 1024, ALIGNMENT = 8 };

struct message_chunk {
    struct message_chunk *next;
    size_t free_bytes;
    uint8_t data[];
};

static void *allocate(struct message_arena *arena, size_t size)
{
    size = (size + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT;
    struct message_chunk *chunk = arena->chunks;
    if (chunk == NULL || chunk->free_bytes < size) {
        size_t usual = min_of(max_of(arena->bytes, CHUNK_BYTES_MIN), CHUNK_BYTES_MAX);
        bool is_large = size > usual / 4;
        size_t capacity = is_large ? size : usual;
        struct message_chunk **link = is_large && chunk != NULL ? &chunk->next : &arena->chunks;
        chunk = mem_alloc(sizeof(*chunk) + capacity);
        *chunk = (struct message_chunk){*link, capacity};
        *link = chunk;
        arena->bytes += sizeof(*chunk) + capacity;
    }
    chunk->free_bytes -= size;
    return chunk->data + chunk->free_bytes;
}

void *message_arena_alloc(struct message_arena *arena, size_t size)
{
    return memset(allocate(arena, size), 0, size);
}

struct bytes message_arena_copy(struct message_arena *arena, struct bytes bytes)
{
    if (bytes.size == 0) {
        return BYTES_EMPTY;
    }
    return bytes_of(memcpy(allocate(arena, bytes.size), bytes.data, bytes.size), bytes.size);
}

void message_arena_deinit(struct message_arena *arena)
{
    struct message_chunk *chunk = arena->chunks;
    *arena = (struct message_arena){0}; /* first, because it may be in one of its chunks */
    while (chunk != NULL) {
        struct message_chunk *next = chunk->next;
        free(chunk);
        chunk = next;
    }
}
