/* The contents of the files in static/, which embed.cmake compiles into the program. */
#ifndef AGENT_WEB_STATIC_FILES_H
#define AGENT_WEB_STATIC_FILES_H

#include "base/bytes.h"

extern const struct bytes web__index_html;
extern const struct bytes web__style_css;
extern const struct bytes web__app_js;

#endif
