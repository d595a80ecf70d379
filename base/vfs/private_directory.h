/* Hides a server's data from other local accounts. */
#ifndef BASE_VFS_PRIVATE_DIRECTORY_H
#define BASE_VFS_PRIVATE_DIRECTORY_H

/* Removes all access of the group and of others from an existing directory, which also protects the
 * files that are already in it. Sets the process's umask to 077, because RocksDB creates files with
 * mode 0644. Only the umask applies in a directory like /tmp, or in a volume that another user
 * owns. */
void private_directory_claim(const char *path);

#endif
