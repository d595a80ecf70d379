/* Revoked certificates, and the format of the rules that stores them. */
#include "support/base_test.h"

#include "cluster/policy/roles.h"

static void test_serial_in_any_notation_is_normalized(void **state)
{
    (void)state;
    static const char *const valid[] = {"a0f", "0A0F", "00:0a:0f", "0xA0F", "serial=0A0F"};
    static const char *const invalid[] = {"", ":", "0x", "-1", "a f", "alice.pem"};
    struct certificate_id id;
    for (size_t i = 0; i < sizeof(valid) / sizeof(valid[0]); i++) {
        assert_true(certificate_id_of_serial(valid[i], &id));
        assert_string_equal(id.serial, "A0F");
    }
    for (size_t i = 0; i < sizeof(invalid) / sizeof(invalid[0]); i++) {
        assert_false(certificate_id_of_serial(invalid[i], &id));
    }
}

static void test_revocation_by_file_spares_another_key(void **state)
{
    (void)state;
    const struct certificate_id first = {.serial = "1", .has_key = true, .key_hash = {1}};
    const struct certificate_id second = {.serial = "1", .has_key = true, .key_hash = {2}};
    const struct certificate_id any = {.serial = "1"};
    struct revocations list = {0};
    assert_int_equal(revocations_add(&list, &first), 0);
    assert_true(revocations_contain(&list, &first));
    assert_false(revocations_contain(&list, &second));
    assert_int_equal(revocations_add(&list, &any), 0);
    assert_true(revocations_contain(&list, &second));
    assert_true(revocations_remove(&list, &any));
    assert_int_equal(list.count, 0);
    revocations_deinit(&list);
}

static void test_revocation_by_file_covers_renewals(void **state)
{
    (void)state;
    const struct certificate_id revoked = {.serial = "2", .has_key = true, .key_hash = {1}};
    const struct certificate_id renewed = {.serial = "3", .has_key = true, .key_hash = {1}};
    const struct certificate_id other = {.serial = "1", .has_key = true, .key_hash = {2}};
    struct revocations list = {0}, decoded = {0};
    struct buf bytes = {0};
    assert_int_equal(revocations_add(&list, &other), 0);
    assert_int_equal(revocations_add(&list, &(struct certificate_id){.serial = "2"}), 0);
    assert_false(revocations_contain(&list, &renewed));
    assert_int_equal(revocations_add(&list, &revoked), 0);
    revocations_encode(&list, &bytes);
    struct reader reader = reader_of(buf_view(&bytes));
    assert_true(revocations_decode(&reader, &decoded));
    assert_true(revocations_contain(&decoded, &renewed));
    assert_true(revocations_remove(&decoded, &renewed));
    assert_false(revocations_contain(&decoded, &renewed));
    assert_true(revocations_contain(&decoded, &revoked));
    assert_true(revocations_contain(&decoded, &other));
    buf_deinit(&bytes);
    revocations_deinit(&decoded);
    revocations_deinit(&list);
}

static void test_format_is_refused_when_truncated_and_omitted_for_old_readers(void **state)
{
    (void)state;
    struct roles roles = {.version = 1, .foundation = 2};
    struct roles decoded = {0};
    struct buf bytes = {0};
    hosts_add_address(&roles.hosts, "[::1]:7000", 3);
    assert_int_equal(revocations_add(&roles.revoked, &(struct certificate_id){.serial = "1"}), 0);
    roles_encode(&roles, &bytes);
    for (size_t size = 0; size < bytes.size; size++) {
        assert_int_equal(roles_decode(bytes_of(bytes.data, size), &decoded), ERR_CORRUPT);
    }
    assert_int_equal(roles_decode(buf_view(&bytes), &decoded), 0);
    assert_true(hosts_have_members(&decoded.hosts, &roles.hosts));
    assert_int_equal(decoded.revoked.count, 1);
    buf_deinit(&bytes);
    roles_deinit(&decoded);
    roles_deinit(&roles);
}

static void test_restoring_an_older_state_keeps_revocations(void **state)
{
    (void)state;
    const struct certificate_id id = {.serial = "1"};
    struct roles roles = {.version = 1, .foundation = 2};
    struct buf older = {0};
    char why[256];
    roles_encode(&roles, &older);
    roles.version++;
    assert_int_equal(revocations_add(&roles.revoked, &id), 0);
    const struct roles_change change = {.kind = ROLES_RESTORE, .state = buf_view(&older)};
    assert_int_equal(roles_change(&roles, &change, why, sizeof(why)), 0);
    assert_true(revocations_contain(&roles.revoked, &id));
    buf_deinit(&older);
    roles_deinit(&roles);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_restoring_an_older_state_keeps_revocations),
        cmocka_unit_test(test_serial_in_any_notation_is_normalized),
        cmocka_unit_test(test_revocation_by_file_spares_another_key),
        cmocka_unit_test(test_revocation_by_file_covers_renewals),
        cmocka_unit_test(test_format_is_refused_when_truncated_and_omitted_for_old_readers),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
