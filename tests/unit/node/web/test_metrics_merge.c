/* Merging the metrics of several replicas, which are real exporters with fixed texts. */
#include "support/base_test.h"

#include "base/assert.h"
#include "base/clock.h"
#include "node/web/exposition.h"
#include "node/web/metrics.h"
#include "server/monitor/http/exporter.h"

#include <netinet/in.h>
#include <sys/socket.h>

#define UP_HEADER                                                                                  \
    "# HELP shardkv_replica_up 1 if the node could read the metrics of this replica\n"             \
    "# TYPE shardkv_replica_up gauge\n"

static const struct exposition_labels FIRST = {"1", "g1-1"};
static const struct exposition_labels SECOND = {"2", "g2-3"};

/* takes `text` */
static void assert_text(struct buf *text, const char *expected)
{
    buf_append(text, "", 1);
    assert_string_equal((const char *)text->data, expected);
    buf_deinit(text);
}

static void assert_merged(const char *first, const char *second, const char *expected)
{
    struct exposition exposition = {0};
    struct buf out = {0};
    assert_true(exposition_add(&exposition, bytes_of_string(first), &FIRST));
    assert_true(exposition_add(&exposition, bytes_of_string(second), &SECOND));
    exposition_write(&exposition, &out);
    exposition_deinit(&exposition);
    assert_text(&out, expected);
}

static void test_exposition_families_are_contiguous_with_one_header(void **state)
{
    (void)state;
    assert_merged("# HELP h old\n# TYPE h histogram\nh_bucket{le=\"+Inf\"} 2\nh_sum 0.5\n"
                  "h_count 2\n\n# a comment\n# TYPE h_max gauge\nh_max NaN\n",
                  "bare{} -1e3\n# HELP h new\n# TYPE h histogram\nh_count 7\n",
                  "# HELP h old\n# TYPE h histogram\n"
                  "h_bucket{group=\"1\",server=\"g1-1\",le=\"+Inf\"} 2\n"
                  "h_sum{group=\"1\",server=\"g1-1\"} 0.5\n"
                  "h_count{group=\"1\",server=\"g1-1\"} 2\n"
                  "h_count{group=\"2\",server=\"g2-3\"} 7\n"
                  "# TYPE h_max gauge\nh_max{group=\"1\",server=\"g1-1\"} NaN\n"
                  "bare{group=\"2\",server=\"g2-3\"} -1e3\n");
}

static void test_exposition_existing_labels_are_not_repeated(void **state)
{
    (void)state;
    assert_merged("lag{group=\"1\",replica=\"2\"} 5\n", "lag{user=\"a\\\",group=\\\"} \\\\\"} 6\n",
                  "lag{server=\"g1-1\",group=\"1\",replica=\"2\"} 5\n"
                  "lag{group=\"2\",server=\"g2-3\",user=\"a\\\",group=\\\"} \\\\\"} 6\n");
}

static void test_exposition_conflicting_type_is_left_out(void **state)
{
    (void)state;
    assert_merged("# TYPE a gauge\na 1\n", "# TYPE a histogram\na_count 1\nb 2\n",
                  "# TYPE a gauge\na{group=\"1\",server=\"g1-1\"} 1\n"
                  "b{group=\"2\",server=\"g2-3\"} 2\n");
}

static void test_exposition_malformed_text_adds_nothing(void **state)
{
    (void)state;
    const char *const texts[] = {
        "a 1\nb 2",       "a 1\nb\n",   "a 1\nb x\n",  "a 1\n<html>\n",
        "a{b=\"c} 1\n",   "a{b=\"\\\n", "a{b} 1\n",    "a{b=\"c\"d=\"e\"} 1\n",
        "# TYPE a pie\n", "1a 1\n",     "a{b=\"c\"\n",
    };
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
        struct exposition exposition = {0};
        assert_false(exposition_add(&exposition, bytes_of_string(texts[i]), &FIRST));
        assert_int_equal(exposition.families.count, 0);
    }
}

static void append_text(void *text, struct buf *out)
{
    buf_append_bytes(out, bytes_of_string(text));
}

