/* See when.h. */
#include "backup/when.h"

#include "base/clock.h"
#include "base/flags/flags.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* "Z", "UTC", "+01:00", "+0100", "+01"; false: something else. *seconds east of Greenwich. */
static bool take_offset(const char *text, long *seconds)
{
    unsigned hours = 0;
    unsigned minutes = 0;
    int size = 0;
    if (strcasecmp(text, "Z") == 0 || strcasecmp(text, "UTC") == 0) {
        *seconds = 0;
        return true;
    }
    bool signed_form = text[0] == '+' || text[0] == '-';
    const char *digits = text + 1;
    bool good = signed_form && sscanf(digits, "%2u%n", &hours, &size) == 1 && size == 2;
    const char *rest = digits + size;
    rest += good && rest[0] == ':';
    if (good && rest[0] != '\0') {
        good = sscanf(rest, "%2u%n", &minutes, &size) == 1 && size == 2 && rest[2] == '\0';
    }
    *seconds = (long)(hours * 3600 + minutes * 60) * (text[0] == '-' ? -1 : 1);
    return good && hours < 24 && minutes < 60;
}

/* The broken-down time, in a zone that is so far east, or with NULL in the machine's. */
static bool to_unix(const struct tm *given, const long *east, uint64_t *out)
{
    struct tm tm = *given;
    tm.tm_isdst = -1;
    time_t seconds = east != NULL ? timegm(&tm) : mktime(&tm);
    /* The 31st of a month that has 30, and an hour that a clock leaves out, come back as others. */
    bool same = tm.tm_mday == given->tm_mday && tm.tm_hour == given->tm_hour &&
                tm.tm_min == given->tm_min && tm.tm_sec == given->tm_sec;
    seconds -= east != NULL ? *east : 0;
    *out = seconds > 0 ? (uint64_t)seconds * 1000 : 0;
    return same && seconds > 0;
}

/* ".250": at most a second's part, of which milliseconds count. */
static const char *take_fraction(const char *text, uint64_t *ms)
{
    uint64_t unit = 100;
    *ms = 0;
    if ((text[0] != '.' && text[0] != ',') || strspn(text + 1, "0123456789") == 0) {
        return text;
    }
    for (text++; *text >= '0' && *text <= '9'; text++) {
        *ms += (uint64_t)(*text - '0') * unit;
        unit /= 10;
    }
    return text;
}

static bool take_iso(const char *text, uint64_t *out)
{
    struct tm tm = {0};
    uint64_t ms = 0;
    long east = 0;
    const char *rest = strptime(text, "%Y-%m-%d", &tm);
    if (rest == NULL || strcspn(text, "-") != 4) {
        return false;
    }
    if (rest[0] == 'T' || rest[0] == 't' || rest[0] == ' ') {
        const char *minutes = strptime(rest + 1, "%H:%M", &tm);
        if (minutes == NULL) {
            return false;
        }
        const char *seconds = strptime(minutes, ":%S", &tm);
        rest = seconds != NULL ? take_fraction(seconds, &ms) : minutes;
        rest += rest[0] == ' ';
    }
    bool zoned = rest[0] != '\0';
    if ((zoned && !take_offset(rest, &east)) || !to_unix(&tm, zoned ? &east : NULL, out)) {
        return false;
    }
    *out += ms;
    return true;
}

/* "Sat Dec 19 14:05:00 CET 2026": the zone's letters say something only on a machine that is there. */
static bool take_date(const char *text, uint64_t *out)
{
    struct tm tm = {0};
    char zone[8] = "";
    int size = 0;
    const char *rest = strptime(text, "%a %b %d %H:%M:%S ", &tm);
    if (rest == NULL || sscanf(rest, "%7[A-Z] %n", zone, &size) != 1 || size == 0) {
        return false;
    }
    rest = strptime(rest + size, "%Y", &tm);
    bool utc = strcmp(zone, "UTC") == 0 || strcmp(zone, "GMT") == 0;
    if (rest == NULL || rest[0] != '\0' || !to_unix(&tm, utc ? &(long){0} : NULL, out)) {
        return false;
    }
    struct tm local;
    time_t seconds = (time_t)(*out / 1000);
    return utc || strcmp(localtime_r(&seconds, &local)->tm_zone, zone) == 0;
}

/* "Sat, 19 Dec 2026 14:05:00 +0100" */
static bool take_mail(const char *text, uint64_t *out)
{
    struct tm tm = {0};
    long east = 0;
    const char *rest = strptime(text, "%a, %d %b %Y %H:%M:%S ", &tm);
    return rest != NULL && take_offset(rest, &east) && to_unix(&tm, &east, out);
}

static bool take_ago(const char *text, uint64_t now_ms, uint64_t *out)
{
    char duration[64];
    uint64_t ago_ns = 0;
    (void)snprintf(duration, sizeof(duration), "%.*s", (int)strcspn(text, " "), text);
    const char *rest = text + strlen(duration);
    if (strcmp(duration, "0") == 0 || parse_duration_ns(duration, &ago_ns) != 0) {
        return false;
    }
    *out = now_ms - ago_ns / NS_PER_MS;
    return (rest[0] == '\0' || strcmp(rest, " ago") == 0) && ago_ns / NS_PER_MS < now_ms;
}

static bool take_unix(const char *text, uint64_t *out)
{
    enum { SECONDS_DIGITS = 10, MS_DIGITS = 13 };
    text += text[0] == '@';
    size_t digits = strspn(text, "0123456789");
    *out = strtoull(text, NULL, 10);
    if (digits == SECONDS_DIGITS) {
        uint64_t ms = 0;
        const char *rest = take_fraction(text + digits, &ms);
        *out = *out * 1000 + ms;
        return rest[0] == '\0';
    }
    return digits == MS_DIGITS && text[digits] == '\0';
}

/* "20261219T140500Z", or a job ID, which ends with milliseconds and two random hexadecimal digits. */
static bool take_compact(const char *text, uint64_t *out)
{
    struct tm tm = {0};
    unsigned ms = 0;
    const char *rest = strptime(text, "%Y%m%dT%H%M%SZ", &tm);
    bool good = rest != NULL && rest[0] == '\0';
    if (!good) {
        rest = strptime(text, "%Y%m%d-%H%M%S-", &tm);
        good = rest != NULL && strlen(rest) == 5 && strspn(rest, "0123456789") >= 3 &&
               strspn(rest, "0123456789abcdef") == 5 && sscanf(rest, "%3u", &ms) == 1;
    }
    if (!good || (size_t)(rest - text) != strlen("20261219T140500Z") ||
        !to_unix(&tm, &(long){0}, out)) {
        return false;
    }
    *out += ms;
    return true;
}

bool when_parse(const char *text, uint64_t now_ms, uint64_t *out)
{
    return take_ago(text, now_ms, out) || take_iso(text, out) || take_date(text, out) ||
           take_mail(text, out) || take_unix(text, out) || take_compact(text, out);
}
