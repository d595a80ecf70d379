/* A bundle is one Kv.Scan call with several short scans as its `parts`. Pure. */
#ifndef PROTO_RANGES_SCAN_SCAN_PARTS_H
#define PROTO_RANGES_SCAN_SCAN_PARTS_H

#include "base/bytes.h"
#include "base/error.h"

enum { SCAN_PARTS_MAX = 32 };

struct scan_parts {
    uint32_t count; /* 0: the message is not a bundle */
    struct bytes items[SCAN_PARTS_MAX];
};

/* Appends a part to an encoded ScanRequest or ScanResponse. */
void scan_parts_append(struct buf *message, struct bytes part);
/* Of either message, from which they borrow. ERR_PROTOCOL, ERR_TOO_LARGE. */
int scan_parts_decode(struct bytes message, struct scan_parts *out) MUST_USE;

#endif
