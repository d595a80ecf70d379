/* See memory_place.h. */
#include "fuzz/backup/memory_place.h"

#include "fuzz/fuzz.h"

#include <string.h>

static struct place_source *memory_read_open(struct place *place, const char *name)
{
    (void)name;
    struct memory_place *memory = (struct memory_place *)place;
    memory->source = (struct place_source){place, reader_left(&memory->input)};
    return &memory->source;
}

static int64_t memory_read(struct place_source *source, void *out, size_t size)
{
    struct bytes bytes = fuzz_take(&((struct memory_place *)source->place)->input, size);
    if (bytes.size > 0) {
        memcpy(out, bytes.data, bytes.size);
    }
    return (int64_t)bytes.size;
}

static void memory_read_close(struct place_source *source)
{
    (void)source;
}

static struct place_sink *memory_write_open(struct place *place, const char *name)
{
    (void)name;
    struct memory_place *memory = (struct memory_place *)place;
    memory->sink.place = place;
    return &memory->sink;
}

static bool memory_write(struct place_sink *sink, struct bytes bytes)
{
    buf_append_bytes(((struct memory_place *)sink->place)->output, bytes);
    return true;
}

static bool memory_write_close(struct place_sink *sink, bool complete)
{
    (void)sink;
    return complete;
}

static bool memory_sync(struct place_sink *sink)
{
    (void)sink;
    return true;
}

static void memory_close(struct place *place)
{
    (void)place;
}

struct memory_place memory_place_of(struct bytes input, struct buf *output)
{
    static const struct place_ops ops = {.read_open = memory_read_open,
                                         .read = memory_read,
                                         .read_close = memory_read_close,
                                         .write_open = memory_write_open,
                                         .write = memory_write,
                                         .sync = memory_sync,
                                         .write_close = memory_write_close,
                                         .close = memory_close};
    return (struct memory_place){.place.ops = &ops, .input = reader_of(input), .output = output};
}
