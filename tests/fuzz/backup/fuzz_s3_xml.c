/* Responses of an S3 server. A text is no larger than its input allows, and escaped text decodes to itself. */
#include "fuzz/fuzz.h"

#include "backup/storage/s3_xml.h"

#include <stdlib.h>
#include <string.h>

const size_t fuzz_input_bytes_max = 1024;

static void check_round_trip(const char *text)
{
    struct buf xml = {0};
    buf_printf(&xml, "<Part><ETag>");
    s3_xml_put(&xml, text);
    buf_printf(&xml, "</ETag></Part>");
    char *again = s3_xml_text(buf_view(&xml), "ETag");
    ASSERT(again != NULL);
    ASSERT(strcmp(again, text) == 0);
    free(again);
    buf_deinit(&xml);
}

static void check_text(void *context, const char *text)
{
    const struct bytes *xml = context;
    ASSERT_CMP(strlen(text), <, 2 * xml->size); /* the input may be in Latin-1 or UTF-16 */
    char *key = s3_xml_decode_key(text);
    ASSERT_CMP(strlen(key), <=, strlen(text));
    free(key);
    if (strchr(text, '\r') == NULL) { /* XML reads it as a line feed, and no header has one */
        check_round_trip(text);
    }
}

void fuzz_one(struct bytes input)
{
    static const char *const paths[] = {"Contents", "Contents/Key", "UploadId", "Message"};
    for (size_t i = 0; i < sizeof(paths) / sizeof(paths[0]); i++) {
        s3_xml_each(input, paths[i], check_text, &input);
    }
}

bool fuzz_seed(uint32_t index, struct buf *out)
{
    static const char *const seeds[] = {
        "<?xml version=\"1.0\"?><ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>"
        "a%2Fb+c/manifest</Key><ETag>&quot;9b&quot;</ETag></Contents><Contents><Key>&#65;&#x42;"
        "</Key></Contents></ListBucketResult>",
        "<Result><UploadId>a&amp;b</UploadId></Result>",
        "<Error><Code>NoSuchKey</Code><Message>&lt;it&apos;s gone&gt;</Message></Error>",
    };
    if (index >= sizeof(seeds) / sizeof(seeds[0])) {
        return false;
    }
    buf_append_bytes(out, bytes_of_string(seeds[index]));
    return true;
}
