/* Bad bytes, bad manners and bad peers over the real port of real processes (docs/development/test-methods.md).
 * What must hold in each test is asserted by the end of its scene (scene.h).
 *
 * The abuse.* tests start a cluster and send raw HTTP/2 to its leaders. Meanwhile, each
 * operation of a normal client must succeed within 10 seconds. The servers must keep running and
 * accepting connections. Afterwards, their memory must return to within 128 MiB of its initial
 * size. ABUSE_FACTOR=10 multiplies the load by ten.
 *
 * Each test's traffic, the allowed growth of memory, and the servers' defense:
 *
 *   WrongCalls                malformed calls; 64 MiB; answered or closed within 5 s
 *   RandomFrames              random and truncated frames; 64 MiB
 *   HalfOpen                  400 stalled connections; 64 MiB; closed within 5 s before
 *                             settings, or 15 s without a ping reply
 *   SlowBodies                unfinished 19 MiB messages; 704 MiB; the limit of incomplete
 *                             requests
 *   UnreadAnswers             large responses that are never read; 704 MiB; the limit of unread
 *                             replies
 *   Floods                    pings, settings, endless headers; 32 MiB; gRPC
 *   Resets                    calls cancelled immediately; 128 MiB; SERVER_READ_TURN_BYTES and
 *                             refusals.h
 *   UnreadErrors              the same behind a response that is never read; 64 MiB; refusals.h
 *   ConcurrentResets          resets on 16 connections at once; 192 MiB; read_ahead.h
 *   ConnectionChurn           6,000 short connections; 128 MiB
 *   TenThousandConnections    10,000 open connections; 391 MiB; at most 40 KiB per connection
 *   MoreConnectionsThanFiles  more connections than file descriptors; 256 MiB; connection limit
 *   LyingPeers                valid messages with a wrong identity; 64 MiB; term, leader, config
 *                             and members stay unchanged
 *
 * These tests do not cover access control. Without TLS, any client can write, and servers trust
 * any peer that presents the right IDs. */
#include "fault/abuse/abuse.h"
#include "support/suite.h"

static const struct suite_test tests[] = {
    {"WrongCalls", test_wrong_calls},
    {"RandomFrames", test_random_frames},
    {"HalfOpen", test_half_open},
    {"SlowBodies", test_slow_bodies},
    {"UnreadAnswers", test_unread_answers},
    {"Floods", test_floods},
    {"Resets", test_resets},
    {"UnreadErrors", test_unread_errors},
    {"ConcurrentResets", test_concurrent_resets},
    {"ConnectionChurn", test_connection_churn},
    {"TenThousandConnections", test_ten_thousand_connections},
    {"MoreConnectionsThanFiles", test_more_connections_than_files},
    {"LyingPeers", test_lying_peers},
};

int main(int argc, char **argv)
{
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
