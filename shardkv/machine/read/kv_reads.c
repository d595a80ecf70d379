/* Reads of one moment, gathered so that their rows are looked up together by several threads. All
 * of it happens within one read job of the apply thread: between the first callback and reads_end
 * nothing is applied, so it makes no difference when in that time a row is looked up. Whether a
 * read may be answered at all is decided when its turn comes, as ever. */
#include "shardkv/machine/kv_machine_internal.h"

#include "proto/command.h"

#include <stdlib.h>

static struct row_lookup *add_lookup(struct gathered_reads *reads)
{
    if (reads->lookup_count == reads->lookup_capacity) {
        reads->lookup_capacity = reads->lookup_capacity == 0 ? 64 : reads->lookup_capacity * 2;
        reads->lookups =
            mem_realloc(reads->lookups, reads->lookup_capacity * sizeof(reads->lookups[0]));
    }
    return &reads->lookups[reads->lookup_count++];
}

/* One lookup for each operation that kv_machine_read will find in it, in the same order. */
static void add_lookups(struct kv_machine *machine, struct bytes block)
{
    struct gathered_reads *reads = &machine->reads;
    struct block_reader reader;
    if (block_open(block, &reader) != 0) {
        return;
    }
    for (uint32_t i = 0; i < reader.header.count && reads->lookup_count < ROW_LOOKUPS_MAX; i++) {
        struct op op;
        if (block_next(&reader, &op) == 0) {
            *add_lookup(reads) =
                (struct row_lookup){.shard = kv__data_shard(machine, op.shard), .key = op.key};
        }
    }
}

static void release_rest(struct kv_machine *machine, struct row_lookup *from,
                         const struct row_lookup *end)
{
    for (; from < end; from++) {
        if (from->done && from->error == 0) {
            machine->store.ops->value_release(machine->store.store, &from->value);
        }
    }
}

static void run_gathered(struct kv_machine *machine)
{
    struct gathered_reads *reads = &machine->reads;
    if (reads->count == 0) {
        return;
    }
    row_readers_run(machine->readers, reads->lookups, reads->lookup_count);
    struct row_lookup *at = reads->lookups;
    for (size_t i = 0; i < reads->count; i++) {
        struct gathered_read *read = &reads->reads[i];
        struct row_lookup *end = at + read->lookup_count;
        reads->next = at;
        reads->next_end = end;
        read->serve(read->context, 0); /* which may also have thought better of it */
        release_rest(machine, at, end);
        at = end;
    }
    reads->next = NULL;
    reads->next_end = NULL;
    reads->count = 0;
    reads->lookup_count = 0;
}

void kv_machine_read_soon(struct kv_machine *machine, struct bytes block, kv_read_fn serve,
                          void *context)
{
    struct gathered_reads *reads = &machine->reads;
    if (machine->readers == NULL || !row_readers_wanted(machine->readers)) {
        serve(context, 0);
        return;
    }
    if (reads->count == reads->capacity) {
        reads->capacity = reads->capacity == 0 ? 16 : reads->capacity * 2;
        reads->reads = mem_realloc(reads->reads, reads->capacity * sizeof(reads->reads[0]));
    }
    size_t before = reads->lookup_count;
    add_lookups(machine, block);
    reads->reads[reads->count++] = (struct gathered_read){
        .serve = serve, .context = context, .lookup_count = reads->lookup_count - before};
    if (reads->lookup_count == ROW_LOOKUPS_MAX) {
        run_gathered(machine);
    }
}

struct row_lookup *kv__reads_next(struct kv_machine *machine)
{
    struct gathered_reads *reads = &machine->reads;
    return reads->next == reads->next_end ? NULL : reads->next++;
}

uint64_t kv__lookup_begin(struct kv_machine *machine)
{
    const struct row_readers *readers = machine->readers;
    if (readers == NULL) {
        return 0;
    }
    machine->reads.single_count++;
    return machine->reads.single_count == 2 ? row_readers_now_ns(readers) : 0;
}

void kv__lookup_end(struct kv_machine *machine, uint64_t begun_ns)
{
    if (begun_ns != 0) {
        row_readers_note(machine->readers, row_readers_now_ns(machine->readers) - begun_ns);
    }
}

void kv__reads_end(void *sm)
{
    struct kv_machine *machine = sm;
    run_gathered(machine);
    machine->reads.single_count = 0;
}

int kv__reads_init(struct kv_machine *machine)
{
    return machine->options.reads_together
               ? row_readers_create(&machine->store, machine->options.readers, &machine->readers)
               : 0;
}

void kv__reads_deinit(struct kv_machine *machine)
{
    row_readers_destroy(machine->readers);
    free(machine->reads.reads);
    free(machine->reads.lookups);
}
