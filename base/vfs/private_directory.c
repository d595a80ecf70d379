/* See private_directory.h. */
#include "base/vfs/private_directory.h"

#include <sys/stat.h>
#include <unistd.h>

void private_directory_claim(const char *path)
{
    const mode_t shared = S_IRWXG | S_IRWXO;
    struct stat status;
    (void)umask(shared);
    if (stat(path, &status) == 0 && status.st_uid == geteuid() && (status.st_mode & S_ISVTX) == 0) {
        (void)chmod(path, status.st_mode & ALLPERMS & ~shared);
    }
}
