/* watch: changes of keys as they are made. Thread: main. */
#include "shardctl/keys/list.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

enum { LOOK_MS = 1000, TOKEN_TEXT_BYTES_MAX = 8 * 1024 * 1024 };

struct watching {
    struct ctl *ctl;
    bool prefix, tag;
    bool keys_only;
    bool tokens;
    bool hex, base64;
    uint64_t limit;
    const char *from;
    enum encoding encoding;
    struct buf text;
};

static const char *kind_word(enum skv_change_kind kind)
{
    switch (kind) {
    case SKV_CHANGE_PUT:
        return "put";
    case SKV_CHANGE_DELETE:
        return "delete";
    case SKV_CHANGE_EXPIRED:
        return "expired";
    case SKV_CHANGE_LOST:
        return "lost";
    }
    return "changed"; /* by a kind that this version does not know */
}

/* Where to go on, in words. */
static const char *token_text(struct watching *watching, struct skv_watch *watch)
{
    size_t size = 0;
    const void *token = skv_watch_token(watch, &size);
    buf_clear(&watching->text);
    encoding_encode(ENCODING_BASE64, bytes_of(token, size), &watching->text);
    buf_append(&watching->text, "", 1);
    return (const char *)watching->text.data;
}

static void print_json(struct watching *watching, struct skv_watch *watch,
                       const struct skv_change *change)
{
    bool put = change != NULL && change->kind == SKV_CHANGE_PUT;
    json_t *line = NULL;
    if (change == NULL || change->kind == SKV_CHANGE_LOST) {
        line = json_object();
    } else {
        struct bytes value = bytes_of(change->value, change->value_size);
        line = list_row_json(watching->encoding, bytes_of(change->key, change->key_size),
                             put && !watching->keys_only ? &value : NULL, change->version);
    }
    const char *kind = change == NULL ? "begin" : kind_word(change->kind);
    (void)json_object_set_new(line, "change", json_string(kind));
    if (watching->tokens) {
        (void)json_object_set_new(line, "token", json_string(token_text(watching, watch)));
    }
    ctl_print_json(line);
}

static void print_text(struct watching *watching, struct skv_watch *watch,
                       const struct skv_change *change)
{
    struct buf *text = &watching->text;
    if (change != NULL && change->kind == SKV_CHANGE_LOST) {
        printf("%s\n", kind_word(change->kind));
    } else if (change != NULL) {
        printf("%s ", kind_word(change->kind));
        list_print_line(watching->encoding, bytes_of(change->key, change->key_size), text);
        if (change->kind == SKV_CHANGE_PUT && !watching->keys_only) {
            list_print_line(watching->encoding, bytes_of(change->value, change->value_size), text);
        }
    }
    if (watching->tokens) {
        printf("token %s\n", token_text(watching, watch));
    }
}

/* `change` NULL: it has begun. */
static void print_change(struct watching *watching, struct skv_watch *watch,
                         const struct skv_change *change)
{
    if (watching->ctl->json) {
        print_json(watching, watch, change);
    } else {
        print_text(watching, watch, change);
    }
}

static int follow(struct watching *watching, struct skv_client *client, struct skv_watch *watch)
{
    bool silent = false;
    if (watching->tokens) {
        print_change(watching, watch, NULL);
    }
    for (uint64_t count = 0; watching->limit == 0 || count < watching->limit;) {
        const struct skv_change *change = skv_watch_next(watch, 0);
        if (change->outcome != SKV_DONE) {
            (void)fflush(stdout);
            change = skv_watch_next(watch, LOOK_MS);
        }
        if (ferror(stdout)) {
            ctl_end_if_unread(stdout, errno); /* main() says what else it may be */
            break;
        }
        if (change->code == SKV_DENIED) {
            char why[SKV_ERROR_TEXT_BYTES];
            return ctl_fail(watching->ctl, CTL_NOT_DONE, "%s", ctl_reason(client, SKV_DENIED, why));
        }
        if (change->outcome == SKV_DONE) {
            print_change(watching, watch, change);
            count++;
        }
        bool told = (change->outcome == SKV_DONE || change->code == SKV_TIMEOUT) &&
                    skv_watch_outage_ms(watch) == 0;
        if (!told && !silent) {
            fprintf(stderr, "note: %s; the watch will resume automatically\n",
                    skv_code_text(change->outcome == SKV_DONE ? SKV_UNAVAILABLE : change->code));
        }
        silent = !told;
    }
    return CTL_DONE;
}

/* The token of thousands of ranges exceeds the system's limit for one argument. */
static bool read_token(const char *from, struct buf *token)
{
    struct buf input = {0};
    struct bytes text = bytes_of_string(from);
    if (strcmp(from, "-") == 0) {
        for (int c = getchar(); c > ' ' && input.size < TOKEN_TEXT_BYTES_MAX; c = getchar()) {
            buf_append(&input, &(char){(char)c}, 1);
        }
        text = buf_view(&input);
    }
    bool is_valid = text.size > 0 && encoding_decode(ENCODING_BASE64, text, token) == 0;
    buf_deinit(&input);
    return is_valid && token->size > 0;
}

