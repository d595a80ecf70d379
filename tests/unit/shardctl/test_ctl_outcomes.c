/* A command that has changed the cluster must not exit with "not done" or "unreachable" if a server
 * then stops answering. The linker replaces the cluster (--wrap), and each poll takes one second of
 * a fake clock. The controllers and group 1 have two replicas each, of which the first leads. */
#include "unit/shardctrler/config_test.h"

#include "proto/methods.h"
#include "shardctl/view.h"

#include <time.h>

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

enum { GROUP_COUNT = 2, REPLICA_COUNT = 4, OLD_LEVEL = 11, TIMEOUT_S = 5, NEVER_S = 1000 };

typeof(ctl_connect) __wrap_ctl_connect;
typeof(ctl_call) __wrap_ctl_call;
typeof(ctl_call_group) __wrap_ctl_call_group;
typeof(view_take) __wrap_view_take;
typeof(controller_client_next_ids) __wrap_controller_client_next_ids;
typeof(nanosleep) __wrap_nanosleep;

enum outage { FOLLOWER_SILENT, FOLLOWER_OLDER, CONTROLLERS_SILENT, REQUESTS_REFUSED };

static struct scenario {
    enum outage outage;
    uint64_t from_s;
    uint64_t until_s;
    uint64_t now_s;
    bool is_finalized[GROUP_COUNT];
} scenario;

static bool is_in(enum outage outage)
{
    return scenario.outage == outage && scenario.now_s >= scenario.from_s &&
           scenario.now_s < scenario.until_s;
}

static uint64_t fake_now_ns(void *)
{
    return scenario.now_s * NS_PER_S;
}

int __wrap_nanosleep(const struct timespec *, struct timespec *)
{
    return 0;
}

int __wrap_ctl_connect(struct ctl *)
{
    return CTL_DONE;
}

void __wrap_controller_client_next_ids(struct controller_client *, uint64_t *client_id,
                                       uint64_t *sequence)
{
    *client_id = *sequence = 1;
}

/* The controllers save a change of the rules, and answer nothing else. */
int __wrap_ctl_call(struct ctl *, const char *method, struct buf *, struct buf *, char *text,
                    size_t)
{
    text[0] = '\0';
    return strcmp(method, METHOD_CONTROLLER_CHANGE_ROLES) == 0 ? 0 : ERR_UNAVAILABLE;
}

int __wrap_ctl_call_group(struct ctl *, uint64_t group_id, const char *, const char *method,
                          struct buf *request, int *error, char *text, size_t)
{
    assert_string_equal(method, METHOD_ADMIN_FINISH_UPGRADE);
    buf_deinit(request);
    text[0] = '\0';
    *error = is_in(REQUESTS_REFUSED) ? ERR_DENIED : 0;
    scenario.is_finalized[group_id] = *error == 0;
    return CTL_DONE;
}

int __wrap_view_take(struct ctl *ctl, uint64_t, unsigned, struct view *out)
{
    scenario.now_s++;
    assert_true(scenario.now_s < NEVER_S);
    *out = (struct view){0};
    if (is_in(CONTROLLERS_SILENT)) {
        return ctl_fail(ctl, CTL_UNREACHABLE, "no controller answers");
    }
    out->config = config_create(1, 1);
    out->config->groups = mem_calloc(1, sizeof(*out->config->groups));
    out->config->groups[out->config->group_count++] = test_group(1);
    out->replicas = mem_calloc(REPLICA_COUNT, sizeof(*out->replicas));
    for (; out->count < REPLICA_COUNT; out->count++) {
        struct view_replica *replica = &out->replicas[out->count];
        bool leads = out->count % 2 == 0;
        *replica = (struct view_replica){.group_id = out->count / 2, .id = leads ? 1 : 2};
        if (!leads && is_in(FOLLOWER_SILENT)) {
            replica->error = ERR_TIMEOUT;
            continue;
        }
        struct msg_status_response *status = replica->status = mem_calloc(1, sizeof(*status));
        status->group_id = replica->group_id;
        status->replica_id = replica->id;
        status->leader_id = 1;
        (void)snprintf(status->role, sizeof(status->role), "%s", leads ? "leader" : "follower");
        status->level = scenario.is_finalized[replica->group_id] ? OLD_LEVEL + 1 : OLD_LEVEL;
        status->reads_level = !leads && is_in(FOLLOWER_OLDER) ? OLD_LEVEL : OLD_LEVEL + 1;
        status->keeps_level = true;
    }
    return CTL_DONE;
}

static int run(typeof(ctl_upgrade) *command, char *name, char *action)
{
    const struct clock fake_clock = {.monotonic_ns = fake_now_ns};
    struct ctl ctl = {.clock = &fake_clock, .timeout_ns = TIMEOUT_S * NS_PER_S, .command = name};
    return command(&ctl, 2, (char *[]){name, action});
}

/* The first poll is at one second. If all is well then, the controllers finalize. */
static int finish_upgrade(enum outage outage, uint64_t from_s, uint64_t until_s)
{
    scenario = (struct scenario){.outage = outage, .from_s = from_s, .until_s = until_s};
    return run(ctl_upgrade, (char[]){"upgrade"}, (char[]){"finish"});
}

static void test_upgrade_is_not_done_after_an_outage_from_the_start(void **)
{
    for (enum outage outage = FOLLOWER_SILENT; outage <= REQUESTS_REFUSED; outage++) {
        assert_int_equal(finish_upgrade(outage, 0, NEVER_S),
                         outage == CONTROLLERS_SILENT ? CTL_UNREACHABLE : CTL_NOT_DONE);
        assert_false(scenario.is_finalized[0] || scenario.is_finalized[1]);
        assert_int_equal(scenario.now_s, outage == FOLLOWER_SILENT ? TIMEOUT_S : 1);
    }
}

static void test_upgrade_is_unknown_after_an_outage_in_the_middle(void **)
{
    for (enum outage outage = FOLLOWER_SILENT; outage <= REQUESTS_REFUSED; outage++) {
        assert_int_equal(finish_upgrade(outage, 2, NEVER_S), CTL_UNKNOWN);
        assert_true(scenario.is_finalized[0] && !scenario.is_finalized[1]);
        assert_non_null(strstr(ctl_last_failure(), "do not downgrade"));
    }
}

static void test_upgrade_outlasts_a_short_outage(void **)
{
    assert_int_equal(finish_upgrade(FOLLOWER_SILENT, 1, 2), CTL_DONE);
    for (enum outage outage = FOLLOWER_SILENT; outage <= REQUESTS_REFUSED; outage++) {
        assert_int_equal(finish_upgrade(outage, 2, 3), CTL_DONE);
        assert_true(scenario.is_finalized[0] && scenario.is_finalized[1]);
    }
}

static void test_saved_switch_of_authorization_is_not_settled(void **)
{
    assert_int_equal(run(ctl_auth, (char[]){"auth"}, (char[]){"enable"}), CTL_NOT_SETTLED);
    assert_int_equal(run(ctl_auth, (char[]){"auth"}, (char[]){"disable"}), CTL_NOT_SETTLED);
    assert_non_null(strstr(ctl_last_failure(), "the change is saved"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_upgrade_is_not_done_after_an_outage_from_the_start),
        cmocka_unit_test(test_upgrade_is_unknown_after_an_outage_in_the_middle),
        cmocka_unit_test(test_upgrade_outlasts_a_short_outage),
        cmocka_unit_test(test_saved_switch_of_authorization_is_not_settled),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* NOLINTEND(bugprone-reserved-identifier) */
