#include "client/router/read_span.h"

#include "base/min_max.h"
#include "base/mutant.h"

void read_overlap_add(struct read_overlap *overlap, struct read_span span)
{
    if (!overlap->has_spans) {
        *overlap = (struct read_overlap){.has_spans = true, .last_id = span.batch_id};
    }
    overlap->has_many_replies |= span.batch_id == 0 || span.batch_id != overlap->last_id;
    overlap->first_id = max_of(overlap->first_id, span.since_id != 0 ? span.since_id : UINT64_MAX);
    overlap->last_id = min_of(overlap->last_id, span.batch_id);
}

bool read_overlap_exists(const struct read_overlap *overlap)
{
    /* A replica of any version reads all gets of a batch at one log index. */
    return !overlap->has_many_replies || overlap->first_id <= overlap->last_id ||
           MUTANT(disjoint_reads_accepted);
}

void applied_history_add(struct applied_history *history, struct applied_report report)
{
    uint64_t newest = (history->count + APPLIED_HISTORY_LENGTH - 1) % APPLIED_HISTORY_LENGTH;
    if (report.index > history->reports[newest].index) {
        history->reports[history->count++ % APPLIED_HISTORY_LENGTH] = report;
    }
}

uint64_t applied_history_since(const struct applied_history *history, uint64_t index)
{
    uint64_t oldest = history->count - min_of(history->count, APPLIED_HISTORY_LENGTH);
    for (uint64_t i = oldest; i < history->count; i++) {
        const struct applied_report *report = &history->reports[i % APPLIED_HISTORY_LENGTH];
        if (report->index >= index) {
            return report->next_batch_id;
        }
    }
    return 0;
}