static int run(struct watching *watching, struct bytes name)
{
    struct ctl *ctl = watching->ctl;
    struct skv_client *client;
    struct skv_watch *watch;
    struct buf token = {0};
    char why[SKV_ERROR_TEXT_BYTES];
    struct skv_watch_options options = {.size = sizeof(options)};
    const void **key = watching->tag      ? &options.tag
                       : watching->prefix ? &options.prefix
                                          : &options.key;
    size_t *size = watching->tag      ? &options.tag_size
                   : watching->prefix ? &options.prefix_size
                                      : &options.key_size;
    *key = name.data;
    *size = name.size;
    if (watching->from != NULL) {
        if (!read_token(watching->from, &token)) {
            buf_deinit(&token);
            return ctl_usage(ctl, "--from requires a resume token printed by --tokens");
        }
        options.token = token.data;
        options.token_size = token.size;
    }
    int code = ctl_open(ctl, 0, &client);
    if (code == CTL_DONE) {
        uint64_t timeout_ms = ctl->timeout_ns / NS_PER_MS;
        int error = skv_watch_open(client, &options,
                                   timeout_ms > UINT32_MAX ? UINT32_MAX : (uint32_t)timeout_ms,
                                   &watch, why, sizeof(why));
        if (error == SKV_OK) {
            code = follow(watching, client, watch);
            skv_watch_close(watch);
        } else if (error == SKV_INVALID || error == SKV_TOO_LARGE) {
            code = ctl_usage(ctl, "%s", why);
        } else {
            code = ctl_fail(ctl, ctl_exit_of_result(SKV_NOT_DONE, error), "%s", why);
        }
        skv_close(client);
    }
    buf_deinit(&token);
    return code;
}

int ctl_watch(struct ctl *ctl, int argc, char **argv)
{
    struct watching watching = {.ctl = ctl};
    const struct flag rows[] = {
        {"prefix", FLAG_BOOL, &watching.prefix, 0, 0, false, NULL, NULL,
         "Watch all keys with the prefix KEY."},
        {"tag", FLAG_BOOL, &watching.tag, 0, 0, false, NULL, NULL,
         "Watch all keys with the tag {KEY}. Omit the braces."},
        {"keys-only", FLAG_BOOL, &watching.keys_only, 0, 0, false, NULL, NULL, "Omit the values."},
        {"limit", FLAG_UINT, &watching.limit, 0, 0, false, NULL, "N", "Exit after N changes."},
        {"tokens", FLAG_BOOL, &watching.tokens, 0, 0, false, NULL, NULL,
         "Print a resume token for --from at the start and with each change."},
        {"from", FLAG_STRING, &watching.from, 0, 0, false, NULL, "TOKEN",
         "Resume after this token; - reads it from standard input. "
         "Use the same KEY and --prefix or --tag as before."},
        {"hex", FLAG_BOOL, &watching.hex, 0, 0, false, NULL, NULL,
         "Keys and values are hexadecimal."},
        {"base64", FLAG_BOOL, &watching.base64, 0, 0, false, NULL, NULL,
         "Keys and values are base64."},
    };
    const struct ctl_spec spec = {
        .name = "watch",
        .examples = "shardctl watch greeting\n"
                    "shardctl watch --prefix --tokens orders/",
        .summary = "stream changes to keys",
        .usage = "KEY | --prefix KEY | --tag KEY",
        .details = "Prints each change once, even across leader failover and shard migration:\n"
                   "  put KEY      the key was written; its value follows on the next line\n"
                   "  delete KEY   the key was deleted\n"
                   "  expired KEY  the key's TTL expired\n"
                   "  lost         some changes are no longer retained; read the keys again\n"
                   "With --json, prints one object per line.\n"
                   "The watch runs until it is interrupted. --timeout applies only to starting it.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    struct buf name = {0};
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        watching.encoding = watching.hex      ? ENCODING_HEX
                            : watching.base64 ? ENCODING_BASE64
                                              : ENCODING_PLAIN;
        if ((watching.hex && watching.base64) || (watching.prefix && watching.tag)) {
            code = ctl_usage(ctl, "%s are mutually exclusive",
                             watching.hex ? "--hex and --base64" : "--prefix and --tag");
        } else if (encoding_decode(watching.encoding, bytes_of_string(words[0]), &name) != 0) {
            code = ctl_usage(ctl, "KEY is not %s", watching.hex ? "hexadecimal" : "base64");
        } else {
            code = run(&watching, name.size > 0 ? buf_view(&name) : bytes_of("", 0));
        }
    }
    buf_deinit(&name);
    buf_deinit(&watching.text);
    free(words);
    return code;
}
