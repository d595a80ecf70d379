/* Responses of an S3 server. Elements lie inside the input, and escaped text decodes to itself. */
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

static void check_elements(struct bytes xml, const char *name)
{
    struct bytes element;
    for (size_t at = 0, previous = 0; s3_xml_next(xml, name, &at, &element); previous = at) {
        ASSERT_CMP(at, <=, xml.size);
        ASSERT(element.data > xml.data + previous);
        ASSERT(element.data + element.size < xml.data + at);
        for (int percent = 0; percent <= 1; percent++) {
            char *text = s3_xml_decode(element, percent == 1);
            ASSERT_CMP(strlen(text), <=, element.size);
            check_round_trip(text);
            free(text);
        }
    }
}

void fuzz_one(struct bytes input)
{
    static const char *const names[] = {"Contents", "Key", "UploadId", "Message"};
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        check_elements(input, names[i]);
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
