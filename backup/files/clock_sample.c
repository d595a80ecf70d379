/* See clock_sample.h. */
#include "backup/files/clock_sample.h"

const struct clock_sample *clock_samples_find(const struct clock_samples *samples, uint64_t group,
                                              uint64_t term)
{
    for (size_t i = 0; i < samples->list.count; i++) {
        const struct clock_sample *sample = &samples->list.items[i];
        if (sample->group == group && sample->stamp.term == term) {
            return sample;
        }
    }
    return NULL;
}

void clock_samples_set(struct clock_samples *samples, const struct clock_sample *sample)
{
    for (size_t i = 0; i < samples->list.count; i++) {
        if (samples->list.items[i].group == sample->group) {
            samples->list.items[i] = *sample;
            return;
        }
    }
    ARRAY_PUSH(&samples->list, *sample);
}

void clock_samples_copy(const struct clock_samples *samples, struct clock_samples *out)
{
    out->list.count = 0;
    out->unsupported = samples->unsupported;
    for (size_t i = 0; i < samples->list.count; i++) {
        ARRAY_PUSH(&out->list, samples->list.items[i]);
    }
}
