/* Prints a key's value. See test_settings.py for the arguments. */
#include <err.h>
#include <shardkv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const char *option(const char *text)
{
    return text[0] != '\0' ? text : NULL;
}

int main(int argc, char **argv)
{
    if (argc != 8) {
        errx(2, "expected 7 arguments");
    }
    uint32_t timeout_ms = (uint32_t)strtoul(argv[2], NULL, 10);
    const struct skv_options options = {.controllers = option(argv[3]),
                                        .open_timeout_ms = timeout_ms,
                                        .tls_ca_file = option(argv[5]),
                                        .tls_certificate_file = option(argv[6]),
                                        .tls_key_file = option(argv[7])};
    const struct skv_login login = {.size = sizeof(login), .token_file = option(argv[4])};
    struct skv_client *client;
    struct skv_result result;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_open_login(&options, &login, &client, why, sizeof(why)) != SKV_OK) {
        errx(1, "%s", why);
    }
    int code = skv_get(client, argv[1], strlen(argv[1]), timeout_ms, &result);
    if (code == SKV_OK) {
        printf("%.*s\n", (int)result.value_size, (const char *)result.value);
    } else {
        skv_denied(client, why, sizeof(why));
        warnx("%s: %s", skv_code_text(code), why);
    }
    skv_result_free(&result);
    skv_close(client);
    return code != SKV_OK;
}
