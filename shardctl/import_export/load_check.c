/* See load_check.h. */
#include "shardctl/import_export/load_check.h"

#include "proto/keys/gateway_keys.h"

#include <errno.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

bool load_check_key(struct bytes key, char *why, size_t why_size)
{
    const struct gateway_keys *reserved = gateway_keys_find(key);
    if (reserved != NULL) {
        (void)snprintf(why, why_size, "%s. With --keep-going, load writes only the other rows",
                       reserved->refusal);
    }
    return reserved == NULL;
}

/* Invalid rows pass: the load stops at the first one, and can be resumed there. */
static bool check_rows(struct rows *trial, bool keep_going, char why[LOAD_CHECK_WHY_BYTES])
{
    struct jsonl_row row = {0};
    char reason[ROWS_NOTE_BYTES_MAX];
    uint64_t line = 1;
    enum rows_step step = ROWS_ROW;
    bool passes = true;
    while (passes && (step == ROWS_ROW || step == ROWS_BAD)) {
        step = rows_next(trial, &row, &line, reason, sizeof(reason));
        passes = step == ROWS_ROW
                     ? keep_going || load_check_key(buf_view(&row.key), reason, sizeof(reason))
                     : !trial->is_partial;
    }
    if (!passes) {
        (void)snprintf(why, LOAD_CHECK_WHY_BYTES, "line %llu: %s", (unsigned long long)line,
                       reason);
    }
    jsonl_row_deinit(&row);
    return passes;
}

bool load_check_file(struct rows *input, bool keep_going, char why[LOAD_CHECK_WHY_BYTES])
{
    int fd = input->source.fd;
    struct stat status;
    off_t start = lseek(fd, 0, SEEK_CUR);
    if (start < 0 || fstat(fd, &status) != 0 || !S_ISREG(status.st_mode)) {
        return true;
    }
    struct rows trial = *input; /* it owns no memory before it is read */
    bool passes = check_rows(&trial, keep_going, why);
    bool is_verified = trial.source.ended && trial.source.error == 0;
    rows_close(&trial);
    if (lseek(fd, start, SEEK_SET) != start) {
        (void)snprintf(why, LOAD_CHECK_WHY_BYTES, "cannot rewind the input: %s", strerror(errno));
        return false;
    }
    if (passes && !is_verified) {
        source_verify(&input->source);
    }
    return passes;
}
