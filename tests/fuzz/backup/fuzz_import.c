/* Files for `shardctl load`. The first byte selects the format. Each row is within the limits, each
 * error has a message, and a load that resumes at a line gets the same rows from there on. */
#include "fuzz/fuzz.h"

#include "backup/formats/import/rows.h"

#include <sys/mman.h>
#include <unistd.h>

const size_t fuzz_input_bytes_max = 2048;

enum { STEPS_MAX = 4096 }; /* compressed input can have millions of rows */

struct load {
    enum rows_format format;
    uint64_t from_line;
    uint64_t record_from_line;
    /* Results: */
    struct buf record; /* the rows from record_from_line on */
    bool is_complete;
};

static void run_load(int fd, struct load *load)
{
    struct rows rows;
    struct jsonl_row row = {0};
    enum rows_step step = ROWS_ROW;
    uint64_t previous_line = 1;
    off_t offset = lseek(fd, 0, SEEK_SET);
    ASSERT(offset == 0);
    rows_open(&rows, fd, load->format, load->from_line, NULL);
    for (int i = 0; i < STEPS_MAX && (step == ROWS_ROW || step == ROWS_BAD); i++) {
        char why[512] = "";
        char note[ROWS_NOTE_BYTES_MAX];
        uint64_t line = 0;
        step = rows_next(&rows, &row, &line, why, sizeof(why));
        ASSERT(step == ROWS_ROW || step == ROWS_END || why[0] != '\0');
        while (rows_take_note(&rows, note)) {
            ASSERT(note[0] != '\0');
        }
        if (step != ROWS_ROW) {
            continue;
        }
        ASSERT_CMP(line, >=, previous_line);
        ASSERT_CMP(row.key.size, >, 0);
        ASSERT_CMP(row.key.size, <=, KEY_BYTES_MAX);
        ASSERT_CMP(row.value.size, <=, VALUE_BYTES_MAX);
        previous_line = line;
        if (line >= load->record_from_line) {
            put_varint(&load->record, line);
            put_sized(&load->record, buf_view(&row.key));
            put_sized(&load->record, buf_view(&row.value));
        }
    }
    load->is_complete = step == ROWS_END;
    jsonl_row_deinit(&row);
    rows_close(&rows);
}

void fuzz_one(struct bytes input)
{
    struct reader reader = reader_of(input);
    enum rows_format format = (enum rows_format)fuzz_choice(&reader, ROWS_ENV + 1);
    uint64_t line = 2 + fuzz_choice(&reader, 8);
    struct bytes file = fuzz_take(&reader, input.size);
    int fd = memfd_create("import", MFD_CLOEXEC);
    ASSERT(fd >= 0);
    ssize_t written = file.size > 0 ? write(fd, file.data, file.size) : 0;
    ASSERT(written == (ssize_t)file.size);

    struct load full = {.format = format, .from_line = 1, .record_from_line = line};
    struct load resumed = {.format = format, .from_line = line};
    run_load(fd, &full);
    if (full.is_complete) {
        run_load(fd, &resumed);
        ASSERT(resumed.is_complete);
        ASSERT(bytes_equal(buf_view(&full.record), buf_view(&resumed.record)));
    }
    buf_deinit(&full.record);
    buf_deinit(&resumed.record);
    (void)close(fd);
}

/* Each text is a seed twice: with its format, and with a format that must be guessed. The corpus has
 * compressed and UTF-16 files. */
bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const struct {
        enum rows_format format;
        const char *text;
    } seeds[] = {
        {ROWS_JSONL, "{\"key\":\"a\",\"value\":\"\\u00e9\",\"ttl_ms\":500}\n\n"
                     "{\"key_base64\":\"AP8=\",\"value\":1.5,\"other\":[1]}\n"},
        {ROWS_JSON, "[\n{\"key\": \"a\",\n \"value\": \"}\"},\n{\"key\":\"b\",\"value\":true}]"},
        {ROWS_ETCD, "{\"header\":{\"revision\":3},\"kvs\":[{\"key\":\"YQ==\",\"mod_revision\":2,"
                    "\"value\":\"Yg==\"},\n{\"key\":\"Yw==\",\"lease\":7}],\"count\":2}"},
        {ROWS_CONSUL, "[{\"key\":\"a\",\"flags\":0,\"value\":\"Yg==\"},\n"
                      "{\"key\":\"b/\",\"flags\":1,\"value\":null}]"},
        {ROWS_CSV, "key,value,ttl_ms,other\r\na,\"b,\"\"c\"\"\nd\",100,x\r\ne,,,\r\n"},
        {ROWS_CSV, "\xef\xbb\xbfkey_base64; value\nAP8=; b\nYQ==; c\n"},
        {ROWS_TSV, "key\tvalue\na\tb\nc\t\"d\te\"\n"},
        {ROWS_POSTGRES, "key\tvalue\na\\tb\t\\101\\x42\\n\nc\t\\N\n\\.\n"},
        {ROWS_MYSQL, "key\tvalue\na\tb\\\nc\\0\\Z\nd\t\\N\n"},
        {ROWS_PROPERTIES, "! note\na.b : c\\\n  d\ne\\ f=\\u00e9\\ud83d\\ude00\ng h\n"},
        {ROWS_ENV, "# note\nexport A=b # why\nC=\"d\\n\ne\"\nF='g'\n"},
    };
    if (index / 2 >= sizeof(seeds) / sizeof(seeds[0])) {
        return false;
    }
    put_u8(out, (uint8_t)(index % 2 == 0 ? seeds[index / 2].format : ROWS_AUTO));
    put_u8(out, (uint8_t)(index % 2));
    buf_append_bytes(out, bytes_of_string(seeds[index / 2].text));
    return true;
}
