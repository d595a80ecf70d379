/* Splits text into words, for wc.c and indexer.c. Link with -lunistring.
 *
 * A word is a run of Unicode letters with their combining marks, in normalization form C. Case is
 * preserved. Bytes that are not UTF-8 are kept, and separate words only if they are punctuation in
 * Windows-1252. */
#ifndef MAPREDUCE_APPS_WORDS_H
#define MAPREDUCE_APPS_WORDS_H

#include "mapreduce/mapreduce.h"

/* The counter of rows with NUL bytes or invalid UTF-8. shardctl warns if it is not zero. */
#define WORDS_NOT_TEXT_COUNTER "non-UTF-8 rows"

/* Emits each word of `text` as a key with `value`. */
void words_emit(struct mr_bytes text, struct mr_bytes value, struct mr_emit *emit);

#endif
