/* See sandbox.h. Files are identified by inode, as in Landlock, so links do not bypass a mark. */
#include "mapreduce/worker/sandbox.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/containers/array.h"
#include "client/settings/settings.h"
#include "mapreduce/folder.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <glob.h>
#include <libgen.h>
#include <limits.h>
#include <linux/capability.h>
#include <linux/landlock.h>
#include <seccomp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Debian 12's kernel headers end at ABI version 2. */
enum { ABI_REFER = 2, ABI_TRUNCATE = 3, ABI_SCOPES = 6 };
enum {
    ACCESS_REFER = 1 << 13,
    ACCESS_TRUNCATE = 1 << 14,
    ACCESS_ABI_1 = ACCESS_REFER - 1,
    ACCESS_READ =
        LANDLOCK_ACCESS_FS_EXECUTE | LANDLOCK_ACCESS_FS_READ_FILE | LANDLOCK_ACCESS_FS_READ_DIR,
    ACCESS_WRITE = (ACCESS_ABI_1 | ACCESS_REFER | ACCESS_TRUNCATE) &
                   ~(LANDLOCK_ACCESS_FS_MAKE_CHAR | LANDLOCK_ACCESS_FS_MAKE_BLOCK),
    ACCESS_OF_FILES = LANDLOCK_ACCESS_FS_EXECUTE | LANDLOCK_ACCESS_FS_READ_FILE |
                      LANDLOCK_ACCESS_FS_WRITE_FILE | ACCESS_TRUNCATE,
    SCOPE_SOCKETS_AND_SIGNALS = 3,
};
struct ruleset_attributes {
    uint64_t files, network, scopes;
};

/* What programs need in order to run. The rest of /etc and /proc may hold secrets, such as other
 * processes' command lines. */
static const char SYSTEM_PATHS[] =
    "/usr,/bin,/sbin,/lib,/lib32,/lib64,/etc/ld.so.cache,/etc/localtime,/etc/timezone,"
    "/etc/locale.alias,/etc/mime.types,/etc/nsswitch.conf,/etc/host.conf,/etc/hosts,/etc/"
    "resolv.conf,"
    "/etc/gai.conf,/etc/services,/etc/protocols,/etc/ssl/certs,/etc/ssl/openssl.cnf,/etc/perl,"
    "/etc/python3*,/etc/java-*/security,/etc/java-*/*.cfg,/etc/java-*/*.properties,/proc/cpuinfo,"
    "/proc/meminfo,/proc/self/exe,/proc/stat,/sys/devices/system/cpu";
static const char SYSTEM_DATA_PATHS[] = "/usr/etc,/usr/local/etc,/usr/local/var";
static const char DEVICES[] = "/dev/null,/dev/zero,/dev/full,/dev/random,/dev/urandom";
static const char SYSTEM_VARIABLES[] = "LD_LIBRARY_PATH,LANG,LANGUAGE,LC_*,TZ";

enum mark_kind {
    MARK_HIDDEN = 1,
    MARK_ANCESTOR = 2,    /* of a hidden path */
    MARK_CREDENTIALS = 4, /* a directory with a credential file */
};
struct mark {
    dev_t device;
    ino_t inode;
    enum mark_kind kind;
};

struct builder {
    int ruleset;
    uint64_t handled;
    ARRAY(struct mark) marks;
    int error; /* an errno value that invalidates the ruleset, or 0 */
};

static long landlock_abi(void)
{
    return syscall(SYS_landlock_create_ruleset, NULL, 0, LANDLOCK_CREATE_RULESET_VERSION);
}

bool sandbox_is_available(void)
{
    /* Other architectures have further calls that the filter would have to deny, such as chown32. */
    uint32_t arch = seccomp_arch_native();
    errno = ENOSYS;
    return (arch == SCMP_ARCH_X86_64 || arch == SCMP_ARCH_AARCH64) && landlock_abi() >= 1 &&
           prctl(PR_GET_SECCOMP) >= 0;
}

/* Whether `matches` is true for an item of a comma-separated list, which may be NULL. */
static bool any_item(const char *list, bool (*matches)(const char *item, const char *subject),
                     const char *subject)
{
    char *copy = mem_strdup(list != NULL ? list : ""), *rest = NULL;
    char *item = strtok_r(copy, ",", &rest);
    while (item != NULL && !matches(item, subject)) {
        item = strtok_r(NULL, ",", &rest);
    }
    bool found = item != NULL;
    free(copy);
    return found;
}

