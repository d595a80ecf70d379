/* Command-line flags from a table. Every flag has a kind, a default, bounds and one sentence of help; a bad one is
 * answered with the flag, the value and what would be right, an unknown one with the nearest name. A flag
 * `--some-name` may also come from the environment variable its row names, or from a line `some-name = value` of a
 * config file (struct flag_file). The command line is stronger than the environment, and that is stronger than the
 * file. If a setting is given twice on the command line, the last one holds. It is an error to repeat a flag that
 * selects keys, identities or a list of items. */
#ifndef BASE_FLAGS_H
#define BASE_FLAGS_H

#include "base/bytes.h"
#include "base/error.h"
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

enum flag_kind {
    FLAG_BOOL,     /* bool *           --name, --no-name, --name=true|false|on|off */
    FLAG_UINT,     /* uint64_t *       decimal, within [min, max] */
    FLAG_STRING,   /* const char **    borrows argv or the environment */
    FLAG_DURATION, /* uint64_t * (ns)  250ms, 1.5s, 1h30m, 7d */
    FLAG_BYTES,    /* uint64_t *       4096, 64KiB, 8MB, 1.5GiB */
};

enum { FLAG_FILE_FLAGS_MAX = 64 }; /* of a table that has a config file */

struct flag {
    const char *name;        /* without dashes */
    enum flag_kind kind;
    void *value;             /* holds the default before parsing */
    uint64_t min, max;       /* for UINT, DURATION (ns), BYTES; 0,0: no bounds */
    bool required;           /* STRING, UINT: must be given (here or by the environment) */
    const char *environment; /* variable name, or NULL */
    const char *placeholder; /* "ADDR", "DIR", "N"; NULL for BOOL */
    const char *help;
};

/* A config file behind the flags: a line `name = value` for each, comments from # on. `path` and `check` are meant as
 * the values of two flags, which the file itself cannot set. */
struct flag_file {
    const char *path; /* NULL: there is none */
    bool check;       /* only look: `message` has a line for each wrong one, not just for the first */
    struct buf text;  /* FLAG_STRING values point into it: released by flag_file_deinit, after their last use */
    uint32_t lines[FLAG_FILE_FLAGS_MAX]; /* by row of the table: where its value stands; 0: not from the file */
};

struct flag_set {
    const char *program;  /* "shardkv" or "shardctl put" */
    const char *summary;  /* one line */
    const char *usage;    /* "KEY VALUE" — what follows the flags; "" for nothing */
    const char *details;  /* more paragraphs for --help, or NULL */
    const struct flag *flags;
    size_t count;
    struct flag_file *file; /* NULL: flags of this program come from no file */
    const char *examples;   /* complete command lines separated by "\n", or NULL */
};

/* Parses argv[1..]; flags may stand before, between and after positional arguments; `--` ends them. On OK
 * *positional_count and positional[] (room for argc pointers) hold what is not a flag. `--help` gives ERR_EXISTS
 * (the caller prints flags_help() and exits 0). ERR_INVALID: `message` says what and what would be right. */
int flags_parse(const struct flag_set *set, int argc, char **argv, char **positional,
                int *positional_count, char *message, size_t message_size) MUST_USE;
/* Prints the summary, usage, examples, details and flags, in that order. */
void flags_help(const struct flag_set *set, FILE *out);
/* Prints only the entries of `flags`, in the format of flags_help(). */
void flags_help_entries(const struct flag *flags, size_t count, FILE *out);
/* Prints only the names of `flags`, as an indented, comma-separated list. */
void flags_help_names(const struct flag *flags, size_t count, FILE *out);
/* `message` names flags as `--name`, and was made after flags_parse: adds which lines of the file gave their values. */
void flag_file_locate(const struct flag_set *set, char *message, size_t message_size);
void flag_file_deinit(struct flag_file *file); /* also after a failed flags_parse, and twice */

/* The single parsers, for config values that come otherwise. */
int parse_uint(const char *text, uint64_t *out) MUST_USE;
#define DURATION_FORMS                                                                             \
    "a duration with the units ms, s, m, h, d or w, such as 250ms, 1.5s, 1h30m or 7d"
int parse_duration_ns(const char *text, uint64_t *out) MUST_USE;
int parse_size_bytes(const char *text, uint64_t *out) MUST_USE;
/* A size above 0, optionally followed by "/s". */
int parse_bytes_per_s(const char *text, uint64_t *out) MUST_USE;
/* "host:port" or "[v6]:port", the port from 1 to 65535; ERR_INVALID otherwise. */
int parse_address(const char *text) MUST_USE;
/* The same for an address to listen on, where port 0 lets the system choose one. */
int parse_listen_address(const char *text) MUST_USE;
/* For the end of a sentence that refuses such a text: " (write an IPv6 address as [::1]:7000)" when
 * it looks like one, else "". */
const char *address_hint(const char *text);

#endif
