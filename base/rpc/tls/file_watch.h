/* Reads the PEM files of a TLS identity, and detects when they are renewed.
 *
 * The watcher compares contents, not times, so it treats a rewritten file, a switched symbolic link
 * and a remounted volume alike. It has no thread and no lock, and parses nothing. Its owner polls
 * it, checks changed files with its own TLS library, and accepts them if they are usable. */
#ifndef RPC_TLS_FILE_WATCH_H
#define RPC_TLS_FILE_WATCH_H

#include "base/rpc/rpc.h"

enum { TLS_FILE_BYTES_MAX = 1024 * 1024 };

/* The contents of the files. A NUL follows each one, and is not part of its size. */
struct tls_texts {
    struct buf ca;
    struct buf certificate;
    struct buf key;
    int error;               /* of the first file that could not be read, in this order; or 0 */
    const char *failed_path; /* that file's path, borrowed from the caller */
};

/* Replaces `texts`, which may be zeroed, and returns texts->error. A file is left empty if its path
 * is NULL or it cannot be read. ERR_TOO_LARGE: it exceeds TLS_FILE_BYTES_MAX. */
int tls_texts_read(const struct rpc_tls_files *files, struct tls_texts *texts);
/* Replaces `texts` with a copy of `pem`. */
void tls_texts_set(struct tls_texts *texts, const struct rpc_tls *pem);
/* The strings are valid until `texts` changes. */
struct rpc_tls tls_texts_view(const struct tls_texts *texts);
/* Wipes the memory, and leaves `texts` zeroed. */
void tls_texts_deinit(struct tls_texts *texts);

/* A zeroed watcher is ready, and has seen and accepted nothing. */
struct tls_watch {
    struct tls_texts seen;     /* by the last poll */
    struct tls_texts accepted; /* in use; a poll does not write to it */
};

/* Reads the files into `seen`. Returns whether their contents differ from the previous poll's. */
bool tls_watch_poll(struct tls_watch *watch, const struct rpc_tls_files *files);
/* Returns whether the last poll read all files, and found the accepted contents. */
bool tls_watch_is_current(const struct tls_watch *watch);
/* Copies `seen` to `accepted`. The last poll must have read all files. */
void tls_watch_accept(struct tls_watch *watch);
void tls_watch_deinit(struct tls_watch *watch);

#endif
