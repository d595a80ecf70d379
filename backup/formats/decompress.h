/* Streaming decompression of gzip, bzip2, xz, Zstandard and LZ4. Concatenated streams are read as
 * one, and their checksums are verified. One thread per decompressor. */
#ifndef FORMATS_DECOMPRESS_H
#define FORMATS_DECOMPRESS_H

#include "base/bytes.h"

enum { DECOMPRESS_MAGIC_BYTES = 10 };

struct decompressor;

/* `head` has the first DECOMPRESS_MAGIC_BYTES of the input, or all of a shorter input. Returns NULL
 * if the input is not in a supported compressed format. gives */
struct decompressor *decompressor_create(struct bytes head);
void decompressor_destroy(struct decompressor *decompressor); /* accepts NULL */
const char *decompressor_name(const struct decompressor *decompressor);

/* Advances `input` and appends at most `size_max` bytes to `out`. It appends nothing only when it
 * has consumed all input and needs more. Returns false if the data is corrupt. */
bool decompressor_run(struct decompressor *decompressor, struct bytes *input, struct buf *out,
                      uint32_t size_max);
/* False if the input so far ends in the middle of a stream. */
bool decompressor_is_complete(const struct decompressor *decompressor);

/* Describes an archive or compressed data that starts with `head`, as in "a tar archive". Returns
 * NULL for anything else. For input that has already passed through a decompressor, if it had one. */
const char *decompress_describe_container(struct bytes head);

#endif
