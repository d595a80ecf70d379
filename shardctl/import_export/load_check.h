/* Finds the inputs that `load` refuses as a whole: those with a gateway's rows, and those that show
 * that they are incomplete. Thread: main. */
#ifndef SHARDCTL_IMPORT_EXPORT_LOAD_CHECK_H
#define SHARDCTL_IMPORT_EXPORT_LOAD_CHECK_H

#include "backup/formats/import/rows.h"

enum { LOAD_CHECK_WHY_BYTES = 512 };

/* False: only a gateway may write the key, and `why` says so. */
bool load_check_key(struct bytes key, char *why, size_t why_size);

/* Reads a regular file once and rewinds it. A pipe passes, and is checked row by row as it is
 * loaded. `input` must be open and unread. Corrupt compression sets its source's error. With
 * `keep_going`, a gateway's rows fail one by one instead. False: `why` says what is wrong. */
bool load_check_file(struct rows *input, bool keep_going, char why[LOAD_CHECK_WHY_BYTES]);

#endif
