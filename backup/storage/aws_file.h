/* The syntax of ~/.aws/credentials and ~/.aws/config. Pure. */
#ifndef BACKUP_STORAGE_AWS_FILE_H
#define BACKUP_STORAGE_AWS_FILE_H

/* "[KIND NAME]", or "[NAME]" if `kind` is NULL. */
struct aws_section {
    const char *kind;
    const char *name;
};

/* gives the first value of the setting in the section, or NULL. Of the settings that are nested under
 * a service, only those under "s3 =" count. */
char *aws_file_value(const char *text, struct aws_section section, const char *name);

#endif