static bool matches_pattern(const char *pattern, const char *name)
{
    return fnmatch(pattern, name, 0) == 0;
}

bool sandbox_passes_variable(const struct sandbox_options *options, const char *variable)
{
    char *name = mem_strdup(variable);
    name[strcspn(name, "=")] = '\0';
    bool passes =
        strcmp(name, "PATH") != 0 && (any_item(SYSTEM_VARIABLES, matches_pattern, name) ||
                                      any_item(options->variables, matches_pattern, name));
    free(name);
    return passes;
}

/* `path` is resolved. A directory does not contain itself. */
static bool contains(const char *directory, const char *path)
{
    char resolved[PATH_MAX];
    if (realpath(directory, resolved) == NULL) {
        return false;
    }
    size_t size = resolved[1] == '\0' ? 0 : strlen(resolved);
    return strncmp(path, resolved, size) == 0 && path[size] == '/';
}

char *sandbox_search_path(const struct sandbox_options *options)
{
    const char *inherited = getenv("PATH");
    char *copy = mem_strdup(inherited != NULL ? inherited : "/usr/bin:/bin"), *rest = NULL;
    struct buf kept = {0};
    const char *separator = "";
    buf_printf(&kept, "PATH=");
    for (char *item = strtok_r(copy, ":", &rest); item != NULL; item = strtok_r(NULL, ":", &rest)) {
        char resolved[PATH_MAX], inside[PATH_MAX + 1];
        if (item[0] != '/' || realpath(item, resolved) == NULL) {
            continue;
        }
        (void)snprintf(inside, sizeof(inside), "%s/", resolved);
        if (any_item(SYSTEM_PATHS, contains, inside) ||
            any_item(options->readable, contains, inside) ||
            any_item(options->writable, contains, inside)) {
            buf_printf(&kept, "%s%s", separator, item);
            separator = ":";
        }
    }
    free(copy);
    buf_append(&kept, "", 1);
    char *path = mem_strdup((const char *)kept.data);
    buf_deinit(&kept);
    return path;
}

int sandbox_open_work(const struct sandbox_options *options, const char *work)
{
    char link[32], resolved[PATH_MAX] = "";
    int fd = open(work, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0 || options == NULL) {
        return fd;
    }
    /* The open directory is checked, because a job can replace the components of its path. */
    (void)snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
    if (readlink(link, resolved, sizeof(resolved) - 1) < 0 ||
        !any_item(options->writable, contains, resolved)) {
        (void)close(fd);
        errno = EPERM;
        return -1;
    }
    return fd;
}

/* ---- excluded paths ---- */

static unsigned marks_of(const struct builder *builder, const struct stat *file)
{
    unsigned kinds = 0;
    for (uint32_t i = 0; i < builder->marks.count; i++) {
        const struct mark *mark = &builder->marks.items[i];
        if (mark->device == file->st_dev && mark->inode == file->st_ino) {
            kinds |= (unsigned)mark->kind;
        }
    }
    return kinds;
}

/* Removes the last component of a resolved path. False: it is the root. */
static bool ascend(char *path)
{
    char *slash = strrchr(path, '/');
    if (slash == NULL || path[1] == '\0') {
        return false;
    }
    slash[slash == path] = '\0';
    return true;
}

/* Marks the target of `path` and its ancestors, if the worker can reach it. */
static void mark_path(struct builder *builder, const char *path, enum mark_kind kind)
{
    char resolved[PATH_MAX];
    struct stat file;
    if (realpath(path, resolved) == NULL) {
        builder->error = errno == ENOENT || errno == EACCES ? builder->error : errno;
        return;
    }
    do {
        if (stat(resolved, &file) != 0) {
            builder->error = errno;
            return;
        }
        ARRAY_PUSH(&builder->marks, (struct mark){file.st_dev, file.st_ino, kind});
        kind = MARK_ANCESTOR;
    } while (ascend(resolved));
}

static void hide(struct builder *builder, const char *path)
{
    mark_path(builder, path, MARK_HIDDEN);
}

