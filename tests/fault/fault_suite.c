/* The tests of faults on real processes, J1 to J15 of the scenarios: the table of all of them, by
 * theme (fault_test.h). Without a name each runs in a process of its own, so that one that is
 * skipped, or changes its network namespace, does not end or change the others.
 *
 * Six clients read and write 12 keys. Two more readers per server bypass the library, to expose
 * stale reads from former leaders and shard owners. Every second seed enables lease reads.
 *
 * Each test's fault, and then what it checks in addition:
 *
 *   J1                       the leader, a quorum or all replicas are killed; failover succeeds
 *   J2                       the leader is paused; no stale reads
 *   J3                       partitions, one-way links and packet loss among five replicas; 50
 *                            operations complete within 10 seconds
 *   J4                       partitions, kills, pauses, migrations and replica replacement
 *                            together; the replacement finishes
 *   J5                       a leader in a minority receives a membership change; the change is
 *                            rolled back
 *   J6                       shards migrate; every row arrives once
 *   J7                       the source or destination group is killed; the other groups' shards
 *                            stay available; every row arrives once
 *   J8                       single replicas are killed during a migration; every row arrives
 *                            once
 *   J9                       all servers lose power and unsynced data; acknowledged writes
 *                            survive
 *   J10, J10.Running         a replica's files are corrupted; it exits and names the file; a
 *                            flipped bit in a MANIFEST record's length or type may go
 *                            undetected, and the replica must then match its peers
 *   J10.Sums                 a corrupt replica leads a migration, export or Raft snapshot; no
 *                            row is lost
 *   J11                      a follower lags beyond the retained log; it catches up by one
 *                            snapshot within 20 seconds
 *   J12, J12.Lease           wall clocks jump; clock rates vary from 0.5 to 2 (with leases, 0.95
 *                            to 1.065); no stale reads
 *   J13                      client connections are reset or stalled; appends apply once, in
 *                            order
 *   J14, J14.Errors, J14.Memory, J14.Files
 *                            a full disk without a reserve, I/O errors, no memory or file
 *                            descriptors; the server exits with the reason; after a disk fault,
 *                            it can start again once the disk works
 *   J14.Room                 a full disk with --disk-reserve; no server exits; gets and deletes
 *                            continue; writes resume when space is free
 *   J14.Stall, J14.Slow, J14.Slower
 *                            the leader's syncs take 3 s, 100 ms or 15 ms; another replica takes
 *                            over
 *   J14.Reads, J14.Transfer  a follower's sync stalls; reads do not wait; a leader transfer
 *                            succeeds
 *   J15                      the controller leader is killed during concurrent moves; each
 *                            acknowledged change applies once
 *
 * fault_suite --list prints all variants. J9.Planted disables syncs and J12.Planted nearly stops
 * a lease holder's clock, to verify that the checks detect the resulting violation.
 *
 * The injection tools, under tests:
 *
 *   support/cluster/harness_net.h
 *                        Puts each server in a network namespace and drops packets with
 *                        nftables. Clients still reach every server. The namespaces disappear
 *                        with the test.
 *   fault/tools/proxy.h  Drops requests or responses and resets connections, so clients retry
 *                        writes that were already applied.
 *   fault/tools/shim.c   Is preloaded into a server. Fails, delays or crashes the nth file
 *                        operation, disables syncs, or skews clocks.
 *   support/fake_vfs.h   Gives unit tests an in-memory file system that loses or tears unsynced
 *                        data, fails calls, fills up and flips bits. Log and snapshot tests
 *                        crash at every write, sync, rename and unlink. */
#include "fault/fault_test.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { TESTS_MAX = 64 };

static const struct suite_test *const themes[] = {
    fault_kill_tests, fault_admins_tests, fault_moves_tests,
    fault_net_tests,  fault_proxy_tests,  fault_disk_tests,
};

/* 0: passed. */
static int run_apart(const struct suite_test *test)
{
    fflush(NULL);
    pid_t pid = fork();
    if (pid == 0) {
        char *argv[] = {"fault_suite", (char *)test->name, NULL};
        exit(suite_main(2, argv, test, 1));
    }
    int status = 0;
    if (pid < 0 || waitpid(pid, &status, 0) != pid) {
        fprintf(stderr, "%s: %s\n", test->name, strerror(errno));
        return 1;
    }
    return WIFEXITED(status) ? WEXITSTATUS(status) : 1;
}

int main(int argc, char **argv)
{
    struct suite_test tests[TESTS_MAX];
    size_t count = 0;
    for (size_t theme = 0; theme < sizeof(themes) / sizeof(themes[0]); theme++) {
        for (const struct suite_test *test = themes[theme]; test->name != NULL; test++) {
            CHECK_CMP(count, <, TESTS_MAX);
            tests[count++] = *test;
        }
    }
    if (argc > 1) {
        return suite_main(argc, argv, tests, count);
    }
    size_t passed = 0, skipped = 0;
    for (size_t i = 0; i < count; i++) {
        int code = run_apart(&tests[i]);
        passed += code == 0;
        skipped += code == SUITE_EXIT_SKIPPED;
    }
    printf("%zu passed, %zu skipped, %zu failed\n", passed, skipped, count - passed - skipped);
    return passed + skipped == count ? 0 : 1;
}
