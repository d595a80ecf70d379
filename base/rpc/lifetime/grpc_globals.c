/* See grpc_globals.h. */
#include "base/rpc/lifetime/grpc_globals.h"

#include "base/bytes.h"

#include <link.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/* How the file names begin: gRPC's two libraries, OpenSSL's two, then gRPC's other stateful
 * dependencies. Any part of Abseil may be in the middle of a one-time initialization. */
static const char *const libraries[] = {
    "libgrpc.", "libgpr.", "libssl.", "libcrypto.", "libaddress_sorting.", "libabsl_",
};
enum {
    GRPC_LIBRARY_COUNT = 2,
    OPENSSL_END = 4,
    LIBRARY_COUNT = sizeof(libraries) / sizeof(libraries[0])
};

struct segment {
    struct segment *next;
    void *address;
    size_t size;
    size_t library; /* index in `libraries` */
    uint8_t saved[];
};

static struct segment *segments;
static bool is_saved;
/* Of the file names. The Python wheel has private copies (client/python/bundle_libraries.py). */
static const char *prefix = "shardkv-";

static bool starts_with(const char *text, const char *start)
{
    return strncmp(text, start, strlen(start)) == 0;
}

/* Returns the index in `libraries`, or LIBRARY_COUNT. */
static size_t find_library(const char *path)
{
    const char *name = basename(path);
    if (!starts_with(name, prefix)) {
        return LIBRARY_COUNT;
    }
    name += strlen(prefix);
    if (starts_with(name, "libabsl_flags") || starts_with(name, "libabsl_log")) {
        return LIBRARY_COUNT; /* they hold the application's settings */
    }
    for (size_t i = 0; i < LIBRARY_COUNT; i++) {
        if (starts_with(name, libraries[i])) {
            return i;
        }
    }
    return LIBRARY_COUNT;
}

static bool is_openssl(size_t library)
{
    return library >= GRPC_LIBRARY_COUNT && library < OPENSSL_END;
}

static void save_segment(size_t library, uintptr_t begin, uintptr_t end)
{
    struct segment *segment = mem_alloc(sizeof(*segment) + (end - begin));
    segment->library = library;
    segment->next = segments;
    segment->address = (void *)begin; /* NOLINT(performance-no-int-to-ptr): from the ELF header */
    segment->size = end - begin;
    memcpy(segment->saved, segment->address, segment->size);
    segments = segment;
}

/* Saves the writable segments, except the part that the loader has made read-only (RELRO). */
static void save_library(const struct dl_phdr_info *library, size_t index)
{
    uintptr_t relro_begin = 0;
    uintptr_t relro_end = 0;
    for (size_t i = 0; i < library->dlpi_phnum; i++) {
        if (library->dlpi_phdr[i].p_type == PT_GNU_RELRO) {
            relro_begin = library->dlpi_phdr[i].p_vaddr;
            relro_end = relro_begin + library->dlpi_phdr[i].p_memsz;
        }
    }
    for (size_t i = 0; i < library->dlpi_phnum; i++) {
        const ElfW(Phdr) *header = &library->dlpi_phdr[i];
        uintptr_t begin = header->p_vaddr;
        uintptr_t end = begin + header->p_memsz;
        if (relro_begin < end && begin < relro_end) {
            begin = relro_end;
        }
        if (header->p_type == PT_LOAD && (header->p_flags & PF_W) != 0 && begin < end) {
            save_segment(index, library->dlpi_addr + begin, library->dlpi_addr + end);
        }
    }
}

static int visit_library(struct dl_phdr_info *library, size_t size, void *context)
{
    (void)size;
    unsigned *grpc_count = context;
    size_t index = find_library(library->dlpi_name);
    if (index < LIBRARY_COUNT) {
        save_library(library, index);
        *grpc_count += index < GRPC_LIBRARY_COUNT;
    }
    return 0;
}

void rpc__grpc_globals_save(void)
{
    unsigned grpc_count = 0;
    (void)dl_iterate_phdr(visit_library, &grpc_count);
    if (grpc_count == 0) {
        prefix = "";
        (void)dl_iterate_phdr(visit_library, &grpc_count);
    }
    is_saved = grpc_count == GRPC_LIBRARY_COUNT;
}

static bool links_openssl(const struct link_map *object)
{
    uintptr_t strings = 0;
    for (const ElfW(Dyn) *entry = object->l_ld; entry->d_tag != DT_NULL; entry++) {
        strings = entry->d_tag == DT_STRTAB ? entry->d_un.d_ptr : strings;
    }
    strings += strings < object->l_addr ? object->l_addr : 0; /* not relocated on every platform */
    for (const ElfW(Dyn) *entry = object->l_ld; entry->d_tag != DT_NULL; entry++) {
        /* NOLINTNEXTLINE(performance-no-int-to-ptr): from the dynamic section */
        const char *name = (const char *)(strings + entry->d_un.d_val);
        if (entry->d_tag == DT_NEEDED && is_openssl(find_library(name))) {
            return true;
        }
    }
    return false;
}

/* Avoids dl_iterate_phdr, whose lock a child may inherit. */
static bool application_uses_openssl(void)
{
    for (const struct link_map *at = _r_debug.r_map; at != NULL; at = at->l_next) {
        if (at->l_ld != NULL && find_library(at->l_name) == LIBRARY_COUNT && links_openssl(at)) {
            return true;
        }
    }
    return false;
}

bool rpc__grpc_globals_restore(void)
{
    bool keep_openssl = application_uses_openssl();
    for (const struct segment *at = segments; is_saved && at != NULL; at = at->next) {
        if (!keep_openssl || !is_openssl(at->library)) {
            memcpy(at->address, at->saved, at->size);
        }
    }
    return is_saved;
}
