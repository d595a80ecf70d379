/* Finds syntax in a setting that its author expected a shell, a template engine or another file
 * format to interpret. Such a value is refused, because taking it literally would be a silent mistake.
 *
 * Each function returns NULL, or a static phrase with the cause and the remedy. The phrase never
 * quotes the value. Thread-safe. */
#ifndef BASE_TEXT_TYPED_VALUE_H
#define BASE_TEXT_TYPED_VALUE_H

/* ${NAME}, $(NAME), $NAME, %NAME%, {{name}} or <name>. */
const char *typed_value_check_reference(const char *value);
/* A value between quotes, where no parser removes them. */
const char *typed_value_check_quotes(const char *value);
/* Control characters, invalid UTF-8, and what word processors insert. */
const char *typed_value_check_characters(const char *value);
/* A leading '~', or a PEM file's contents in place of its path. */
const char *typed_value_check_path(const char *path);

#endif
