/* See policy.h. */
#include "server/tls/policy.h"

#include "base/clock.h"

void tls_policy_step(struct tls_policy *policy, enum tls_survey survey, uint64_t now_ns)
{
    if (policy->state == TLS_STATE_REQUIRED) {
        return;
    }
    policy->all_tls_count = survey == TLS_SURVEY_ALL_TLS ? policy->all_tls_count + 1 : 0;
    uint64_t timeout_s =
        policy->state == TLS_STATE_OPTIONAL ? TLS_OPTIONAL_TIMEOUT_S : TLS_UNDECIDED_TIMEOUT_S;
    if (survey == TLS_SURVEY_PLAINTEXT) {
        policy->state = TLS_STATE_OPTIONAL;
        policy->plaintext_seen_ns = now_ns;
    } else if (policy->all_tls_count >= TLS_ALL_TLS_SURVEYS ||
               now_ns - policy->plaintext_seen_ns >= timeout_s * NS_PER_S) {
        policy->state = TLS_STATE_REQUIRED;
    }
}
