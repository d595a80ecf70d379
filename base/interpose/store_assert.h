/* Overrides libc's __assert_fail. RocksDB fails an assertion when it reuses a file after a failed
 * write. That assertion makes the process exit as after any other disk failure; all others abort
 * it. docs/internals/library-overrides.md has the reasons. */
#ifndef SHARDKV_STORE_STORE_ASSERT_H
#define SHARDKV_STORE_STORE_ASSERT_H

enum { STORE_ASSERT_EXIT = 6 }; /* the exit code for a disk failure */

/* Sets the directory that the error message names. `dir` must stay valid until the process exits.
 * NULL: the process has several stores, and the message names none.
 * The call also makes the linker take the override from the static library. */
void store_assert_set_dir(const char *dir);

#endif
