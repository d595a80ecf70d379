/* Which tokens are valid, and until when, during and after a rotation. */
#include "support/base_test.h"

#include "server/auth/token.h"

#define REFUSED UINT64_MAX
enum { OLD, NEW, THIRD, TOKEN_COUNT };

static struct roles roles;
static char texts[TOKEN_COUNT][TOKEN_TEXT_BYTES_MAX];
static uint8_t hashes[TOKEN_COUNT][ROLES_TOKEN_BYTES];

static int apply(struct roles_change change, int token)
{
    char why[256];
    change.kind = change.kind != 0 ? change.kind : ROLES_USER_ROTATE;
    change.user[0] = 'u';
    change.token = bytes_of(hashes[token], ROLES_TOKEN_BYTES);
    return roles_change(&roles, &change, why, sizeof(why));
}

static int rotate(enum roles_rotation step, uint64_t at_ms)
{
    return apply((struct roles_change){.rotation = step, .at_ms = at_ms, .keep_old_ms = 9000},
                 THIRD);
}

static uint64_t expiry_of(int token)
{
    char name[ROLES_NAME_BYTES_MAX];
    uint64_t expires_ms = 0;
    return token_user(&roles, texts[token], name, &expires_ms) != NULL ? expires_ms : REFUSED;
}

/* OLD would expire at 1000, the rotation ends at 100, and NEW expires at 2000. */
static int set_up(void **state)
{
    (void)state;
    roles_init(&roles);
    for (int i = 0; i < TOKEN_COUNT; i++) {
        token_make("u", texts[i], hashes[i]);
    }
    assert_int_equal(apply((struct roles_change){.kind = ROLES_USER_CREATE, .ttl_ms = 1000}, OLD),
                     0);
    return apply(
        (struct roles_change){.rotation = ROLES_ROTATION_BEGIN, .keep_old_ms = 100, .ttl_ms = 2000},
        NEW);
}

static int tear_down(void **state)
{
    (void)state;
    roles_deinit(&roles);
    return 0;
}

static void test_next_rotation_waits_and_never_extends_a_token(void **state)
{
    (void)state;
    assert_int_equal(rotate(ROLES_ROTATION_BEGIN, 99), ERR_EXISTS);
    assert_int_equal(rotate(ROLES_ROTATION_NONE, 100), ERR_UNSUPPORTED);
    assert_int_equal(rotate(ROLES_ROTATION_BEGIN, 100), 0);
    assert_int_equal(expiry_of(OLD), REFUSED);
    assert_int_equal(expiry_of(NEW), 2000);
    assert_int_equal(expiry_of(THIRD), 0);
}

static void test_cancel_restores_only_a_valid_token(void **state)
{
    (void)state;
    assert_int_equal(rotate(ROLES_ROTATION_CANCEL, 100), ERR_NOT_FOUND);
    assert_int_equal(rotate(ROLES_ROTATION_CANCEL, 99), 0);
    assert_int_equal(expiry_of(OLD), 1000);
    assert_int_equal(expiry_of(NEW), REFUSED);
}

static void test_replacement_revokes_both_and_restore_keeps_times(void **state)
{
    (void)state;
    struct buf saved = {0};
    roles_encode(&roles, &saved);
    assert_int_equal(apply((struct roles_change){.kind = ROLES_USER_TOKEN}, THIRD), 0);
    assert_int_equal(expiry_of(OLD), REFUSED);
    assert_int_equal(expiry_of(NEW), REFUSED);
    for (size_t size = 0; size < saved.size; size++) {
        assert_int_equal(roles_decode(bytes_of(saved.data, size), &roles), ERR_CORRUPT);
    }
    assert_int_equal(
        apply((struct roles_change){.kind = ROLES_RESTORE, .state = buf_view(&saved)}, OLD), 0);
    assert_int_equal(expiry_of(OLD), 100);
    assert_int_equal(expiry_of(NEW), 2000);
    buf_deinit(&saved);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_next_rotation_waits_and_never_extends_a_token, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_cancel_restores_only_a_valid_token, set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_replacement_revokes_both_and_restore_keeps_times,
                                        set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
