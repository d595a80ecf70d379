/* Events of the log for machines: fields, numbers, escapes, cuts; and where they go. */
#include "support/base_test.h"

#include "base/log/log_format.h"

#include <errno.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static struct log_record record_of(const char *pairs)
{
    return (struct log_record){
        "2026-12-22T10:00:00.000Z", "warn", "group=1 node=2", "disk.slow", pairs, LOG_WARN};
}

/* gives */
static json_t *json_of(const char *pairs, size_t size_max)
{
    char text[4096];
    struct log_record record = record_of(pairs);
    size_t size = log_format_json(&record, text, size_max);
    assert_in_range(size, 1, size_max);
    json_error_t error;
    json_t *object = json_loadb(text, size, JSON_REJECT_DUPLICATES, &error);
    if (object == NULL) {
        fail_msg("%s: %.*s", error.text, (int)size, text);
    }
    return object;
}

static void assert_text(json_t *object, const char *key, const char *text)
{
    json_t *value = json_object_get(object, key);
    assert_true(json_is_string(value));
    assert_string_equal(json_string_value(value), text);
}

static void test_log_format_json_has_a_member_for_each_pair(void **state)
{
    (void)state;
    json_t *object = json_of("took=12 why=\"no space\" text=two words zero=007 last=", 4096);
    assert_text(object, "time", "2026-12-22T10:00:00.000Z");
    assert_text(object, "level", "warn");
    assert_text(object, "event", "disk.slow");
    assert_int_equal(json_integer_value(json_object_get(object, "group")), 1);
    assert_int_equal(json_integer_value(json_object_get(object, "node")), 2);
    assert_int_equal(json_integer_value(json_object_get(object, "took")), 12);
    assert_text(object, "why", "no space");
    assert_text(object, "text", "two words");
    assert_text(object, "zero", "007");
    assert_text(object, "last", "");
    assert_int_equal(json_object_size(object), 10);
    json_decref(object);
}

static void test_log_format_json_has_each_name_once(void **state)
{
    (void)state;
    json_t *object = json_of("group=7 replica=1 replica=2 event=mine time=now", 4096);
    assert_int_equal(json_integer_value(json_object_get(object, "group")), 7);
    assert_int_equal(json_integer_value(json_object_get(object, "replica")), 2);
    assert_text(object, "event", "disk.slow");
    json_decref(object);
}

static void test_log_format_json_holds_any_bytes(void **state)
{
    (void)state;
    json_t *object = json_of("path=a\\b\n\x01\x7f ü\xff\xc3 end", 4096);
    assert_text(object, "path", "a\\b\n\x01\x7f ü\xc3\xbf\xc3\x83 end");
    json_decref(object);
}

static void test_log_format_json_is_whole_however_it_is_cut(void **state)
{
    (void)state;
    char pairs[600] = "first=1 long=";
    size_t size = strlen(pairs);
    memset(pairs + size, 'x', sizeof(pairs) - size - 1);
    bool was_cut = false;
    bool was_whole = false;
    for (size_t size_max = 120; size_max < 900; size_max++) {
        json_t *object = json_of(pairs, size_max);
        bool cut = json_is_true(json_object_get(object, "cut"));
        assert_int_equal(cut, json_object_get(object, "long") == NULL);
        was_cut = was_cut || cut;
        was_whole = was_whole || !cut;
        json_decref(object);
    }
    assert_true(was_cut && was_whole);
}

static void test_log_format_journal_has_fields(void **state)
{
    (void)state;
    char text[1024];
    struct log_record record = record_of("took_ms=12 why=\"a\nPRIORITY=0\"");
    size_t size = log_format_journal(&record, text, sizeof(text) - 1);
    text[size] = '\0';
    char want[1024];
    snprintf(want, sizeof(want),
             "PRIORITY=4\nSYSLOG_IDENTIFIER=%s\nEVENT=disk.slow\n"
             "MESSAGE=disk.slow took_ms=12 why=\"a PRIORITY=0\"\n"
             "SHARDKV_GROUP=1\nSHARDKV_NODE=2\nSHARDKV_TOOK_MS=12\nSHARDKV_WHY=a PRIORITY=0\n",
             program_invocation_short_name);
    assert_string_equal(text, want);
}

static void test_log_goes_to_the_journal_or_to_standard_error(void **state)
{
    (void)state;
    char dir[] = "/tmp/shardkv-log-XXXXXX";
    assert_non_null(mkdtemp(dir));
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(address.sun_path, sizeof(address.sun_path), "%s/journal", dir);
    int journal = socket(AF_UNIX, SOCK_DGRAM, 0);
    assert_int_equal(bind(journal, (struct sockaddr *)&address, sizeof(address)), 0);

    int saved = dup(STDERR_FILENO);
    int ends[2];
    assert_int_equal(pipe(ends), 0);
    dup2(ends[1], STDERR_FILENO);
    log_set_format(LOG_JOURNAL, address.sun_path);
    log_event(LOG_INFO, "leader.elected", "term=%d", 7);
    char text[4096] = "";
    assert_true(recv(journal, text, sizeof(text) - 1, MSG_DONTWAIT) > 0);
    assert_non_null(strstr(text, "\nMESSAGE=leader.elected term=7\n"));

    close(journal); /* nobody listens any more */
    log_event(LOG_INFO, "leader.lost", "term=%d", 7);
    log_set_format(LOG_JSON, NULL);
    log_event(LOG_INFO, "leader.lost", "term=%d", 8);
    dup2(saved, STDERR_FILENO);
    close(saved);
    close(ends[1]);
    FILE *lines = fdopen(ends[0], "r");
    assert_non_null(fgets(text, sizeof(text), lines));
    assert_non_null(strstr(text, " info leader.lost term=7\n"));
    assert_non_null(fgets(text, sizeof(text), lines));
    assert_non_null(strstr(text, "\"event\":\"leader.lost\",\"term\":8}\n"));
    assert_null(fgets(text, sizeof(text), lines));
    fclose(lines);
    log_set_format(LOG_TEXT, NULL);
    unlink(address.sun_path);
    rmdir(dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_log_format_json_has_a_member_for_each_pair),
        cmocka_unit_test(test_log_format_json_has_each_name_once),
        cmocka_unit_test(test_log_format_json_holds_any_bytes),
        cmocka_unit_test(test_log_format_json_is_whole_however_it_is_cut),
        cmocka_unit_test(test_log_format_journal_has_fields),
        cmocka_unit_test(test_log_goes_to_the_journal_or_to_standard_error),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
