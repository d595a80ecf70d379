/* A backup destination in memory. Any name reads `input`, and appends to `output`. One file may be
 * open for reading and one for writing. It owns nothing. */
#ifndef TESTS_FUZZ_BACKUP_MEMORY_PLACE_H
#define TESTS_FUZZ_BACKUP_MEMORY_PLACE_H

#include "backup/storage/place.h"
#include "base/codec.h"

struct memory_place {
    struct place place; /* first, for the casts */
    struct place_source source;
    struct place_sink sink;
    struct reader input;
    struct buf *output;
};

struct memory_place memory_place_of(struct bytes input, struct buf *output);

#endif
