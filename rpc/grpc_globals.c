/* See grpc_globals.h. */
#include "rpc/grpc_globals.h"

#include "base/bytes.h"

#include <link.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/* gRPC's two libraries, then dependencies with global state or locks that gRPC's threads use. */
static const char *const libraries[] = {
    "libgrpc",
    "libgpr",
    "libaddress_sorting",           /* aborts if it is initialized twice */
    "libabsl_vlog_config_internal", /* has a linked list through gRPC's variables */
    "libabsl_synchronization",
    "libabsl_graphcycles_internal",
    "libabsl_malloc_internal",
    "libabsl_random_internal_pool_urbg",
    "libabsl_random_internal_entropy_pool",
    "libabsl_cordz_handle",
    "libabsl_cordz_info",
    "libabsl_time",
};
enum { GRPC_LIBRARY_COUNT = 2 };

struct segment {
    struct segment *next;
    void *address;
    size_t size;
    uint8_t saved[];
};

static struct segment *segments;
static bool is_saved;

static void save_segment(uintptr_t begin, uintptr_t end)
{
    struct segment *segment = mem_alloc(sizeof(*segment) + (end - begin));
    segment->next = segments;
    segment->address = (void *)begin; /* NOLINT(performance-no-int-to-ptr): from the ELF header */
    segment->size = end - begin;
    memcpy(segment->saved, segment->address, segment->size);
    segments = segment;
}

/* Saves the writable segments, except the part that the loader has made read-only (RELRO). */
static void save_library(const struct dl_phdr_info *library)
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
            save_segment(library->dlpi_addr + begin, library->dlpi_addr + end);
        }
    }
}

struct search {
    const char *prefix; /* of the file names */
    unsigned grpc_count;
};

static int visit_library(struct dl_phdr_info *library, size_t size, void *context)
{
    (void)size;
    struct search *search = context;
    const char *name = basename(library->dlpi_name);
    if (strncmp(name, search->prefix, strlen(search->prefix)) != 0) {
        return 0;
    }
    name += strlen(search->prefix);
    for (size_t i = 0; i < sizeof(libraries) / sizeof(libraries[0]); i++) {
        size_t length = strlen(libraries[i]);
        if (strncmp(name, libraries[i], length) == 0 && name[length] == '.') {
            save_library(library);
            search->grpc_count += i < GRPC_LIBRARY_COUNT;
        }
    }
    return 0;
}

void rpc__grpc_globals_save(void)
{
    /* The Python wheel has private copies of the libraries (client/python/bundle_libraries.py). */
    struct search search = {.prefix = "shardkv-"};
    (void)dl_iterate_phdr(visit_library, &search);
    if (search.grpc_count == 0) {
        search.prefix = "";
        (void)dl_iterate_phdr(visit_library, &search);
    }
    is_saved = search.grpc_count == GRPC_LIBRARY_COUNT;
}

bool rpc__grpc_globals_restore(void)
{
    for (const struct segment *at = segments; is_saved && at != NULL; at = at->next) {
        memcpy(at->address, at->saved, at->size);
    }
    return is_saved;
}
