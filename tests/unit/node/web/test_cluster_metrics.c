/* The translation of the cluster report into metrics. */
#include "support/base_test.h"

#include "node/web/cluster_metrics.h"

/* gives. For readability, `json` has single quotes. */
static char *metrics_of(const char *json)
{
    char *text = mem_dup(json, strlen(json) + 1);
    for (char *quote; (quote = strchr(text, '\'')) != NULL;) {
        *quote = '"';
    }
    json_t *report = json_loads(text, 0, NULL);
    assert_non_null(report);
    struct buf out = {0};
    cluster_metrics_write(report, &out);
    buf_append(&out, "", 1);
    json_decref(report);
    free(text);
    return (char *)out.data;
}

static void test_cluster_metrics_have_dates_but_no_names(void **state)
{
    (void)state;
    char *text = metrics_of(
        "{'cluster':'secret','reasons':['secret'],'faults':[{'kind':'zone','text':'secret'}],"
        "'certificates':{'ca_expires_at_ms':1800000000500,'issued':["
        "{'user':'secret','expires_at_ms':9000},{'user':'secret','expires_at_ms':7000}]},"
        "'backups':{'destination':'secret','error':'secret','every_ms':60000,"
        "'last_backup_at_ms':2000,'restorable_at_ms':3000,'verified_at_ms':0}}");
    assert_non_null(strstr(text, "_ca_expiry_timestamp_seconds 1800000000.5\n"));
    assert_non_null(strstr(text, "_client_certificate_expiry_timestamp_seconds 7\n"));
    assert_non_null(strstr(text, "_backup_interval_seconds 60\n"));
    assert_non_null(strstr(text, "_backup_timestamp_seconds 2\n"));
    assert_non_null(strstr(text, "_backup_restorable_timestamp_seconds 3\n"));
    assert_non_null(strstr(text, "_backup_verified_timestamp_seconds 0\n"));
    assert_non_null(strstr(text, "_backup_failing 1\n"));
    assert_non_null(strstr(text, "_fault{kind=\"zone\"} 1\n"));
    assert_non_null(strstr(text, "_fault{kind=\"gateway\"} 0\n"));
    assert_null(strstr(text, "secret"));
    free(text);
}

static void test_cluster_metrics_convert_units_and_escape_labels(void **state)
{
    (void)state;
    char *text = metrics_of("{'nodes':[{'name':'a','vitals':{'cpu_percent':25,'sync_ms':1.5,"
                            "'clock_offset_ms':-2500,'certificate_expires_at_ms':0}},"
                            "{'name':'b\\'\\n','fitness':'recovering'}]}");
    assert_non_null(strstr(text, "_cpu_ratio{node=\"a\"} 0.25\n"));
    assert_non_null(strstr(text, "_sync_seconds{node=\"a\"} 0.0015\n"));
    assert_non_null(strstr(text, "_clock_offset_seconds{node=\"a\"} -2.5\n"));
    assert_non_null(strstr(text, "_fitness{node=\"b\\\"\\n\",state=\"recovering\"} 1\n"));
    assert_null(strstr(text, "_expiry_timestamp_seconds{"));
    free(text);
}

static void test_cluster_metrics_of_an_old_report_invent_nothing(void **state)
{
    (void)state;
    char *text = metrics_of("{'health':'degraded','nodes':[{'name':'a'}]}");
    assert_non_null(strstr(text, "_health{state=\"degraded\"} 1\n"));
    assert_null(strstr(text, "node=\""));
    assert_null(strstr(text, "_backup_"));
    assert_null(strstr(text, "_tolerates_"));
    assert_null(strstr(text, "_fault{"));
    free(text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_cluster_metrics_have_dates_but_no_names),
        cmocka_unit_test(test_cluster_metrics_convert_units_and_escape_labels),
        cmocka_unit_test(test_cluster_metrics_of_an_old_report_invent_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
