/* See hosts_file.h. */
#include "base/rpc/resolver/hosts_file.h"

#include "base/bytes.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Returns the line's IP address if the line lists `name`, or else NULL. */
static const char *match_line(char *line, const char *name, size_t name_size)
{
    static const char blanks[] = " \t\r\n";
    char *rest = NULL;
    /* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): strcspn() stays within the string */
    line[strcspn(line, "#")] = '\0';
    const char *ip = strtok_r(line, blanks, &rest);
    for (const char *word; ip != NULL && (word = strtok_r(NULL, blanks, &rest)) != NULL;) {
        if (strlen(word) == name_size && strncasecmp(word, name, name_size) == 0) {
            return ip;
        }
    }
    return NULL;
}

char *rpc__hosts_file_target(const char *path, const char *address)
{
    const char *port = strrchr(address, ':');
    FILE *file = port != NULL ? fopen(path, "re") : NULL;
    if (file == NULL) {
        return NULL;
    }
    struct buf v4 = {0};
    struct buf v6 = {0};
    char *line = NULL;
    size_t capacity = 0;
    while (getline(&line, &capacity, file) > 0) {
        struct in6_addr binary;
        const char *ip = match_line(line, address, (size_t)(port - address));
        if (ip != NULL && inet_pton(AF_INET, ip, &binary) == 1) {
            buf_printf(&v4, "%s%s%s", v4.size == 0 ? "ipv4:///" : ",", ip, port);
        } else if (ip != NULL && inet_pton(AF_INET6, ip, &binary) == 1) {
            buf_printf(&v6, "%s%%5B%s%%5D%s", v6.size == 0 ? "ipv6:///" : ",", ip, port);
        }
    }
    free(line);
    (void)fclose(file);
    char *target = NULL;
    if ((v4.size > 0) != (v6.size > 0)) {
        struct buf *found = v4.size > 0 ? &v4 : &v6;
        buf_append(found, "", 1);
        target = mem_strdup((const char *)found->data);
    }
    buf_deinit(&v4);
    buf_deinit(&v6);
    return target;
}
