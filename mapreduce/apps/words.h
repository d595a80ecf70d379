/* Splits text into words, for wc.c and indexer.c. Link with -lunistring.
 *
 * A word is a run of Unicode letters with their combining marks, in normalization form C. Case is
 * preserved. */
#ifndef MAPREDUCE_APPS_WORDS_H
#define MAPREDUCE_APPS_WORDS_H

#include "mapreduce/mapreduce.h"

/* Emits each word of `text` as a key with `value`. Ends the task's process if `text` has a NUL byte
 * or is not UTF-8. */
void words_emit(struct mr_bytes text, struct mr_bytes value, struct mr_emit *emit);

#endif
