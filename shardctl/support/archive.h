/* Writes a .tar.gz file whose entries are under "support-bundle/". Thread: main. */
#ifndef SHARDCTL_SUPPORT_ARCHIVE_H
#define SHARDCTL_SUPPORT_ARCHIVE_H

#include "base/bytes.h"

struct archive;

/* gives. Creates a new file that only its owner can read. NULL: errno says why. */
struct archive *archive_open(const char *path);
/* `dir` may be "". Unsafe characters in both names become '_', because servers supply them. */
void archive_add(struct archive *archive, const char *dir, const char *name, struct bytes contents);
/* takes. Returns 0, or the errno of the first failed write. */
int archive_close(struct archive *archive);

#endif
