/* Compares function libraries by their code. Those of a Redis Cluster are the union of its nodes'. */
#include "gateway/redis/import/internal.h"

#include "base/codec.h"

static bool has_code(const struct buf *codes, struct bytes code)
{
    for (struct reader reader = reader_of(buf_view(codes)); reader_left(&reader) > 0;) {
        if (bytes_equal(get_sized(&reader, SIZE_MAX), code)) {
            return true;
        }
    }
    return false;
}

void import__add_library(struct import *import, struct bytes code)
{
    if (!has_code(&import->libraries, code)) {
        put_sized(&import->libraries, code);
    }
}

void import__read_libraries(struct import *import)
{
    buf_clear(&import->libraries);
    for (size_t i = 0; i < import->sources.count; i++) {
        struct remote *remote = import->sources.items[i].remote;
        remote_send(remote, "INFO memory");
        if (info_number(remote_read_as(remote, REDIS_REPLY_STRING)->str,
                        "\nnumber_of_libraries:") == 0) {
            continue;
        }
        remote_send(remote, IMPORT_LIST_LIBRARIES);
        const redisReply *list = remote_read(remote);
        if (list->type == REDIS_REPLY_ERROR) {
            import__report_library_loss(import, list->str);
        }
        for (size_t k = 0; k < list->elements; k++) {
            import__add_library(import, remote_text_of(list->element[k], "library_code"));
        }
    }
}

void import__report_library_loss(struct import *import, const char *reason)
{
    char text[512];
    (void)snprintf(text, sizeof(text), "function libraries: not copied: %s", reason);
    import__report_server_loss(import, text);
}

struct library_differences import__compare_libraries(const struct import *import,
                                                     const redisReply *list, struct buf *commands)
{
    struct library_differences found = {0};
    if (import->keeps_libraries && import->libraries.size == 0) {
        return found;
    }
    struct buf present = {0};
    for (size_t i = 0; i < list->elements; i++) {
        struct bytes code = remote_text_of(list->element[i], "library_code");
        put_sized(&present, code);
        if (!has_code(&import->libraries, code)) {
            found.surplus_count++;
            BATCH_PUT(commands, 0, WORD("FUNCTION"), WORD("DELETE"),
                      remote_text_of(list->element[i], "library_name"));
        }
    }
    for (struct reader codes = reader_of(buf_view(&import->libraries)); reader_left(&codes) > 0;) {
        struct bytes code = get_sized(&codes, SIZE_MAX);
        if (!has_code(&present, code)) {
            found.missing_count++;
            BATCH_PUT(commands, 0, WORD("FUNCTION"), WORD("LOAD"), code);
        }
    }
    buf_deinit(&present);
    return found;
}

struct library_differences import__check_libraries(struct import *import, bool copies)
{
    struct buf commands = {0};
    remote_send(import->target, IMPORT_LIST_LIBRARIES);
    struct library_differences found =
        import__compare_libraries(import, remote_read(import->target), &commands);
    for (struct reader reader = reader_of(buf_view(&commands));
         copies && reader_left(&reader) > 0;) {
        struct batch_command command = batch_next(&reader);
        remote_send(import->target, "FUNCTION %b %b", BINARY(command.words[1]),
                    BINARY(command.words[2]));
        const redisReply *reply = remote_read(import->target);
        if (reply->type == REDIS_REPLY_ERROR) {
            import__report_library_loss(import, reply->str);
        }
    }
    buf_deinit(&commands);
    return found;
}
