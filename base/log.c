/* Structured log: `2026-11-21T10:00:00.123Z info event key=value ...`.
 *
 * Thread: any. The level is one atomic; the context and the sink are copied out under `log_lock`,
 * and the sink is called outside it. This is the process's one log, hence the mutable
 * file-scope state. errno is left as it was, so that a caller may log first and
 * look at it after.
 *
 * A line holds no control character but its final newline: what a peer or a file name puts into a
 * value cannot forge a second line. A line over the limit is cut and ends in "...". */
#include "base/log.h"

#include "base/clock.h"
#include "base/terminal/escape.h"
#include "base/log/log_format.h"
#include "base/log/log_ring.h"
#include "base/log/log_stderr.h"
#include "base/threads/scope.h"

#include <errno.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

/* What a pipe takes in one piece (PIPE_BUF), so that lines of several processes do not mix. */
#define LOG_LINE_BYTES_MAX    4096
#define LOG_CONTEXT_BYTES_MAX 256
#define LOG_CUT_MARK          "..."

struct log_sink {
    log_sink_fn call;
    void *context;
};

#define LOG_JOURNAL_SOCKET   "/run/systemd/journal/socket"
#define LOG_RECORD_BYTES_MAX (3 * LOG_LINE_BYTES_MAX) /* a pair is in a journal's record twice */

static _Atomic int log_level_now = LOG_INFO;
/* written before there are threads that log */
static enum log_format log_format_now = LOG_TEXT;
static int log_journal = -1;
static struct sockaddr_un log_journal_address = {.sun_family = AF_UNIX};

static pthread_mutex_t log_lock = PTHREAD_MUTEX_INITIALIZER;
/* under log_lock */
static char log_context[LOG_CONTEXT_BYTES_MAX];
static struct log_sink log_sink;

static const char *const log_level_words[] = {
    [LOG_DEBUG] = "debug",
    [LOG_INFO] = "info",
    [LOG_WARN] = "warn",
    [LOG_ERROR] = "error",
};

struct log_line {
    char text[LOG_LINE_BYTES_MAX]; /* the newline and the NUL have their room kept */
    size_t size;
    bool cut;
};

void log_set_level(enum log_level level)
{
    atomic_store_explicit(&log_level_now, (int)level, memory_order_relaxed);
}

bool log_level_parse(const char *word, enum log_level *out)
{
    for (int level = LOG_DEBUG; level <= LOG_ERROR; level++) {
        if (strcmp(word, log_level_words[level]) == 0) {
            *out = (enum log_level)level;
            return true;
        }
    }
    return false;
}

static const char *const log_format_words[] = {
    [LOG_TEXT] = "text",
    [LOG_JSON] = "json",
    [LOG_JOURNAL] = "journal",
};

bool log_format_parse(const char *word, enum log_format *out)
{
    for (int format = LOG_TEXT; format <= LOG_JOURNAL; format++) {
        if (strcmp(word, log_format_words[format]) == 0) {
            *out = (enum log_format)format;
            return true;
        }
    }
    return false;
}

void log_set_format(enum log_format format, const char *journal)
{
    log_format_now = format;
    if (log_journal >= 0) {
        (void)close(log_journal);
    }
    log_journal = format == LOG_JOURNAL ? socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0) : -1;
    snprintf(log_journal_address.sun_path, sizeof(log_journal_address.sun_path), "%s",
             journal != NULL ? journal : LOG_JOURNAL_SOCKET);
}

bool log_enabled(enum log_level level)
{
    return (int)level >= atomic_load_explicit(&log_level_now, memory_order_relaxed);
}

void log_set_context(const char *context)
{
    pthread_mutex_lock(&log_lock);
    snprintf(log_context, sizeof(log_context), "%s", context);
    pthread_mutex_unlock(&log_lock);
}

void log_set_sink(log_sink_fn sink, void *context)
{
    pthread_mutex_lock(&log_lock);
    log_sink = (struct log_sink){sink, context};
    pthread_mutex_unlock(&log_lock);
}

/* Adds all of `text` or, when there is no room, nothing more from here on. */
static void line_add(struct log_line *line, const char *text, size_t size)
{
    size_t room = sizeof(line->text) - sizeof(LOG_CUT_MARK "\n") - line->size;
    if (line->cut || size > room) {
        line->cut = true;
        return;
    }
    memcpy(line->text + line->size, text, size);
    line->size += size;
}

static void line_add_escaped(struct log_line *line, const char *text)
{
    size_t size = strlen(text);
    for (size_t at = 0; at < size;) {
        struct escaped next = escape_character(bytes_of(text + at, size - at));
        const char *shown = text[at] == '\n' ? "\\n" : next.text;
        line_add(line, shown, strlen(shown));
        at += next.input_size;
    }
}

