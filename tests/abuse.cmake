# Bad bytes, bad manners and bad peers over the real port of real processes. ABUSE_FACTOR=10 in the environment does ten times as
# much of each. (Deferred: the function is defined in cluster.cmake.)
cmake_language(DEFER CALL skv_cluster_suite abuse
    SOURCES fault/abuse/abuse_suite.c fault/abuse/bad_calls.c fault/abuse/bad_manners.c fault/abuse/bad_peers.c fault/abuse/pusher.c fault/abuse/scene.c fault/abuse/http.c
    USES client raft-node raft-core rpc proto base TIMEOUT 300
    TESTS WrongCalls RandomFrames HalfOpen SlowBodies UnreadAnswers Floods Resets ConnectionChurn
          TenThousandConnections MoreConnectionsThanFiles LyingPeers)
