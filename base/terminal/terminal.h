/* Keeps users' bytes from controlling the terminal of a command-line program.
 *
 * The filter is part of the stdio streams, so no printf() can forget it. It escapes everything that
 * escape.h does, except newlines and tabs. */
#ifndef BASE_TERMINAL_TERMINAL_H
#define BASE_TERMINAL_TERMINAL_H

#include "base/bytes.h"

/* Replaces stderr with a filtered stream, and stdout too if it is a terminal. fileno() does not work
 * on a filtered stream. Call it once, before any output and before other threads start. */
void terminal_filter_output(void);

/* Writes the program's own escape sequence to STDOUT_FILENO or STDERR_FILENO, past the filter. */
void terminal_control(int fd, const char *sequence);
/* Erases the current line of stderr, if that is a terminal. */
void terminal_erase_line(void);

/* Prints a key or value that is one field of a listing. On a terminal, its newlines and tabs are
 * escaped too, or it could pass for several rows. A pipe or a file gets the exact bytes. */
void terminal_print_field(struct bytes field);

#endif
