/* The config file behind the flags.
 *
 *   # a comment
 *   peers = 1=a:7100,2=b:7100     # another one, after a blank
 *
 * There are no quotes, no continued lines and no sections: a line means what it shows, and whatever
 * looks like more is refused rather than taken for a part of the value. A line that a stronger source
 * overrules is checked all the same, as it would be in force the day that source is gone. */
#include "base/flags/flags_internal.h"

#include "base/assert.h"
#include "base/vfs/vfs.h"

#include <ctype.h>
#include <inttypes.h>
#include <string.h>

enum { FILE_BYTES_MAX = 256 * 1024 };

struct reader {
    const struct flag_set *set;
    bool *given;
    uint32_t seen[FLAG_FILE_FLAGS_MAX]; /* the line of each row; 0: none yet */
    uint32_t line;
    struct complaint complaint; /* behind "FILE: line N: " */
};

static size_t min_size(size_t a, size_t b)
{
    return a < b ? a : b;
}

static bool is_blank(char c)
{
    return c == ' ' || c == '\t' || c == '\r';
}

/* Without blanks around it; in place. */
static char *trim(char *text)
{
    while (is_blank(*text)) {
        text++;
    }
    size_t size = strlen(text);
    while (size > 0 && is_blank(text[size - 1])) {
        size--;
    }
    text[size] = '\0';
    return text;
}

/* A # within a word belongs to it: names and paths may have one. */
static void cut_comment(char *line)
{
    for (char *at = line; *at != '\0'; at++) {
        if (*at == '#' && (at == line || is_blank(at[-1]))) {
            *at = '\0';
            return;
        }
    }
}

static int complain_unknown(const struct reader *reader, const char *name)
{
    const char *nearest = flags__nearest(reader->set, name, strlen(name));
    if (nearest != NULL) {
        return flags__complain(reader->complaint, "unknown name %s; did you mean %s?", name,
                               nearest);
    }
    return flags__complain(reader->complaint,
                           "unknown name %s; valid names are the flags listed by %s --help", name,
                           reader->set->program);
}

static int take_value(struct reader *reader, const struct flag *flag, const char *text)
{
    struct flag_file *file = reader->set->file;
    size_t row = (size_t)(flag - reader->set->flags);
    if (flag->value == &file->path || flag->value == &file->check) {
        return flags__complain(reader->complaint, "%s can only be set on the command line",
                               flag->name);
    }
    if (reader->seen[row] != 0) {
        return flags__complain(reader->complaint, "%s is already set on line %" PRIu32, flag->name,
                               reader->seen[row]);
    }
    reader->seen[row] = reader->line;
    if (text[0] == '\0' && !flag->required) {
        return flags__complain(reader->complaint,
                               "%s has no value; remove the line to use the default", flag->name);
    }
    if (text[0] == '"' || text[0] == '\'') {
        return flags__complain(reader->complaint, "%s: write the value without quotes", flag->name);
    }
    union {
        bool yes;
        uint64_t number;
        const char *text;
    } overruled;
    struct flag checked = *flag;
    if (reader->given[row]) {
        checked.value = &overruled;
    }
    int error = flags__set_value(&checked, flag->name, text, reader->complaint);
    if (error == 0 && !reader->given[row]) {
        reader->given[row] = true;
        file->lines[row] = reader->line;
    }
    return error;
}

static int take_line(struct reader *reader, char *line)
{
    cut_comment(line);
    line = trim(line);
    if (line[0] == '\0') {
        return 0;
    }
    char *equals = strchr(line, '=');
    if (equals == NULL || equals == line) {
        return flags__complain(reader->complaint, "\"%s\" is not NAME = VALUE", line);
    }
    *equals = '\0';
    const char *name = trim(line);
    const struct flag *flag = flags__find(reader->set, name, strlen(name));
    return flag == NULL ? complain_unknown(reader, name)
                        : take_value(reader, flag, trim(equals + 1));
}

int flags__read_file(const struct flag_set *set, bool *given, struct complaint complaint)
{
    struct flag_file *file = set->file;
    ASSERT_CMP(set->count, <=, FLAG_FILE_FLAGS_MAX);
    int error = vfs_read_all(vfs_system(), file->path, FILE_BYTES_MAX, &file->text);
    if (error != 0) {
        return flags__complain(complaint, "config file %s: %s", file->path, err_text(error));
    }
    if (file->text.size > 0 && memchr(file->text.data, '\0', file->text.size) != NULL) {
        return flags__complain(complaint, "config file %s: not a text file", file->path);
    }
    buf_append(&file->text, "", 1);
    struct reader reader = {.set = set, .given = given};
    size_t told = 0; /* of the message: the mistakes found so far */
    char *next = (char *)file->text.data;
    while (next != NULL && (error == 0 || file->check) && told + 1 < complaint.size) {
        char *line = next;
        next = strchr(line, '\n');
        if (next != NULL) {
            *next++ = '\0';
        }
        reader.line++;
        int written =
            snprintf(complaint.message + told, complaint.size - told, "%s%s: line %" PRIu32 ": ",
                     told > 0 ? "\n" : "", file->path, reader.line);
        size_t start = min_size(told + (size_t)written, complaint.size - 1);
        reader.complaint = (struct complaint){complaint.message + start, complaint.size - start};
        if (take_line(&reader, line) != 0) {
            error = ERR_INVALID;
            told = strlen(complaint.message);
        }
        complaint.message[told] = '\0'; /* a line that is right has nothing to tell */
    }
    return error;
}

/* Is "--name" there as a whole word? */
static bool is_named(const char *message, const char *name)
{
    size_t size = strlen(name);
    for (const char *at = strstr(message, "--"); at != NULL; at = strstr(at + 2, "--")) {
        char after = strncmp(at + 2, name, size) == 0 ? at[2 + size] : '-';
        if (after != '-' && !isalnum((unsigned char)after)) {
            return true;
        }
    }
    return false;
}

void flag_file_locate(const struct flag_set *set, char *message, size_t message_size)
{
    const struct flag_file *file = set->file;
    size_t said = strlen(message);
    size_t used = said;
    for (size_t i = 0; i < set->count && file != NULL && used < message_size; i++) {
        char word = message[said];
        message[said] = '\0'; /* not in what is added here */
        bool named = file->lines[i] != 0 && is_named(message, set->flags[i].name);
        message[said] = word;
        if (named) {
            used += (size_t)snprintf(message + used, message_size - used, "%s%s line %" PRIu32,
                                     used == said ? " (" : ",", used == said ? file->path : "",
                                     file->lines[i]);
        }
    }
    if (used > said && used < message_size) {
        snprintf(message + used, message_size - used, ")");
    }
}

void flag_file_deinit(struct flag_file *file)
{
    buf_deinit(&file->text);
}
