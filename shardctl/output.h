/* Where a command's rows go when a file is named: a file gets all of them or stays as it was;
 * what is no plain file is written into. One at a time, thread: main. */
#ifndef CLIENT_CTL_OUTPUT_H
#define CLIENT_CTL_OUTPUT_H

#include <stdbool.h>
#include <stdio.h>

struct output {
    FILE *file;
    char *path;      /* of the file that is to have it, links followed; NULL: written directly */
    char *temporary; /* beside it, under a name that nobody else has */
};

/* "-" is standard output. Only the owner can read the file, even if it existed before.
 * False: `why` says what is wrong. A signal that ends the process takes the temporary file away. */
bool output_open(struct output *output, const char *path, char *why, size_t why_size);
/* `complete`: the file takes its name; otherwise what was there before stays. False: it could
 * not be written, and `why` says why. */
bool output_close(struct output *output, bool complete, char *why, size_t why_size);

#endif
