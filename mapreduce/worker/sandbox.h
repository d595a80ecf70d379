/* Confines the process that runs user code, with Landlock and seccomp. Needs no privileges.
 *
 * The process and its descendants
 *   - can read and run the system's programs and libraries, and the readable paths;
 *   - can write to their job's directories and to the writable paths;
 *   - can open no other file, and never credential files, hidden paths or workers' directories;
 *   - cannot change any file's mode, owner, times or attributes, which Landlock allows for every file
 *     that the worker's user owns. For `touch`, they can set an open file's times to the present;
 *   - cannot trace other processes, or read their memory, environment or descriptors in /proc;
 *   - cannot create Unix sockets, through which a service manager could start unconfined code;
 *   - can create other sockets only with `network`, because local services and a cloud's credential
 *     service trust every process of the machine.
 *
 * Landlock can only grant access to whole subtrees. To exclude a path from one, the ruleset grants
 * each other entry of each directory between them. These directories cannot be listed or changed,
 * and entries added to them later, such as a renewed key, are inaccessible. */
#ifndef MAPREDUCE_SANDBOX_H
#define MAPREDUCE_SANDBOX_H

#include <stdbool.h>

enum { SANDBOX_CREDENTIALS_MAX = 3 };

struct sandbox_options {
    const char *credentials[SANDBOX_CREDENTIALS_MAX]; /* files; unused entries are NULL */
    const char *ca_file;                              /* is never writable */
    const char *worker_directory;
    const char *hidden;              /* comma-separated paths, or NULL */
    const char *readable, *writable; /* likewise */
    const char *variables;           /* patterns of the names of further environment variables */
    bool network;
};

/* Whether the kernel supports the sandbox. If not, errno says why. */
bool sandbox_is_available(void);

/* Whether user code inherits this NAME=VALUE. */
bool sandbox_passes_variable(const struct sandbox_options *options, const char *variable);

/* gives the worker's "PATH=..." without the directories that jobs cannot read. Python would look for its
 * libraries in an installation that it can see there, but not run. */
char *sandbox_search_path(const struct sandbox_options *options);

/* Opens a job's work directory, whose path the submitter chose. gives an O_PATH descriptor, or -1 with
 * errno. EPERM: it is not inside a writable path. `options` NULL: any directory is allowed. */
int sandbox_open_work(const struct sandbox_options *options, const char *work);

/* gives a ruleset for one task, or -1 with errno. `work_fd` may be -1. Thread-safe. */
int sandbox_create(const struct sandbox_options *options, const char *job_directory, int work_fd);

/* Confines the calling thread and all that it starts. takes `ruleset`. False: see errno. */
bool sandbox_enter(int ruleset, bool network);

#endif
