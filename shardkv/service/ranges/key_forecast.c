/* See key_forecast.h. Keys are read as numbers, whose digits are the bytes of one alphabet. Other
 * bytes are separators. Byte arithmetic would not do: a decimal counter skips from "19" to "20". */
#include "shardkv/service/ranges/key_forecast.h"

#include <stdlib.h>
#include <string.h>

enum {
    ALPHABET_BYTES = 3, /* that decide the alphabet; later ones may belong to another field */
    DISTANCE_MIN = 100, /* further digits add no useful precision */
    STEP_MIN = 3,       /* in the result's last digit, so that rounding adds at most a third */
};

/* NULL stands for all bytes. */
static const char *const alphabets[] = {
    "0123456789",
    "0123456789abcdef",
    "0123456789ABCDEF",
    "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ",
    "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz",
    NULL};

static int64_t radix_of(const char *alphabet)
{
    return alphabet != NULL ? (int64_t)strlen(alphabet) : UINT8_MAX + 1;
}

/* Returns -1 for a separator, and past the key's end. */
static int64_t digit_at(const char *alphabet, struct bytes key, size_t at)
{
    if (at >= key.size || alphabet == NULL) {
        return at < key.size ? key.data[at] : -1;
    }
    const char *found = key.data[at] != 0 ? strchr(alphabet, key.data[at]) : NULL;
    return found != NULL ? found - alphabet : -1;
}

/* The smallest alphabet with each byte that varies among the first ones from `from`. */
static const char *choose_alphabet(struct load_samples writes, size_t from)
{
    struct bytes last = blob_view(writes.items[writes.count - 1].key);
    const char *const *alphabet = alphabets;
    for (size_t i = 0; i < writes.count; i++) {
        struct bytes key = blob_view(writes.items[i].key);
        for (size_t at = from; at < from + ALPHABET_BYTES && at < key.size && at < last.size;
             at++) {
            while (key.data[at] != last.data[at] &&
                   (digit_at(*alphabet, key, at) < 0 || digit_at(*alphabet, last, at) < 0)) {
                alphabet++;
            }
        }
    }
    return *alphabet;
}

static int64_t extrapolate(int64_t distance, uint64_t elapsed_ns, uint64_t lead_ns)
{
    return distance * (int64_t)(lead_ns / NS_PER_MS) / (int64_t)(elapsed_ns / NS_PER_MS + 1);
}

/* Adds `step` to the last digit, and drops the digits that are small beside it. Returns false if the
 * number overflows. */
static bool add_step(const char *alphabet, int64_t step, struct buf *key)
{
    int64_t radix = radix_of(alphabet);
    for (; key->size > 0; key->size--) {
        if (digit_at(alphabet, buf_view(key), key->size - 1) >= 0) {
            if (llabs(step) < STEP_MIN * radix) {
                break;
            }
            step /= radix;
        }
    }
    step += step > 0; /* dropping digits has rounded the key down */
    for (size_t at = key->size; at-- > 0 && step != 0;) {
        int64_t digit = digit_at(alphabet, buf_view(key), at);
        if (digit >= 0) {
            int64_t sum = ((digit + step) % radix + radix) % radix;
            key->data[at] = alphabet != NULL ? (uint8_t)alphabet[sum] : (uint8_t)sum;
            step = (digit + step - sum) / radix;
        }
    }
    return step == 0;
}

struct bytes key_forecast(struct load_samples writes, uint64_t lead_ns, struct buf *storage)
{
    const struct load_sample *points[] = {&writes.items[0], &writes.items[writes.count / 2],
                                          &writes.items[writes.count - 1]};
    struct bytes first = blob_view(points[0]->key);
    struct bytes middle = blob_view(points[1]->key);
    struct bytes last = blob_view(points[2]->key);
    size_t at = 0;
    while (at < first.size && at < last.size && first.data[at] == last.data[at]) {
        at++;
    }
    const char *alphabet = choose_alphabet(writes, at);
    int64_t early = 0, late = 0;
    for (; at < last.size && (llabs(early) < DISTANCE_MIN || llabs(late) < DISTANCE_MIN) &&
           llabs(early) + llabs(late) < INT32_MAX;
         at++) {
        if (digit_at(alphabet, last, at) >= 0) {
            int64_t digit = digit_at(alphabet, middle, at);
            early = early * radix_of(alphabet) + digit - digit_at(alphabet, first, at);
            late = late * radix_of(alphabet) + digit_at(alphabet, last, at) - digit;
        }
    }
    early = extrapolate(early, points[1]->at_ns - points[0]->at_ns, lead_ns);
    late = extrapolate(late, points[2]->at_ns - points[1]->at_ns, lead_ns);
    /* A jump, as from 12:59:59 to 13:00:00, exaggerates the speed in one half only. */
    int64_t step = llabs(early) < llabs(late) ? early : late;
    buf_clear(storage);
    buf_append(storage, last.data, at);
    return step != 0 && add_step(alphabet, step, storage) ? buf_view(storage) : BYTES_EMPTY;
}