static void hide_credential(struct builder *builder, const char *path)
{
    char *copy = mem_strdup(path), target[PATH_MAX];
    hide(builder, path);
    mark_path(builder, dirname(copy), MARK_CREDENTIALS);
    if (realpath(path, target) != NULL) { /* a symbolic link may lead to another directory */
        mark_path(builder, dirname(target), MARK_CREDENTIALS);
    }
    free(copy);
}

/* Other workers' directories, and the keys next to the worker's own, including its next one. */
static bool is_hidden_name(const char *name, unsigned parent_marks)
{
    return strcmp(name, ".") == 0 || strcmp(name, "..") == 0 ||
           fnmatch(FOLDER_NAME "*", name, 0) == 0 ||
           ((parent_marks & MARK_CREDENTIALS) != 0 &&
            fnmatch("@(..*|?(*.)@(key|pem|token)?(.*))", name, FNM_EXTMATCH) == 0);
}

/* ---- granted paths ---- */

static void add_rule(struct builder *builder, int fd, const struct stat *file, uint64_t access)
{
    const struct landlock_path_beneath_attr rule = {
        .allowed_access =
            builder->handled & (S_ISDIR(file->st_mode) ? access : access & ACCESS_OF_FILES),
        .parent_fd = fd};
    if (syscall(SYS_landlock_add_rule, builder->ruleset, LANDLOCK_RULE_PATH_BENEATH, &rule, 0) !=
            0 &&
        errno != EBADFD) { /* an internal file system, to which no rule applies */
        builder->error = errno;
    }
}

/* Grants the tree at `name`, except for what is hidden. Does not follow a symbolic link. */
/* NOLINTNEXTLINE(misc-no-recursion): it descends only into the few marked directories */
static void grant(struct builder *builder, int parent, const char *name, uint64_t access)
{
    struct stat file;
    int fd = openat(parent, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        return;
    }
    unsigned marks =
        fstat(fd, &file) != 0 || S_ISLNK(file.st_mode) ? MARK_HIDDEN : marks_of(builder, &file);
    if (marks == 0) {
        add_rule(builder, fd, &file, access);
    } else if ((marks & MARK_HIDDEN) == 0) {
        struct dirent **entries = NULL;
        int count = scandirat(fd, ".", &entries, NULL, NULL);
        for (int i = 0; i < count; i++) {
            if (!is_hidden_name(entries[i]->d_name, marks)) {
                grant(builder, fd, entries[i]->d_name, access);
            }
            free(entries[i]);
        }
        free(entries);
    }
    (void)close(fd);
}

static void grant_path(struct builder *builder, const char *path, uint64_t access)
{
    char resolved[PATH_MAX], above[PATH_MAX];
    struct stat file;
    if (realpath(path, resolved) == NULL) {
        return;
    }
    (void)snprintf(above, sizeof(above), "%s", resolved);
    while (ascend(above)) {
        if (stat(above, &file) != 0 || (marks_of(builder, &file) & MARK_HIDDEN) != 0) {
            return;
        }
    }
    grant(builder, AT_FDCWD, resolved, access);
}

static void grant_readable(struct builder *builder, const char *path)
{
    grant_path(builder, path, ACCESS_READ);
}

static void grant_writable(struct builder *builder, const char *path)
{
    grant_path(builder, path, ACCESS_WRITE);
}

static void grant_matches(struct builder *builder, const char *pattern)
{
    glob_t found = {0};
    if (glob(pattern, GLOB_NOSORT, NULL, &found) == 0) {
        for (size_t i = 0; i < found.gl_pathc; i++) {
            grant_readable(builder, found.gl_pathv[i]);
        }
    }
    globfree(&found);
}

/* The descriptor stays open, or procfs could give the directory another inode. */
static bool grant_in_proc(int ruleset, const char *path, uint64_t access)
{
    const struct landlock_path_beneath_attr rule = {.allowed_access = access,
                                                    .parent_fd = open(path, O_PATH | O_CLOEXEC)};
    return syscall(SYS_landlock_add_rule, ruleset, LANDLOCK_RULE_PATH_BENEATH, &rule, 0) == 0;
}

static void for_each_path(struct builder *builder, const char *list,
                          void (*action)(struct builder *builder, const char *path))
{
    char *copy = mem_strdup(list != NULL ? list : ""), *rest = NULL;
    for (char *path = strtok_r(copy, ",", &rest); path != NULL; path = strtok_r(NULL, ",", &rest)) {
        action(builder, path);
    }
    free(copy);
}

