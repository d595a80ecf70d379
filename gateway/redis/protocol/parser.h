/* Parses requests incrementally, in linear time: arrays of bulk strings, and inline commands. It
 * allocates nothing until a request is complete. Any thread. */
#ifndef REDIS_PROTOCOL_PARSER_H
#define REDIS_PROTOCOL_PARSER_H

#include "gateway/redis/protocol/request.h"

enum {
    PARSER_LINE_BYTES_MAX = 64 * 1024,
    PARSER_ARGUMENTS_MAX = 8 * 1024 * 1024,
    PARSER_BULK_BYTES_MAX = 512 * 1024 * 1024,
    PARSER_UNAUTHENTICATED_ARGUMENTS_MAX = 10,
    PARSER_UNAUTHENTICATED_BULK_BYTES_MAX = 16 * 1024,
};

enum parser_status {
    PARSER_INCOMPLETE,
    PARSER_REQUEST,
    PARSER_EMPTY, /* a blank line or an empty array, which gets no reply */
    PARSER_ERROR,
    PARSER_HTTP, /* a web page may be trying to send commands in the body of an HTTP request */
};

/* Zero it, and set the first two fields. After PARSER_ERROR or PARSER_HTTP it is unusable. */
struct request_parser {
    bool authenticated;
    size_t request_bytes_max; /* of an encoded array */
    /* Optional: after about this much work, a call returns PARSER_INCOMPLETE and sets `paused`. */
    size_t turn_bytes_max;
    /* Optional: called before a request is allocated. False skips the request. */
    bool (*admit)(void *context, size_t size);
    void *context;
    bool paused;    /* the next call makes progress without more input */
    char error[48]; /* after PARSER_ERROR: the text that follows "Protocol error: " */
    struct parser_progress {
        size_t offset;   /* of the next header; beyond the input while a bulk string arrives */
        size_t searched; /* bytes after `offset` that contain no end of line */
        size_t argc;     /* 0 until the array's header is complete */
        size_t header_count;
        size_t argument_bytes;
        bool skips;
        struct request *request; /* being copied, up to: */
        size_t copied_count;     /* arguments that have been started */
        size_t copy_offset;      /* in the input */
        size_t copy_left;        /* bytes of the last such argument */
        uint8_t *copy_target;
    } progress;
};

/* `input` starts at a request. PARSER_REQUEST (gives *out) and PARSER_EMPTY advance it to the next
 * one. After PARSER_INCOMPLETE, pass the same bytes again with more appended; they may have moved. */
enum parser_status parser_next(struct request_parser *parser, struct bytes *input,
                               struct request **out);
/* Whether the parser is inside a large array that it has not begun to copy. */
bool parser_may_skip(const struct request_parser *parser);
/* Discards that array: PARSER_INCOMPLETE then advances the input too, and the request is `skipped`. */
void parser_skip(struct request_parser *parser);
/* Frees the request of a paused parser. */
void parser_deinit(struct request_parser *parser);

#endif
