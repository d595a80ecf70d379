/* --from-rdb. The files are read twice, so that a corrupt one leaves the target unchanged. */
#include "gateway/redis/import/replica/load.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

struct rdb_file {
    const char *path;
    int fd;
};

static ssize_t read_file(void *context, uint8_t *data, size_t size)
{
    return read(((const struct rdb_file *)context)->fd, data, size);
}

static struct rdb_file open_valid(struct import *import, const char *path)
{
    struct rdb_file file = {path, open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)};
    struct stat status;
    if (file.fd < 0 || fstat(file.fd, &status) != 0) {
        remote_throw("cannot open '%s': %s", path, strerror(errno));
    }
    if (!S_ISREG(status.st_mode)) {
        remote_throw("%s is not a regular file", path);
    }
    struct rdb_reader *reader = rdb_reader_create((struct rdb_source){read_file, &file, false});
    for (struct rdb_record record = {0}; record.kind != RDB_END;) {
        if (!rdb_reader_next(reader, &record)) {
            remote_throw("%s: %s; nothing was copied", path, rdb_reader_error(reader));
        }
        if (record.kind == RDB_FUNCTION) {
            import__add_library(import, record.text);
        }
    }
    rdb_reader_destroy(reader);
    (void)lseek(file.fd, 0, SEEK_SET);
    return file;
}

bool import__load_files(struct import *import)
{
    ARRAY(struct rdb_file) files = {0};
    char *paths = mem_strdup(import->files);
    for (char *rest = paths; rest != NULL;) {
        ARRAY_PUSH(&files, open_valid(import, strsep(&rest, ",")));
    }
    struct import_writer writer;
    struct snapshot_load load;
    writer_open(&writer, import);
    if (!import->replaces &&
        (!writer_is_empty(&writer) || import__check_libraries(import, false).surplus_count > 0)) {
        remote_fail(import->target, "it is not empty, so nothing was copied; --replace overwrites "
                                    "or deletes all its keys");
    }
    writer_claim(&writer);
    import_checkpoint_decode(&writer.checkpoint, BYTES_EMPTY);
    writer_commit(&writer);
    writer_begin(&writer);
    load_begin(&load, &writer);
    for (size_t i = 0; i < files.count; i++) {
        struct rdb_file *file = &files.items[i];
        load_snapshot(&load, (struct rdb_source){read_file, file, false}, file->path);
        close(file->fd);
    }
    load_end(&load, NULL, NULL);
    writer_copy_libraries(&writer);
    writer_close(&writer);
    ARRAY_DEINIT(&files);
    free(paths);
    return import__summarize_losses(import);
}
