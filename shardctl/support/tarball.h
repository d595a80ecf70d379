/* Writes a .tar.gz file whose entries are under "support-bundle/". Thread: main. */
#ifndef SHARDCTL_SUPPORT_TARBALL_H
#define SHARDCTL_SUPPORT_TARBALL_H

#include "base/bytes.h"

struct tarball;

/* gives. Creates a new file that only its owner can read. NULL: errno says why. */
struct tarball *tarball_open(const char *path);
/* `dir` may be "". Unsafe characters in both names become '_', because servers supply them. */
void tarball_add(struct tarball *tarball, const char *dir, const char *name, struct bytes contents);
/* takes. Returns 0, or the errno of the first failed write. */
int tarball_close(struct tarball *tarball);

#endif
