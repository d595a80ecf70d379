/* Sends gRPC's log messages to base/log.h. Any thread.
 *
 * Before 1.65, gRPC takes a log callback. Later versions log through Abseil, whose sinks are C++
 * classes. For those, this file overrides the function with which Abseil writes to standard error.
 * libshardkv does not export the override, so an application keeps its own Abseil log. */
#include "base/log.h"
#include "base/rpc/rpc.h"

#include <grpc/support/log.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

enum { MESSAGE_BYTES_MAX = 511 };

static void forward(bool is_error, const char *text, size_t size)
{
    enum log_level level = is_error ? LOG_WARN : LOG_DEBUG;
    if (!log_enabled(level)) {
        return;
    }
    if (size > 0 && text[size - 1] == '\n') {
        size--;
    }
    char message[MESSAGE_BYTES_MAX + 1];
    size = size < MESSAGE_BYTES_MAX ? size : MESSAGE_BYTES_MAX;
    for (size_t i = 0; i < size; i++) {
        message[i] = (char)(text[i] == '"' ? '\'' : text[i] == '\n' ? ' ' : text[i]);
    }
    message[size] = '\0';
    log_event(level, "grpc", "message=\"%s\"", message);
}

#ifdef ABSEIL_WRITE_TO_STDERR

enum { SEVERITY_ERROR = 2, SEVERITY_FATAL = 3 }; /* absl::LogSeverity */

/* libstdc++'s std::string_view. Any other string view gives the function another symbol name. */
struct string_view {
    size_t size;
    const char *data;
};

static atomic_bool forwarding;

/* absl::log_internal::WriteToStderr */
__attribute__((visibility("default"))) void
rpc__abseil_write(struct string_view line, int severity) __asm__(ABSEIL_WRITE_TO_STDERR);

void rpc__abseil_write(struct string_view line, int severity)
{
    /* Abseil aborts after a fatal message, so that one must not be filtered or queued. */
    if (severity >= SEVERITY_FATAL || !atomic_load(&forwarding)) {
        (void)fwrite(line.data, 1, line.size, stderr);
    } else {
        forward(severity == SEVERITY_ERROR, line.data, line.size);
    }
}

void rpc_take_core_log(void)
{
    atomic_store(&forwarding, true);
}

#else

static void on_message(gpr_log_func_args *entry)
{
    forward(entry->severity == GPR_LOG_SEVERITY_ERROR, entry->message, strlen(entry->message));
}

void rpc_take_core_log(void)
{
    gpr_set_log_function(on_message);
    gpr_set_log_verbosity(GPR_LOG_SEVERITY_ERROR);
}

#endif
