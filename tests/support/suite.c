/* See suite.h. */
#include "support/suite.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

static const char *running = "";

void suite_fail(const char *file, int line, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    fprintf(stderr, "FAILED %s\n%s:%d: ", running, file, line);
    vfprintf(stderr, format, arguments);
    fputc('\n', stderr);
    va_end(arguments);
    exit(1);
}

void suite_skip(const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    fputs("SKIP: ", stdout);
    vprintf(format, arguments);
    putchar('\n');
    va_end(arguments);
    fflush(stdout);
    exit(SUITE_EXIT_SKIPPED);
}

uint64_t suite_seed(void)
{
    uint64_t seed = 0;
    const char *text = getenv("FAULT_SEED");
    if (text != NULL) {
        seed = strtoull(text, NULL, 10);
    } else {
        for (const char *at = running; *at != '\0'; at++) {
            seed = (seed * 31 + (unsigned char)*at) % 1000000;
        }
    }
    printf("%s: FAULT_SEED=%llu\n", running, (unsigned long long)seed);
    fflush(stdout);
    return seed;
}

static bool line_has_keywords(const char *line, size_t line_bytes, const char *keywords)
{
    static const char separator[] = " & ";
    const char *end = strstr(keywords, separator);
    size_t keyword_bytes = end != NULL ? (size_t)(end - keywords) : strlen(keywords);
    return memmem(line, line_bytes, keywords, keyword_bytes) != NULL &&
           (end == NULL || line_has_keywords(line, line_bytes, end + strlen(separator)));
}

bool suite_has_keywords(const char *text, const char *keywords)
{
    for (;;) {
        size_t line_bytes = strcspn(text, "\n");
        if (line_has_keywords(text, line_bytes, keywords)) {
            return true;
        }
        if (text[line_bytes] == '\0') {
            return false;
        }
        text += line_bytes + 1;
    }
}

static void run_one(const struct suite_test *test)
{
    struct timespec from, to;
    running = test->name;
    clock_gettime(CLOCK_MONOTONIC, &from);
    test->run();
    clock_gettime(CLOCK_MONOTONIC, &to);
    double seconds = (double)(to.tv_sec - from.tv_sec) + (double)(to.tv_nsec - from.tv_nsec) / 1e9;
    printf("PASSED %s in %.1f s\n", test->name, seconds);
    fflush(stdout);
}

int suite_main(int argc, char **argv, const struct suite_test *tests, size_t count)
{
    if (argc == 2 && strcmp(argv[1], "--list") == 0) {
        for (size_t i = 0; i < count; i++) {
            puts(tests[i].name);
        }
        return 0;
    }
    size_t ran = 0;
    for (size_t i = 0; i < count; i++) {
        if (argc < 2 || strcmp(argv[1], tests[i].name) == 0) {
            run_one(&tests[i]);
            ran++;
        }
    }
    if (ran == 0) {
        fprintf(stderr, "there is no test '%s'; --list names them\n", argc > 1 ? argv[1] : "");
        return 2;
    }
    return 0;
}
