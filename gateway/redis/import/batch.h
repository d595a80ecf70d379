/* Encodes commands for IMPORT APPLY (target/protocol.h). */
#ifndef REDIS_IMPORT_BATCH_H
#define REDIS_IMPORT_BATCH_H

#include "base/codec.h"
#include "base/containers/array.h"

enum { BATCH_DIGITS = 24, BATCH_WORDS = 4, BATCH_VALUE_BYTES_MAX = 32 * 1024 * 1024 };

struct batch_unit {
    size_t end;      /* in `commands` */
    uint64_t offset; /* for a replay: the stream's state after the unit */
    uint32_t db;
};

struct import_batch {
    struct buf commands;
    ARRAY(struct batch_unit) units;
};

/* These are valid until the end of the enclosing block. */
#define WORD(text)    bytes_of(text, sizeof(text) - 1)
#define NUMBER(value) batch_digits((char[BATCH_DIGITS]){0}, value)
struct bytes batch_digits(char text[BATCH_DIGITS], int64_t value);

#define BATCH_PUT(out, db, ...)                                                                    \
    batch_put(out, db, (const struct bytes[]){__VA_ARGS__},                                        \
              sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes))
void batch_put(struct buf *out, uint32_t db, const struct bytes *argv, size_t argc);
/* The caller continues with put_sized for each argument. */
void batch_begin(struct buf *out, uint32_t db, size_t argc);

struct batch_command {
    uint32_t db;
    struct bytes words[BATCH_WORDS]; /* the first ones; the others are empty */
};
struct batch_command batch_next(struct reader *reader);

/* Whether the text is one of the words, each of which is between spaces. Ignores case. */
bool word_is_in(struct bytes text, const char *words);

typedef void (*batch_key_fn)(void *context, uint32_t db, struct bytes key);
/* Visits the keys of a replicated command, including those in another database. The first argument of
 * a command that the gateway does not have counts as a key. */
void batch_visit_keys(uint32_t db, size_t argc, const struct bytes *argv, batch_key_fn visit,
                      void *context);

#endif
