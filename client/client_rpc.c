/* Reads PEM files and makes the rpc. Thread: the caller's. Keys are wiped from memory after use. */
#include "client/client_rpc.h"

#include "base/codec.h"
#include "base/rpc/tls/file_watch.h"
#include "base/vfs/vfs.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TLS_FILE_COUNT = 3, TOKEN_FILE_BYTES_MAX = 4096 };

static int check_paths(const char *paths[TLS_FILE_COUNT], char *why, size_t why_size)
{
    uint32_t given = 0;
    for (uint32_t i = 0; i < TLS_FILE_COUNT; i++) {
        given += paths[i] != NULL;
        /* An error about the file would print a private key. */
        if (paths[i] != NULL && strstr(paths[i], "-----BEGIN ") != NULL) {
            (void)snprintf(why, why_size, "give the path of each TLS file, not its contents");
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
        (void)snprintf(why, why_size, "cannot read %.150s: %s", path,
                       read_error_text(path, texts->error));
        return texts->error == ERR_NOT_FOUND ? ERR_IO : texts->error;
    }
    if (strstr(pem, "-----BEGIN ") == NULL) {
        (void)snprintf(why, why_size, "%.150s is not a PEM file: it has no -----BEGIN line", path);
        return ERR_INVALID; /* gRPC would take it, and never connect */
    }
    return 0;
}

/* "" when there is none. A line's end and blanks around it are not its own. */
static int read_token(const struct client_tls_files *files, struct buf *out, char *why,
                      size_t why_size)
{
    const char *from = files->token != NULL ? files->token : getenv("SHARDKV_TOKEN");
    int error = 0;
    bool is_from_file = files->token_file != NULL && files->token == NULL;
    if (is_from_file) {
        error = vfs_read_all(vfs_system(), files->token_file, TOKEN_FILE_BYTES_MAX, out);
        if (error != 0) {
            (void)snprintf(why, why_size, "cannot read %.150s: %s", files->token_file,
                           read_error_text(files->token_file, error));
            return error == ERR_NOT_FOUND ? ERR_IO : error;
        }
    } else if (from != NULL) {
        buf_append_bytes(out, bytes_of_string(from));
    }
    size_t begin = 0;
    while (out->size > 0 && out->data[out->size - 1] <= ' ') {
        out->size--;
    }
    while (begin < out->size && out->data[begin] <= ' ') {
        begin++;
    }
    for (size_t i = begin; i < out->size && error == 0; i++) {
        error = out->data[i] <= ' ' || out->data[i] > '~' ? ERR_INVALID : 0;
    }
    put_u8(out, 0);
    memmove(out->data, out->data + begin, out->size - begin);
    if (error != 0 || out->size - begin > TOKEN_FILE_BYTES_MAX ||
        ((files->needs_token || is_from_file) && out->data[0] == '\0')) {
        (void)snprintf(why, why_size,
                       "invalid token: expected one word, as printed by `shardctl user token`");
        return ERR_INVALID;
    }
    return 0;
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
        error = read_token(files, &token, why, why_size);
    }
    if (error == 0 && given == 0 && (files->token != NULL || files->token_file != NULL)) {
        (void)snprintf(why, why_size,
                       "a token is sent over TLS only; also give the CA, certificate and key "
                       "files");
        error = ERR_INVALID;
    }
    if (error == 0) {
        if (given == TLS_FILE_COUNT) {
            options.token = token.data[0] != '\0' ? (const char *)token.data : NULL;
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
    const char *plain = text;
    for (const char *at = text; (at = strstr(at, ": ")) != NULL; at += 2) {
        plain = at + 2;
    }
    return strcmp(plain, "Socket closed") == 0 ? "Socket closed (check the TLS settings)" : plain;
}