static void hide_credentials(struct builder *builder, const struct sandbox_options *options)
{
    for (size_t i = 0; i < SANDBOX_CREDENTIALS_MAX; i++) {
        if (options->credentials[i] != NULL) {
            hide_credential(builder, options->credentials[i]);
        }
    }
    /* The libraries would log in with it as the administrator. */
    char profile[VFS_PATH_BYTES_MAX], key[VFS_PATH_BYTES_MAX];
    if (client_profile_dir(profile) &&
        vfs_path(key, profile, client_profile_names[PROFILE_KEY]) == 0 && access(key, F_OK) == 0) {
        hide_credential(builder, key);
    }
}

int sandbox_create(const struct sandbox_options *options, const char *job_directory, int work_fd)
{
    long abi = landlock_abi();
    const struct ruleset_attributes attributes = {
        .files = (uint64_t)(ACCESS_ABI_1 | (abi >= ABI_REFER ? ACCESS_REFER : 0) |
                            (abi >= ABI_TRUNCATE ? ACCESS_TRUNCATE : 0)),
        .scopes = abi >= ABI_SCOPES ? SCOPE_SOCKETS_AND_SIGNALS : 0};
    struct builder builder = {
        .ruleset = (int)syscall(SYS_landlock_create_ruleset, &attributes, sizeof(attributes), 0),
        .handled = attributes.files};
    if (builder.ruleset < 0) {
        return -1;
    }
    hide_credentials(&builder, options);
    hide(&builder, options->worker_directory);
    for_each_path(&builder, options->hidden, hide);
    for_each_path(&builder, options->readable, grant_readable);
    size_t mark_count = builder.marks.count;
    for_each_path(&builder, SYSTEM_DATA_PATHS, hide);
    for_each_path(&builder, SYSTEM_PATHS, grant_matches);
    builder.marks.count = mark_count; /* the operator may list them */

    /* These cannot be replaced. */
    hide(&builder, "/proc/self/exe");
    if (options->ca_file != NULL) {
        hide(&builder, options->ca_file);
    }
    for_each_path(&builder, DEVICES, grant_writable);
    for_each_path(&builder, options->writable, grant_writable);
    grant(&builder, AT_FDCWD, job_directory, ACCESS_WRITE);
    if (work_fd >= 0) {
        grant(&builder, work_fd, ".", ACCESS_WRITE);
    }
    ARRAY_DEINIT(&builder.marks);
    if (builder.error != 0) {
        (void)close(builder.ruleset);
        errno = builder.error;
        return -1;
    }
    return builder.ruleset;
}

/* ---- entering ---- */

/* A worker that runs as root still has to use its submitters' files. Landlock overrides the one
 * capability that is needed for that. */
static bool drop_capabilities(void)
{
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct held[2] = {{0}}, kept[2] = {{0}};
    if (syscall(SYS_capget, &header, held) != 0) {
        return false;
    }
    kept[0].effective = kept[0].permitted = held[0].effective & (1U << CAP_DAC_OVERRIDE);
    return syscall(SYS_capset, &header, kept) == 0;
}

/* The helpers return a negative errno value, as libseccomp does. It skips calls that this architecture
 * lacks. */
static int deny_always(scmp_filter_ctx filter)
{
    /* Calls that are newer than Debian 12's headers have the same number on all architectures. */
    enum { FCHMODAT2 = 452, SETXATTRAT = 463, REMOVEXATTRAT = 466, FILE_SETATTR = 469 };
    static const int calls[] =
        {
            SCMP_SYS(chmod),
            SCMP_SYS(fchmod),
            SCMP_SYS(fchmodat),
            FCHMODAT2,
            SCMP_SYS(chown),
            SCMP_SYS(lchown),
            SCMP_SYS(fchown),
            SCMP_SYS(fchownat),
            SCMP_SYS(utime),
            SCMP_SYS(utimes),
            SCMP_SYS(futimesat),
            SCMP_SYS(truncate),
            SCMP_SYS(setxattr),
            SCMP_SYS(lsetxattr),
            SCMP_SYS(fsetxattr),
            SETXATTRAT,
            SCMP_SYS(removexattr),
            SCMP_SYS(lremovexattr),
            SCMP_SYS(fremovexattr),
            REMOVEXATTRAT,
            FILE_SETATTR,
            SCMP_SYS(io_uring_setup), /* its operations would bypass this filter */
        };
    /* The flags of openat2 are out of reach, and its callers fall back to openat. */
    int error = seccomp_rule_add(filter, SCMP_ACT_ERRNO(ENOSYS), SCMP_SYS(openat2), 0);
    for (size_t i = 0; i < sizeof(calls) / sizeof(calls[0]) && error == 0; i++) {
        error = seccomp_rule_add(filter, SCMP_ACT_ERRNO(EACCES), calls[i], 0);
    }
    return error;
}

