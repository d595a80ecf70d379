/* Reads the texts of elements from the XML responses of S3 and STS. Pure.
 *
 * A `path` has the names of an element and, optionally, of its nearest ancestors: "Key" or
 * "Contents/Key". Reading stops at the first syntax error or at a DOCTYPE, and finds only the elements
 * that were closed before. So a document is complete if its root element is found. */
#ifndef CLIENT_CTL_BACKUP_S3_XML_H
#define CLIENT_CTL_BACKUP_S3_XML_H

#include "base/bytes.h"

typedef void (*s3_xml_text_fn)(void *context, const char *text);

/* Reports the text of each matching element. Of one with children, that is the text after the last. */
void s3_xml_each(struct bytes xml, const char *path, s3_xml_text_fn on_text, void *context);
/* gives the text of the first matching element, or NULL. */
char *s3_xml_text(struct bytes xml, const char *path);
bool s3_xml_has(struct bytes xml, const char *path);
/* gives the key that a listing with encoding-type=url spells as `text`. */
char *s3_xml_decode_key(const char *text);
/* Appends a text with what XML needs escaped. */
void s3_xml_put(struct buf *out, const char *text);

#endif
