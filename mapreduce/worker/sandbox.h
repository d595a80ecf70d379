/* Confines the process that runs user code, with Landlock and seccomp. Needs no privileges.
 *
 * The process and its descendants
 *   - cannot open credential files, hidden paths, workers' directories or devices;
 *   - can write only to their job's directories and to the writable paths;
 *   - cannot trace other processes, or read their memory, environment or descriptors in /proc;
 *   - cannot create Unix sockets, through which a service manager could start unconfined code.
 *
 * Landlock can only grant access to whole subtrees. To exclude a path, the ruleset grants each
 * other entry of each of its ancestor directories. These directories cannot be listed or changed,
 * and entries added to them later, such as a renewed key, are inaccessible. */
#ifndef MAPREDUCE_SANDBOX_H
#define MAPREDUCE_SANDBOX_H

#include <stdbool.h>

enum { SANDBOX_CREDENTIALS_MAX = 3 };

struct sandbox_options {
    const char *credentials[SANDBOX_CREDENTIALS_MAX]; /* files; unused entries are NULL */
    const char *ca_file;                              /* is never writable */
    const char *worker_directory;
    const char *hidden;   /* comma-separated paths, or NULL */
    const char *writable; /* likewise; NULL: the temporary directories */
};

/* Whether the kernel supports the sandbox. If not, errno says why. */
bool sandbox_is_available(void);

/* gives a ruleset for one task, or -1 with errno. `work` may be NULL. Thread-safe. */
int sandbox_create(const struct sandbox_options *options, const char *job_directory,
                   const char *work);

/* Confines the calling thread and all that it starts. takes `ruleset`. False: see errno. */
bool sandbox_enter(int ruleset);

#endif
