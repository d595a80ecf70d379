/* Counts the rows of a held shard while its reader goes through them, so that this replica need not read its disk a
 * second time for that. What is counted stands in the mark as if kv_marks.c had counted it, and either goes on where
 * the other stopped: pieces may be read twice, or left out, and others may count in between. */
#include "shardkv/machine/kv_machine_internal.h"

void kv__read_count_begin(struct kv_machine *machine, struct kv_mark *mark, struct bytes from,
                          struct kv_read_count *out)
{
    struct store_key next;
    struct store_key to;
    *out = (struct kv_read_count){0};
    pthread_mutex_lock(&machine->state_mutex);
    bool free = !mark->counted && !mark->counting;
    mark->counting = mark->counting || free;
    pthread_mutex_unlock(&machine->state_mutex);
    if (!free) {
        return;
    }
    kv__mark_next(machine, mark, &next, &to);
    int order = bytes_compare(from, store_key_view(&next));
    if (order > 0) { /* rows before it are not counted yet */
        pthread_mutex_lock(&machine->state_mutex);
        mark->counting = false;
        pthread_mutex_unlock(&machine->state_mutex);
        return;
    }
    *out = (struct kv_read_count){
        .machine = machine, .mark = mark, .sums = mark->sums, .passed = order == 0};
}

int kv__read_count_row(struct kv_read_count *count, struct bytes key, struct bytes value)
{
    struct kv_mark *mark = count->mark;
    if (mark == NULL) {
        return 0;
    }
    count->passed = count->passed || bytes_compare(key, buf_view(&mark->after)) > 0;
    if (!count->passed) {
        return 0;
    }
    buf_clear(&count->last);
    buf_append_bytes(&count->last, key);
    return kv__mark_count_row(count->machine, mark, &count->sums, key, value);
}

void kv__read_count_end(struct kv_machine *machine, struct kv_read_count *count, bool good,
                        bool whole)
{
    struct kv_mark *mark = count->mark;
    if (mark == NULL) {
        return;
    }
    if (good) {
        mark->sums = count->sums;
    }
    if (good && count->last.size > 0) {
        buf_clear(&mark->after);
        buf_append_bytes(&mark->after, buf_view(&count->last));
    }
    buf_deinit(&count->last);
    pthread_mutex_lock(&machine->state_mutex);
    mark->counting = false;
    mark->counted = good && whole;
    pthread_mutex_unlock(&machine->state_mutex);
}
