#include "gateway/redis/import/batch.h"

#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/command.h"

#include <inttypes.h>
#include <stdio.h>

struct bytes batch_digits(char text[BATCH_DIGITS], int64_t value)
{
    return bytes_of(text, (size_t)snprintf(text, BATCH_DIGITS, "%" PRId64, value));
}

void batch_begin(struct buf *out, uint32_t db, size_t argc)
{
    put_u8(out, (uint8_t)db);
    put_varint(out, argc);
}

void batch_put(struct buf *out, uint32_t db, const struct bytes *argv, size_t argc)
{
    batch_begin(out, db, argc);
    for (size_t i = 0; i < argc; i++) {
        put_sized(out, argv[i]);
    }
}

struct batch_command batch_next(struct reader *reader)
{
    struct batch_command command = {.db = get_u8(reader)};
    uint64_t argc = get_varint(reader);
    for (size_t i = 0; i < argc && !reader->failed; i++) {
        struct bytes word = get_sized(reader, SIZE_MAX);
        if (i < BATCH_WORDS) {
            command.words[i] = word;
        }
    }
    return command;
}

bool word_is_in(struct bytes text, const char *words)
{
    char word[32];
    if (text.size + 3 > sizeof(word) || memchr(text.data, '\0', text.size) != NULL) {
        return false;
    }
    word[0] = ' ';
    memcpy(mempcpy(word + 1, text.data, text.size), " ", 2);
    return strcasestr(words, word) != NULL;
}

struct key_visit {
    uint32_t db;
    batch_key_fn visit;
    void *context;
};

static void visit_in_db(void *context, struct bytes key)
{
    const struct key_visit *visit = context;
    visit->visit(visit->context, visit->db, key);
}

void batch_visit_keys(uint32_t db, size_t argc, const struct bytes *argv, batch_key_fn visit,
                      void *context)
{
    const struct command *command = NULL;
    int64_t number = db;
    if (argc < 2) {
        return;
    }
    if (argc > 2 && (argument_is(argv[0], "move") || argument_is(argv[0], "copy"))) {
        bool moves = argument_is(argv[0], "move");
        for (size_t i = 2; i < argc; i++) {
            if (moves || (i > 3 && argument_is(argv[i - 1], "db"))) {
                (void)text_to_integer(argv[i], &number);
            }
        }
        visit(context, db, argv[1]);
        visit(context, (uint32_t)number, argv[moves ? 1 : 2]);
    } else if (argument_is(argv[0], "msetex") && text_to_integer(argv[1], &number)) {
        for (size_t i = 2; i < argc && number-- > 0; i += 2) {
            visit(context, db, argv[i]);
        }
    } else if (command_lookup(argc, argv, NULL, &command) == COMMAND_FOUND) {
        command_visit_keys(command, argc, argv, visit_in_db,
                           &(struct key_visit){db, visit, context});
    } else if (!argument_is(argv[0], "function")) {
        visit(context, db, argv[1]);
    }
}