static struct exporter *serve(char *text)
{
    struct exporter *exporter = NULL;
    assert_int_equal(exporter_open("127.0.0.1:0", NULL, append_text, text, &exporter), 0);
    return exporter;
}

/* The socket refuses connections until the caller listens on it. */
static int reserve_port(uint16_t *port)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t size = sizeof(address);
    int reserved = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    ASSERT(reserved >= 0);
    assert_int_equal(bind(reserved, (struct sockaddr *)&address, size), 0);
    assert_int_equal(getsockname(reserved, (struct sockaddr *)&address, &size), 0);
    *port = ntohs(address.sin_port);
    return reserved;
}

static void test_merge_reports_which_sources_answered(void **state)
{
    (void)state;
    char valid[] = "a 1\n";
    char truncated[] = "a 2\nb";
    struct exporter *healthy = serve(valid);
    struct exporter *broken = serve(truncated);
    struct metrics_source sources[] = {
        {0, 2, exporter_port(healthy), NULL}, {1, 3, exporter_port(broken), NULL}, {4, 5, 0, NULL}};
    int refusing = reserve_port(&sources[2].port);
    struct buf proxy = {0};
    buf_printf(&proxy, "http://127.0.0.1:%u%c", (unsigned)sources[2].port, '\0');
    assert_int_equal(setenv("http_proxy", (const char *)proxy.data, 1), 0);
    assert_int_equal(unsetenv("no_proxy") + unsetenv("NO_PROXY"), 0);
    buf_deinit(&proxy);

    struct buf out = {0};
    metrics_merge(sources, 3, &out);
    assert_text(&out, "a{group=\"0\",server=\"c2\"} 1\n" UP_HEADER
                      "shardkv_replica_up{group=\"0\",server=\"c2\"} 1\n"
                      "shardkv_replica_up{group=\"1\",server=\"g1-3\"} 0\n"
                      "shardkv_replica_up{group=\"4\",server=\"g4-5\"} 0\n");
    close(refusing);
    exporter_close(broken);
    exporter_close(healthy);
}

static void test_merge_without_sources_is_empty(void **state)
{
    (void)state;
    struct buf out = {0};
    metrics_merge(NULL, 0, &out);
    assert_text(&out, "");
}

static void test_merge_silent_sources_share_one_deadline(void **state)
{
    (void)state;
    char valid[] = "a 1\n";
    struct exporter *healthy = serve(valid);
    uint16_t port = 0;
    int silent = reserve_port(&port);
    assert_int_equal(listen(silent, 8), 0);
    const struct metrics_source sources[] = {{1, 1, port, NULL},
                                             {2, 1, port, NULL},
                                             {3, 1, port, NULL},
                                             {4, 1, exporter_port(healthy), NULL}};
    struct buf out = {0};
    uint64_t start_ns = clock_now_ns(clock_system());
    metrics_merge(sources, 4, &out);
    assert_in_range(clock_now_ns(clock_system()) - start_ns, NS_PER_S, 5 * NS_PER_S);
    assert_text(&out, UP_HEADER "shardkv_replica_up{group=\"1\",server=\"g1-1\"} 0\n"
                                "shardkv_replica_up{group=\"2\",server=\"g2-1\"} 0\n"
                                "shardkv_replica_up{group=\"3\",server=\"g3-1\"} 0\n"
                                "shardkv_replica_up{group=\"4\",server=\"g4-1\"} 1\n"
                                "a{group=\"4\",server=\"g4-1\"} 1\n");
    close(silent);
    exporter_close(healthy);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_exposition_families_are_contiguous_with_one_header),
        cmocka_unit_test(test_exposition_existing_labels_are_not_repeated),
        cmocka_unit_test(test_exposition_conflicting_type_is_left_out),
        cmocka_unit_test(test_exposition_malformed_text_adds_nothing),
        cmocka_unit_test(test_merge_reports_which_sources_answered),
        cmocka_unit_test(test_merge_without_sources_is_empty),
        cmocka_unit_test(test_merge_silent_sources_share_one_deadline),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
