/* See executable.h. */
#include "mapreduce/executable.h"

#include "base/bytes.h"

#include <elf.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/utsname.h>
#include <unistd.h>

enum { HEAD_BYTES = 256 }; /* as much as the kernel reads */

#define CRLF_ADVICE "its #! line has a Windows line ending (CRLF); convert the file with dos2unix"

struct head {
    char text[HEAD_BYTES + 1];
    ssize_t size; /* -1: unreadable */
    /* From the #! line, or empty. `command` is what env looks up in PATH. */
    char interpreter[HEAD_BYTES], command[HEAD_BYTES];
};

__attribute__((format(printf, 2, 3))) static bool explain(char *why, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(why, EXECUTABLE_WHY_BYTES, format, arguments);
    va_end(arguments);
    return true;
}

static bool starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* Skips blanks, and copies up to one of `ends`, without trailing blanks. Returns the rest. */
static const char *take_word(const char *text, const char *ends, char out[HEAD_BYTES])
{
    text += strspn(text, " \t");
    size_t size = strcspn(text, ends);
    while (size > 0 && (text[size - 1] == ' ' || text[size - 1] == '\t')) {
        size--;
    }
    (void)snprintf(out, HEAD_BYTES, "%.*s", (int)size, text);
    return text + size;
}

static struct head read_head(const char *path)
{
    struct head head = {.size = -1};
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd >= 0) {
        head.size = pread(fd, head.text, HEAD_BYTES, 0);
        (void)close(fd);
    }
    if (!starts_with(head.text, "#!")) {
        return head;
    }
    const char *rest = take_word(head.text + 2, " \t\n", head.interpreter);
    if (strcmp(basename(head.interpreter), "env") == 0) {
        rest += strspn(rest, " \t");
        bool splits = starts_with(rest, "-S");
        (void)take_word(splits ? rest + 2 : rest, splits ? " \t\r\n" : "\n", head.command);
        if (head.command[0] == '-' || strpbrk(head.command, "=$\"'\\") != NULL) {
            head.command[0] = '\0'; /* options, variables or quoting that env interprets */
        }
    }
    return head;
}

static bool find_defect(const struct head *head, char *why)
{
    if (head->size <= 0) {
        return head->size == 0 && explain(why, "the file is empty");
    }
    if (starts_with(head->text, "\xef\xbb\xbf") || starts_with(head->text, "\xff\xfe") ||
        starts_with(head->text, "\xfe\xff")) {
        return explain(
            why,
            "it starts with a byte order mark (BOM) instead of #!; save it as UTF-8 without a BOM");
    }
    if (strchr(head->interpreter, '\r') != NULL || strchr(head->command, '\r') != NULL) {
        return explain(why, CRLF_ADVICE);
    }
    if (strpbrk(head->command, " \t") != NULL) {
        return explain(why, "its #! line passes '%s' to env as one word; use env -S",
                       head->command);
    }
    bool is_text = strlen(head->text) == (size_t)head->size;
    return is_text && head->interpreter[0] == '\0' &&
           explain(why, "it names no interpreter; start its first line with #!, as in #!/bin/sh or "
                        "#!/usr/bin/env python3");
}

bool executable_find_defect(const char *path, char why[EXECUTABLE_WHY_BYTES])
{
    const struct head head = read_head(path);
    return find_defect(&head, why);
}

/* Returns what keeps the file from running, or NULL. */
static const char *check_file(const char *path)
{
    if (access(path, X_OK) != 0) {
        return errno == EACCES ? "is not executable by the worker's user"
                               : "is not installed on the worker";
    }
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK); /* access() ignores the sandbox */
    if (fd < 0) {
        return "is blocked by the worker's sandbox (see --readable) or by file permissions";
    }
    (void)close(fd);
    return NULL;
}

static const char *check_command(const char *command)
{
    if (strchr(command, '/') != NULL) {
        return check_file(command);
    }
    const char *search = getenv("PATH"),
               *fault = "is not in the worker's PATH, or outside its sandbox (see --readable)";
    char *copy = mem_strdup(search != NULL ? search : "/bin:/usr/bin"), *rest = copy;
    while (fault != NULL && rest != NULL) {
        char path[PATH_MAX];
        const char *directory = strsep(&rest, ":");
        (void)snprintf(path, sizeof(path), "%s/%s", directory[0] != '\0' ? directory : ".",
                       command);
        fault = access(path, F_OK) == 0 ? check_file(path) : fault;
    }
    free(copy);
    return fault;
}

static bool explain_script(const struct head *head, char *why)
{
    const char *name = head->interpreter, *fault = check_file(name);
    if (fault == NULL && head->command[0] != '\0') {
        name = head->command;
        fault = check_command(name);
    }
    if (fault != NULL) {
        return explain(why, "the interpreter '%s' in its #! line %s", name, fault);
    }
    return head->text[strcspn(head->text, "\r\n")] == '\r' && explain(why, CRLF_ADVICE);
}

static bool explain_binary(const struct head *head, char *why)
{
    const struct head own = read_head("/proc/self/exe");
    const size_t machine = offsetof(Elf64_Ehdr, e_machine); /* the same in 32-bit files */
    struct utsname system = {0};
    (void)uname(&system);
    if (!starts_with(head->text, ELFMAG)) {
        return explain(
            why,
            "it is neither a script with a #! line nor a Linux binary; build it for Linux on %s",
            system.machine);
    }
    bool differs =
        own.size > 0 && (head->text[EI_CLASS] != own.text[EI_CLASS] ||
                         memcmp(head->text + machine, own.text + machine, sizeof(Elf64_Half)) != 0);
    return differs && explain(why, "it was built for another architecture; the worker runs on %s",
                              system.machine);
}

bool executable_explain_failure(const char *path, char why[EXECUTABLE_WHY_BYTES])
{
    const struct head head = read_head(path);
    if (head.size < 0) {
        return false;
    }
    return find_defect(&head, why) ||
           (head.interpreter[0] != '\0' ? explain_script(&head, why) : explain_binary(&head, why));
}
