/* The metrics of two replicas, separated by a form feed. A rejected text adds nothing. The merged text
 * is valid and labels each sample, so merging it again adds and loses nothing. */
#include "fuzz/fuzz.h"

#include "node/web/exposition.h"

#include <string.h>

const size_t fuzz_input_bytes_max = 2048;

static void add(struct exposition *merged, struct bytes text,
                const struct exposition_labels *labels)
{
    struct buf before = {0};
    struct buf after = {0};
    exposition_write(merged, &before);
    if (!exposition_add(merged, text, labels)) {
        exposition_write(merged, &after);
        ASSERT(bytes_equal(buf_view(&before), buf_view(&after)));
    }
    buf_deinit(&before);
    buf_deinit(&after);
}

static size_t count_samples(struct bytes text)
{
    size_t count = 0;
    for (size_t i = 0; i < text.size; i++) {
        count += (i == 0 || text.data[i - 1] == '\n') && text.data[i] != '#';
    }
    return count;
}

void fuzz_one(struct bytes input)
{
    const uint8_t *separator = input.size > 0 ? memchr(input.data, '\f', input.size) : NULL;
    struct reader reader = reader_of(input);
    struct exposition merged = {0};
    struct buf text = {0};
    add(&merged,
        fuzz_take(&reader, separator != NULL ? (size_t)(separator - input.data) : SIZE_MAX),
        &(struct exposition_labels){"1", "g1-1"});
    (void)get_u8(&reader);
    add(&merged, fuzz_take(&reader, SIZE_MAX), &(struct exposition_labels){"0", "c2"});
    exposition_write(&merged, &text);

    /* These labels would make the text longer if a sample lacked one. */
    struct exposition remerged = {0};
    struct buf again = {0};
    bool is_valid =
        exposition_add(&remerged, buf_view(&text), &(struct exposition_labels){"x", "y"});
    ASSERT(is_valid);
    exposition_write(&remerged, &again);
    ASSERT_CMP(count_samples(buf_view(&again)), ==, count_samples(buf_view(&text)));
    ASSERT_CMP(again.size, ==, text.size);
    exposition_deinit(&merged);
    exposition_deinit(&remerged);
    buf_deinit(&text);
    buf_deinit(&again);
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const char *const texts[] = {
        ("# HELP calls_total Calls.\n# TYPE calls_total counter\n"
         "calls_total{method=\"a\\\"b\",code=\"OK\"} 12\n\n# a comment\nup 1\n"),
        "# TYPE wait histogram\nwait_bucket{le=\"+Inf\"} 3\nwait_sum 1.5e-3\nwait_count 3\n",
        "# TYPE calls_total gauge\ncalls_total{group=\"2\",server=\"g2-1\"} NaN\nwait{} -Inf\n",
    };
    enum { COUNT = sizeof(texts) / sizeof(texts[0]) };
    if (index >= COUNT * COUNT) {
        return false;
    }
    buf_printf(out, "%s\f%s", texts[index / COUNT], texts[index % COUNT]);
    return true;
}
