/* Reads PEM files and makes the rpc. Thread: the caller's. Keys are wiped from memory after use. */
#include "client/client_rpc.h"

#include "base/flags/secrets.h"
#include "base/rpc/tls/file_watch.h"
#include "base/text/text_file.h"
#include "base/text/typed_value.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { TLS_FILE_COUNT = 3, TOKEN_FILE_BYTES_MAX = 4096 };

static int check_paths(const char *paths[TLS_FILE_COUNT], char *why, size_t why_size)
{
    uint32_t given = 0;
    for (uint32_t i = 0; i < TLS_FILE_COUNT; i++) {
        given += paths[i] != NULL;
        const char *problem = paths[i] != NULL ? typed_value_check_path(paths[i]) : NULL;
        if (problem != NULL) {
            (void)snprintf(why, why_size, "invalid TLS file: %s", problem);
            return ERR_INVALID;
        }
    }
    if (given != 0 && given != TLS_FILE_COUNT) {
        (void)snprintf(why, why_size,
                       "TLS needs all three files: CA, certificate and key; %u given", given);
        return ERR_INVALID;
    }
    return 0;
}

static const char *read_error_text(const char *path, int error)
{
    return access(path, R_OK) != 0 && errno == EACCES ? "permission denied" : err_text(error);
}

static int check_pem(const struct tls_texts *texts, const char *path, const char *pem, char *why,
                     size_t why_size)
{
    if (path == texts->failed_path) {
        (void)snprintf(why, why_size, "cannot read %.150s: %s", secret_hide_path(path),
                       read_error_text(path, texts->error));
        return texts->error == ERR_NOT_FOUND ? ERR_IO : texts->error;
    }
    if (strstr(pem, "-----BEGIN ") == NULL) {
        (void)snprintf(why, why_size,
                       "%.150s is not a PEM file: it has no -----BEGIN line in ASCII", path);
        return ERR_INVALID; /* gRPC would take it, and never connect */
    }
    return 0;
}

/* Removes the white space around the token. Returns NULL, or what is wrong with it. */
static const char *trim_token(struct buf *token)
{
    char *text = (char *)token->data;
    size_t begin = strspn(text, " \t\r\n");
    while (token->size > begin && (uint8_t)text[token->size - 1] <= ' ') {
        text[--token->size] = '\0';
    }
    token->size -= begin;
    memmove(text, text + begin, token->size + 1);
    bool is_word = token->size > 0 && token->size <= TOKEN_FILE_BYTES_MAX;
    for (size_t i = 0; i < token->size; i++) {
        is_word = is_word && token->data[i] > ' ' && token->data[i] <= '~';
    }
    if (!is_word) {
        return "expected one word, as printed by `shardctl user token`";
    }
    const char *problem = typed_value_check_quotes(text);
    return problem != NULL ? problem : typed_value_check_reference(text);
}

int client_token_read(const struct client_tls_files *files, struct buf *out, char *why,
                      size_t why_size)
{
    const char *variable = files->ignores_token_variable ? NULL : getenv("SHARDKV_TOKEN");
    const char *text = files->token != NULL ? files->token : variable != NULL ? variable : "";
    const char *problem = NULL;
    if (files->token_file != NULL) {
        int error = text_file_read(files->token_file, TOKEN_FILE_BYTES_MAX, out, &problem);
        if (error != 0) {
            (void)snprintf(why, why_size, "cannot read %.150s: %s",
                           secret_hide_path(files->token_file), problem);
            return error == ERR_NOT_FOUND || error == ERR_DENIED ? ERR_IO : error;
        }
    } else {
        buf_clear(out);
        buf_append(out, text, strlen(text) + 1);
        out->size--;
    }
    bool is_option = files->token != NULL || files->token_file != NULL;
    if (files->token != NULL && files->token_file != NULL) {
        problem = "give either the token or its file";
    } else if (is_option || out->size > 0) {
        problem = trim_token(out);
    }
    if (problem != NULL) {
        (void)snprintf(why, why_size, "invalid token%s: %s", is_option ? "" : " in SHARDKV_TOKEN",
                       problem);
    }
    return problem != NULL ? ERR_INVALID : 0;
}

/* rpc_options.read_token. A pipe can be read only once, and might block. */
static bool read_token_again(const char *path, struct buf *out)
{
    struct stat status;
    char why[RPC_ERROR_TEXT_BYTES_MAX];
    const struct client_tls_files files = {.token_file = path, .ignores_token_variable = true};
    return stat(path, &status) == 0 && S_ISREG(status.st_mode) &&
           client_token_read(&files, out, why, sizeof(why)) == 0;
}

int client__rpc_create(const struct client_tls_files *files, struct rpc **out, char *why,
                       size_t why_size)
{
    struct rpc_options options = rpc_options_default();
    const char *paths[TLS_FILE_COUNT] = {files->ca, files->certificate, files->key};
    struct tls_texts texts = {0};
    const struct rpc_tls_files again = {files->ca, files->certificate, files->key};
    uint32_t given = files->ca != NULL ? TLS_FILE_COUNT : 0;
    struct buf token = {0};
    int error = check_paths(paths, why, why_size);
    if (error != 0) {
        return error;
    }
    (void)tls_texts_read(&again, &texts);
    const struct rpc_tls tls = tls_texts_view(&texts);
    const char *pems[TLS_FILE_COUNT] = {tls.ca_pem, tls.certificate_pem, tls.key_pem};
    for (uint32_t i = 0; i < given && error == 0; i++) {
        error = check_pem(&texts, paths[i], pems[i], why, why_size);
    }
    if (error == 0) {
        error = client_token_read(files, &token, why, why_size);
    }
    if (error == 0 && given == 0 && token.size > 0) {
        (void)snprintf(
            why, why_size,
            "a token is sent over TLS only; also give the CA, certificate and key "
            "files%s",
            files->token == NULL && files->token_file == NULL ? ", or unset SHARDKV_TOKEN" : "");
        error = ERR_INVALID;
    }
    if (error == 0) {
        if (given == TLS_FILE_COUNT) {
            options.token = token.data[0] != '\0' ? (const char *)token.data : NULL;
            options.token_file = files->token_file;
            options.read_token = read_token_again;
            options.tls = &tls;
            options.tls_files = &again;
        }
        error = rpc_create(&options, out);
        if (error == ERR_UNSUPPORTED) {
            (void)snprintf(why, why_size,
                           "cannot restart gRPC in this forked process, because the application "
                           "uses gRPC itself or links it statically; fork before you open the "
                           "first client, or call exec in the child");
            error = ERR_INVALID;
        } else if (error != 0) {
            (void)snprintf(why, why_size, "cannot start gRPC: %s", err_text(error));
        }
    }
    tls_texts_deinit(&texts);
    if (token.data != NULL) {
        explicit_bzero(token.data, token.size);
    }
    buf_deinit(&token);
    return error;
}

const char *client__plain_text(const char *text)
{
    if (strncmp(text, "failed to connect", strlen("failed to connect")) != 0) {
        return text;
    }
    if (strstr(text, "wrong version number") != NULL) {
        return "the server does not use TLS, but this client has TLS files";
    }
    const char *plain = text;
    for (const char *at = text; (at = strstr(at, ": ")) != NULL; at += 2) {
        plain = at + 2;
    }
    return strcmp(plain, "Socket closed") == 0 ? "Socket closed (check the TLS settings)" : plain;
}