static int deny_by_argument(scmp_filter_ctx filter, bool network)
{
    enum { IOCTL_TYPE = 0xff00, TYPE_SHIFT = 8, BTRFS_IOCTLS = 0x94 };
    const struct {
        int call;
        struct scmp_arg_cmp condition;
    } rules[] = {
        /* Landlock does not check the access mode 3, which opens a file for ioctl and locks alone. */
        {SCMP_SYS(open), SCMP_A1(SCMP_CMP_MASKED_EQ, O_ACCMODE, O_ACCMODE)},
        {SCMP_SYS(openat), SCMP_A2(SCMP_CMP_MASKED_EQ, O_ACCMODE, O_ACCMODE)},
        /* This leaves futimens(fd, NULL). */
        {SCMP_SYS(utimensat), SCMP_A1(SCMP_CMP_NE, 0)},
        {SCMP_SYS(utimensat), SCMP_A2(SCMP_CMP_NE, 0)},
        /* The ioctls of file systems set attributes through any descriptor. */
        {SCMP_SYS(ioctl), SCMP_A1(SCMP_CMP_MASKED_EQ, IOCTL_TYPE, 'f' << TYPE_SHIFT)},
        {SCMP_SYS(ioctl), SCMP_A1(SCMP_CMP_MASKED_EQ, IOCTL_TYPE, 'v' << TYPE_SHIFT)},
        {SCMP_SYS(ioctl), SCMP_A1(SCMP_CMP_MASKED_EQ, IOCTL_TYPE, 'X' << TYPE_SHIFT)},
        {SCMP_SYS(ioctl), SCMP_A1(SCMP_CMP_MASKED_EQ, IOCTL_TYPE, BTRFS_IOCTLS << TYPE_SHIFT)},
        /* The kernel ignores the upper half of an int, so the filter must too. */
        {SCMP_SYS(socket), SCMP_A0(SCMP_CMP_MASKED_EQ, UINT32_MAX, AF_UNIX)},
    };
    int error = network ? 0 : seccomp_rule_add(filter, SCMP_ACT_ERRNO(EACCES), SCMP_SYS(socket), 0);
    for (size_t i = 0; i < sizeof(rules) / sizeof(rules[0]) && error == 0; i++) {
        error =
            seccomp_rule_add(filter, SCMP_ACT_ERRNO(EACCES), rules[i].call, 1, rules[i].condition);
    }
    return error;
}

static bool filter_system_calls(bool network)
{
    scmp_filter_ctx filter = seccomp_init(SCMP_ACT_ALLOW);
    ASSERT(filter != NULL);
    /* This covers the 32-bit and x32 calls of a 64-bit kernel. */
    int error = seccomp_attr_set(filter, SCMP_FLTATR_ACT_BADARCH, SCMP_ACT_ERRNO(EACCES));
    error = error != 0 ? error : deny_always(filter);
    error = error != 0 ? error : deny_by_argument(filter, network);
    error = error != 0 ? error : seccomp_load(filter);
    seccomp_release(filter);
    errno = -error;
    return error == 0;
}

bool sandbox_enter(int ruleset, bool network)
{
    /* The task lists the processes to end a program that hangs. */
    return grant_in_proc(ruleset, "/proc", LANDLOCK_ACCESS_FS_READ_DIR) &&
           grant_in_proc(ruleset, "/proc/self", LANDLOCK_ACCESS_FS_READ_FILE) &&
           prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 && drop_capabilities() &&
           syscall(SYS_landlock_restrict_self, ruleset, 0) == 0 && filter_system_calls(network) &&
           close(ruleset) == 0;
}
