/* What this room reads of S3's answers in XML: texts of elements, by name. Pure. */
#ifndef CLIENT_CTL_BACKUP_S3_XML_H
#define CLIENT_CTL_BACKUP_S3_XML_H

#include "base/bytes.h"

/* What stands between <name> and </name>, from *at on, which then is behind it. False: there is no further one. */
bool s3_xml_next(struct bytes text, const char *name, size_t *at, struct bytes *out);
/* The first one's text, with its entities replaced, as a string; gives, or NULL. */
char *s3_xml_text(struct bytes text, const char *name);
/* The same of a text that was found, which is percent-encoded besides where the request asked for that. gives */
char *s3_xml_decode(struct bytes text, bool percent);
/* Appends a text with what XML needs escaped. */
void s3_xml_put(struct buf *out, const char *text);

#endif