static void line_add_word(struct log_line *line, const char *word)
{
    if (word[0] != '\0') {
        line_add(line, " ", 1);
        line_add_escaped(line, word);
    }
}

static void time_text(char text[64])
{
    uint64_t now_ns = clock_wall_ns(clock_system());
    time_t seconds = (time_t)(now_ns / NS_PER_S);
    struct tm utc;
    text[0] = '\0';
    if (gmtime_r(&seconds, &utc) != NULL) {
        size_t size = strftime(text, 64, "%Y-%m-%dT%H:%M:%S", &utc);
        snprintf(text + size, 64 - size, ".%03uZ", (unsigned)(now_ns % NS_PER_S / NS_PER_MS));
    }
}

size_t log__format_gap(uint64_t count, char out[LOG_QUEUE_NOTICE_BYTES])
{
    char time[64];
    char pairs[32];
    char context[LOG_CONTEXT_BYTES_MAX];
    time_text(time);
    snprintf(pairs, sizeof(pairs), "lines=%" PRIu64, count);
    pthread_mutex_lock(&log_lock);
    memcpy(context, log_context, sizeof(context));
    pthread_mutex_unlock(&log_lock);
    const struct log_record record = {time, "warn", context, "log.dropped", pairs, LOG_WARN};
    if (log_format_now == LOG_JSON) {
        size_t size = log_format_json(&record, out, LOG_QUEUE_NOTICE_BYTES - 1);
        out[size] = '\n';
        return size + 1;
    }
    return (size_t)snprintf(out, LOG_QUEUE_NOTICE_BYTES, "%s %s %s%s%s %s\n", time, record.level,
                            context, context[0] == '\0' ? "" : " ", record.event, pairs);
}

/* False: it has to be written as text. */
static bool write_record(const struct log_record *record)
{
    char text[LOG_RECORD_BYTES_MAX];
    if (log_format_now == LOG_JSON) {
        size_t size = log_format_json(record, text, LOG_LINE_BYTES_MAX - 1);
        text[size++] = '\n';
        log_stderr_write(bytes_of(text, size));
        return true;
    }
    size_t size = log_format_journal(record, text, sizeof(text));
    return log_journal >= 0 &&
           sendto(log_journal, text, size, MSG_NOSIGNAL | MSG_DONTWAIT,
                  (const struct sockaddr *)&log_journal_address, sizeof(log_journal_address)) >= 0;
}

void log_event(enum log_level level, const char *event, const char *format, ...)
{
    if (!log_enabled(level)) {
        return;
    }
    int errno_before = errno;

    char pairs[LOG_LINE_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    int pairs_length = vsnprintf(pairs, sizeof(pairs), format, arguments);
    va_end(arguments);
    if (pairs_length < 0) {
        pairs[0] = '\0';
    }

    char context[LOG_CONTEXT_BYTES_MAX];
    pthread_mutex_lock(&log_lock);
    memcpy(context, log_context, sizeof(context));
    struct log_sink sink = log_sink;
    pthread_mutex_unlock(&log_lock);
    if (scope_current() != NULL) {
        scope_label(scope_current(), context);
    }

    char time[64];
    time_text(time);
    const struct log_record record = {time, log_level_words[level], context, event, pairs, level};
    log_ring_add_event(&record);
    if (log_format_now != LOG_TEXT && sink.call == NULL && write_record(&record)) {
        errno = errno_before;
        return;
    }
    struct log_line line;
    line.size = 0;
    line.cut = false;
    line_add(&line, time, strlen(time));
    line_add_word(&line, log_level_words[level]);
    line_add_word(&line, context);
    line_add_word(&line, event);
    line_add_word(&line, pairs);
    if (line.cut || pairs_length >= (int)sizeof(pairs)) {
        memcpy(line.text + line.size, LOG_CUT_MARK, sizeof(LOG_CUT_MARK) - 1);
        line.size += sizeof(LOG_CUT_MARK) - 1;
    }
    if (sink.call != NULL) {
        line.text[line.size] = '\0';
        sink.call(sink.context, line.text);
    } else {
        line.text[line.size++] = '\n';
        log_stderr_write(bytes_of(line.text, line.size));
    }
    errno = errno_before;
}

bool log_rate_limit(uint64_t *last_ns, uint64_t now_ns, uint64_t interval_ns)
{
    bool first = *last_ns == 0;
    if (!first && (now_ns < *last_ns || now_ns - *last_ns < interval_ns)) {
        return false;
    }
    *last_ns = now_ns == 0 ? 1 : now_ns; /* 0 means 'never yet' */
    return true;
}
