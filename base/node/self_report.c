/* See self_report.h. */
#include "base/node/self_report.h"

#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; /* guards the next two */
static struct self_report unshared;
static struct self_report *report = &unshared;

static void store(enum self_fault fault, const char text[SELF_FAULT_BYTES])
{
    pthread_mutex_lock(&mutex);
    memcpy(report->faults[fault], text, SELF_FAULT_BYTES);
    pthread_mutex_unlock(&mutex);
}

void self_report_fault(enum self_fault fault, const char *format, ...)
{
    char text[SELF_FAULT_BYTES] = "";
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    for (char *at = text; *at != '\0'; at++) {
        *at = (char)(*at < ' ' || *at > '~' ? '?' : *at);
    }
    store(fault, text);
}

void self_report_clear(enum self_fault fault)
{
    store(fault, (char[SELF_FAULT_BYTES]){0});
}

void self_report_serving(void)
{
    pthread_mutex_lock(&mutex);
    report->serving_ticks++;
    pthread_mutex_unlock(&mutex);
}

void self_report_metrics_port(uint16_t port)
{
    pthread_mutex_lock(&mutex);
    report->metrics_port = port;
    pthread_mutex_unlock(&mutex);
}

struct self_report self_report_get(void)
{
    pthread_mutex_lock(&mutex);
    struct self_report copy = *report;
    pthread_mutex_unlock(&mutex);
    return copy;
}

void self_report_move(struct self_report *shared)
{
    pthread_mutex_lock(&mutex);
    *shared = *report;
    report = shared;
    pthread_mutex_unlock(&mutex);
}
