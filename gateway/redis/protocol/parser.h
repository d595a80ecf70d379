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
    char error[48];           /* after PARSER_ERROR: the text that follows "Protocol error: " */
    struct parser_progress {
        size_t offset;   /* of the next header; beyond the input while a bulk string arrives */
        size_t searched; /* bytes after `offset` that contain no end of line */
        size_t argc;     /* 0 until the array's header is complete */
        size_t header_count;
        size_t argument_bytes;
    } progress;
};

/* `input` starts at a request. PARSER_REQUEST (gives *out) and PARSER_EMPTY advance it to the next
 * one. After PARSER_INCOMPLETE, pass the same bytes again with more appended; they may have moved. */
enum parser_status parser_next(struct request_parser *parser, struct bytes *input,
                               struct request **out);

#endif
