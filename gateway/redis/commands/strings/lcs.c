/* LCS: the longest common subsequence of two strings, by dynamic programming. It keeps one row of
 * lengths, and one bit for each pair of positions to trace the result back. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/strings/value.h"

#include <string.h>

enum {
    CELLS_MAX = STRING_BYTES_MAX / 4, /* Redis's limit, which also bounds the time */
    CELLS_PER_REPORT = 4096,
};

struct lcs_options {
    bool length;
    bool indexes;
    bool match_lengths;
    int64_t match_length_min;
};

/* A part of the result that is contiguous in both strings. */
struct lcs_match {
    size_t starts[2];
    size_t size;
};

struct lcs {
    struct bytes a;
    struct bytes b;
    uint32_t *row;
    uint8_t *skips_a; /* bit i * b.size + j: dropping a[i] is better than dropping b[j] */
    size_t length;
    uint8_t *text;
    struct lcs_match *matches; /* from last to first */
    size_t match_count;
};

static bool parse_options(struct call *call, struct lcs_options *options)
{
    for (size_t i = 3; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (argument_is(call->argv[i], "len")) {
            options->length = true;
        } else if (argument_is(call->argv[i], "idx")) {
            options->indexes = true;
        } else if (argument_is(call->argv[i], "withmatchlen")) {
            options->match_lengths = true;
        } else if (!argument_is(call->argv[i], "minmatchlen") || i + 1 == call->argc) {
            reply_error(call->reply, ERROR_SYNTAX);
            return false;
        } else if (!call_integer(call, ++i, &options->match_length_min)) {
            return false;
        }
    }
    if (options->length && options->indexes) {
        reply_error(call->reply,
                    "ERR If you want both the length and indexes, please just use IDX.");
        return false;
    }
    return true;
}

static void fill_table(struct lcs *lcs)
{
    uint32_t *row = lcs->row;
    fiber_fill(row, 0, (lcs->b.size + 1) * sizeof(*row));
    fiber_fill(lcs->skips_a, 0, lcs->a.size * lcs->b.size / 8 + 1);
    for (size_t i = 0, cell = 0; cell < lcs->a.size * lcs->b.size; i++) {
        uint32_t diagonal = 0;
        for (size_t j = 0; j < lcs->b.size; j++, cell++) {
            if (cell % CELLS_PER_REPORT == 0) {
                fiber_work(CELLS_PER_REPORT);
            }
            uint32_t above = row[j + 1];
            if (lcs->a.data[i] == lcs->b.data[j]) {
                row[j + 1] = diagonal + 1;
            } else if (above > row[j]) {
                lcs->skips_a[cell / 8] |= (uint8_t)(1U << cell % 8);
            } else {
                row[j + 1] = row[j];
            }
            diagonal = above;
        }
    }
    lcs->length = row[lcs->b.size];
}

static void trace_back(struct tx *tx, struct lcs *lcs, int64_t match_length_min)
{
    lcs->text = tx_scratch(tx, lcs->length, 1);
    lcs->matches = tx_scratch(tx, lcs->length, sizeof(*lcs->matches));
    size_t i = lcs->a.size;
    size_t j = lcs->b.size;
    for (size_t left = lcs->length; left > 0;) {
        fiber_work(1);
        size_t size = 0;
        for (; left > 0 && lcs->a.data[i - 1] == lcs->b.data[j - 1]; i--, j--, size++) {
            lcs->text[--left] = lcs->a.data[i - 1];
        }
        if (size == 0) {
            size_t cell = (i - 1) * lcs->b.size + j - 1;
            bool skips_a = (lcs->skips_a[cell / 8] >> cell % 8 & 1) != 0;
            i -= skips_a;
            j -= !skips_a;
        } else if ((int64_t)size >= match_length_min) {
            lcs->matches[lcs->match_count++] = (struct lcs_match){{i, j}, size};
        }
    }
}

static void reply_matches(struct reply *reply, const struct lcs *lcs, bool with_lengths)
{
    reply_map(reply, 2);
    reply_text(reply, "matches");
    reply_array(reply, lcs->match_count);
    for (size_t i = 0; i < lcs->match_count; i++) {
        const struct lcs_match *match = &lcs->matches[i];
        reply_array(reply, with_lengths ? 3 : 2);
        for (size_t side = 0; side < 2; side++) {
            reply_array(reply, 2);
            reply_integer(reply, (int64_t)match->starts[side]);
            reply_integer(reply, (int64_t)(match->starts[side] + match->size - 1));
        }
        if (with_lengths) {
            reply_integer(reply, (int64_t)match->size);
        }
    }
    reply_text(reply, "len");
    reply_integer(reply, (int64_t)lcs->length);
}

static void run_lcs(struct call *call)
{
    struct tx *tx = call->tx;
    struct object *strings[2];
    uint64_t cells = 1;
    for (size_t i = 0; i < 2; i++) {
        strings[i] = tx_get(tx, call->db, call->argv[1 + i]);
        if (strings[i]->type != OBJECT_STRING && strings[i]->type != OBJECT_NONE) {
            reply_error(call->reply, "ERR The specified keys must contain string values");
            return;
        }
        cells *= string_length(tx, strings[i]) + 1;
    }
    struct lcs_options options = {0};
    if (!parse_options(call, &options)) {
        return;
    }
    if (cells > CELLS_MAX) {
        reply_error(call->reply,
                    "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len");
        return;
    }
    struct lcs lcs = {.a = string_view(tx, strings[0]), .b = string_view(tx, strings[1])};
    lcs.row = tx_scratch(tx, lcs.b.size + 1, sizeof(*lcs.row));
    lcs.skips_a = tx_scratch(tx, cells / 8 + 1, 1);
    fill_table(&lcs);
    if (options.length) {
        reply_integer(call->reply, (int64_t)lcs.length);
        return;
    }
    trace_back(tx, &lcs, options.match_length_min);
    if (options.indexes) {
        reply_matches(call->reply, &lcs, options.match_lengths);
    } else {
        reply_bulk(call->reply, bytes_of(lcs.text, lcs.length));
    }
}

const struct command lcs_commands[] = {
    {"lcs", run_lcs, -3, COMMAND_READONLY, .keys = {1, 2, 1, 0}},
    {0},
};
