/* See place.h: what all kinds of places share. */
#include "backup/storage/place.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static struct place *open_storage(const struct place_address *address, bool make, char *why,
                                  size_t why_size)
{
    if (strncmp(address->path, "s3://", 5) == 0) {
        if (strcspn(address->path + 5, ":@") < strcspn(address->path + 5, "/")) {
            (void)snprintf(why, why_size,
                           "an s3:// URL cannot have credentials or a port; use "
                           "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and --endpoint");
            return NULL;
        }
        return place_bucket_open(address, why, why_size);
    }
    if (address->endpoint != NULL) {
        (void)snprintf(why, why_size,
                       "--endpoint applies only to buckets, but %s is not of the form "
                       "s3://bucket/prefix",
                       address->path);
        return NULL;
    }
    return place_folder_open(address->path, make, why, why_size);
}

struct place *place_open(const struct place_address *address, bool make, char *why, size_t why_size)
{
    struct place *storage = open_storage(address, make, why, why_size);
    if (storage == NULL) {
        return NULL;
    }
    storage->fence = address->fence;
    return place_cipher_open(storage, address->key_file, why, why_size);
}

void place_close(struct place *place)
{
    if (place != NULL) {
        place->ops->close(place);
    }
}

bool place_fail(struct place *place, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(place->why, sizeof(place->why), format, arguments);
    va_end(arguments);
    return false;
}

bool place_read_all(struct place *place, const char *name, size_t bytes_max, struct buf *out)
{
    enum { STEP = 64 * 1024 };
    struct place_source *source = place->ops->read_open(place, name);
    if (source == NULL) {
        return false;
    }
    size_t start = out->size;
    int64_t got = STEP;
    while (got == STEP && out->size - start <= bytes_max) {
        got = place->ops->read(source, buf_reserve(out, STEP), STEP);
        out->size += got > 0 ? (size_t)got : 0;
    }
    place->ops->read_close(source);
    if (got >= 0 && out->size - start > bytes_max) {
        return place_fail(place, "the file is larger than %zu bytes", bytes_max);
    }
    return got >= 0;
}

void place_name(const char *folder, const char *name, char out[BACKUP_PATH_BYTES_MAX])
{
    (void)snprintf(out, BACKUP_PATH_BYTES_MAX, "%s%s%s", folder, folder[0] != '\0' ? "/" : "",
                   name);
}

void place_names_deinit(struct place_names *names)
{
    for (size_t i = 0; i < names->count; i++) {
        free(names->items[i]);
    }
    free(names->items);
    *names = (struct place_names){0};
}

void place_names_add(struct place_names *names, const char *name, bool folder)
{
    size_t size = strlen(name);
    char *copy = mem_alloc(size + 2);
    (void)snprintf(copy, size + 2, "%s%s", name, folder ? "/" : "");
    names->items = mem_realloc(names->items, (names->count + 1) * sizeof(*names->items));
    names->items[names->count++] = copy;
}

bool place_names_contain(const struct place_names *names, const char *name)
{
    for (size_t i = 0; i < names->count; i++) {
        if (strcmp(names->items[i], name) == 0) {
            return true;
        }
    }
    return false;
}

static int by_text(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

void place_names_sort(struct place_names *names)
{
    if (names->count > 1) {
        qsort(names->items, names->count, sizeof(*names->items), by_text);
    }
    size_t count = 0;
    for (size_t i = 0; i < names->count; i++) {
        if (count > 0 && strcmp(names->items[count - 1], names->items[i]) == 0) {
            free(names->items[i]);
        } else {
            names->items[count++] = names->items[i];
        }
    }
    names->count = count;
}
