/* The commands incr and decr. Thread: main. */
#include "proto/counter.h"
#include "shardctl/keys/kv.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

struct counter_flags {
    bool hex;
    bool base64;
    bool keep_ttl;
    uint64_t ttl_ns;
};

/* As ctl_parse, but a negative number is an argument and not a flag. */
static bool parse_with_negative(struct ctl *ctl, const struct ctl_spec *spec, int argc, char **argv,
                                char **words, int *code)
{
    int at = argc - 1;
    while (at > 0 && (argv[at][0] != '-' || !isdigit((unsigned char)argv[at][1]))) {
        at--;
    }
    int count = 0;
    if (at == 0) {
        return ctl_parse(ctl, spec, argc, argv, words, &count, code);
    }
    char *negative = argv[at];
    argv[at] = negative + 1;
    bool parsed = ctl_parse(ctl, spec, argc, argv, words, &count, code);
    argv[at] = negative;
    if (!parsed) {
        return false;
    }
    for (int i = 0; i < count; i++) {
        if (words[i] == negative + 1) {
            words[i] = negative;
            return true;
        }
    }
    *code = ctl_usage(ctl, "%s: the value %s must not be negative", argv[at - 1], negative);
    return false;
}

static bool parse_delta(const char *word, bool subtracts, int64_t *delta)
{
    const char *digits = word[0] == '+' && word[1] != '-' ? word + 1 : word;
    return counter_parse(bytes_of_string(digits), delta) == 0 &&
           !__builtin_mul_overflow(*delta, subtracts ? -1 : 1, delta);
}

static int increment(struct ctl *ctl, const struct counter_flags *flags, char *const *words,
                     bool subtracts)
{
    struct kv_request request = {.kind = OP_INCR,
                                 .update.ttl = {flags->ttl_ns / NS_PER_MS, flags->keep_ttl}};
    const char *amount = words[1] != NULL ? words[1] : "1";
    if (!parse_delta(amount, subtracts, &request.update.delta)) {
        return ctl_usage(ctl,
                         "invalid amount '%s': use a decimal integer such as 5 or -5, without "
                         "leading zeros; the change must fit in a signed 64-bit integer",
                         amount);
    }
    if (flags->hex && flags->base64) {
        return ctl_usage(ctl, "--hex and --base64 are mutually exclusive");
    }
    enum encoding encoding = flags->base64 ? ENCODING_BASE64 : ENCODING_PLAIN;
    encoding = flags->hex ? ENCODING_HEX : encoding;
    struct buf key = {0};
    int code = ctl_kv_read_key(ctl, encoding, words[0], &key);
    if (code == CTL_DONE) {
        request.key = buf_view(&key);
        code = ctl_kv_execute(ctl, encoding, &request);
    }
    buf_deinit(&key);
    return code;
}

int ctl_incr(struct ctl *ctl, int argc, char **argv)
{
    bool subtracts = strcmp(ctl->command, "decr") == 0;
    struct counter_flags flags = {0};
    const struct flag rows[] = {
        {"hex", FLAG_BOOL, &flags.hex, 0, 0, false, NULL, NULL, "The key is hexadecimal."},
        {"base64", FLAG_BOOL, &flags.base64, 0, 0, false, NULL, NULL, "The key is base64."},
        {"ttl", FLAG_DURATION, &flags.ttl_ns, TTL_NS_MIN, TTL_NS_MAX, false, NULL, "TIME",
         "Time to live (TTL): the key expires after this time."},
        {"keep-ttl", FLAG_BOOL, &flags.keep_ttl, 0, 0, false, NULL, NULL,
         "Apply --ttl only if the key has no TTL."},
    };
    const struct ctl_spec spec = {
        .name = ctl->command,
        .summary = subtracts ? "atomically subtract from a counter and print its new value"
                             : "atomically add to a counter and print its new value",
        .usage = "KEY [AMOUNT]",
        .examples = subtracts ? "shardctl decr stock/apples 3"
                              : "shardctl incr visits\n"
                                "shardctl incr --ttl=1m --keep-ttl requests/alice",
        .details =
            "A counter is a signed 64-bit decimal integer. A missing key counts as 0.\n"
            "AMOUNT defaults to 1 and may be negative. Without --ttl, the key keeps its TTL.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 2};
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int code = CTL_DONE;
    if (parse_with_negative(ctl, &spec, argc, argv, words, &code)) {
        code = increment(ctl, &flags, words, subtracts);
    }
    free(words);
    return code;
}
