/* The watcher of TLS files, on real files. It parses nothing, so the contents are plain words. */
#include "unit/base/vfs_test.h"

#include "base/rpc/tls/file_watch.h"

#include <unistd.h>

static void write_file(const char *path, const char *text)
{
    assert_int_equal(vfs_write_synced(vfs_system(), path, bytes_of_string(text)), 0);
}

static struct rpc_tls_files create_files(const struct place *place)
{
    const struct rpc_tls_files files = {path_in(place, "ca"), path_in(place, "certificate"),
                                        path_in(place, "key")};
    write_file(files.ca, "ca");
    write_file(files.certificate, "certificate");
    write_file(files.key, "key");
    return files;
}

static void test_watch_each_changed_file_is_reported_once(void **state)
{
    const struct rpc_tls_files files = create_files(*state);
    const char *paths[] = {files.ca, files.certificate, files.key};
    struct tls_watch watch = {0};
    assert_true(tls_watch_poll(&watch, &files));
    for (size_t i = 0; i < 3; i++) {
        tls_watch_accept(&watch);
        assert_true(tls_watch_is_current(&watch));
        write_file(paths[i], "new");
        assert_true(tls_watch_poll(&watch, &files));
        write_file(paths[i], "new");
        assert_false(tls_watch_poll(&watch, &files));
        assert_false(tls_watch_is_current(&watch));
    }
    assert_string_equal(tls_texts_view(&watch.accepted).key_pem, "key");
    assert_string_equal(tls_texts_view(&watch.seen).key_pem, "new");
    tls_watch_deinit(&watch);
}

static void test_watch_restored_file_is_current_again(void **state)
{
    const struct rpc_tls_files files = create_files(*state);
    struct tls_watch watch = {0};
    tls_texts_set(&watch.accepted, &(struct rpc_tls){"ca", "certificate", "key"});
    assert_int_equal(unlink(files.key), 0);
    assert_true(tls_watch_poll(&watch, &files));
    assert_int_equal(watch.seen.error, ERR_NOT_FOUND);
    assert_false(tls_watch_is_current(&watch));
    assert_false(tls_watch_poll(&watch, &files));
    write_file(files.key, "key");
    assert_true(tls_watch_poll(&watch, &files));
    assert_true(tls_watch_is_current(&watch));
    tls_watch_deinit(&watch);
}

static void test_watch_empty_files_are_not_current_until_accepted(void **state)
{
    const char *path = path_in(*state, "empty");
    write_file(path, "");
    const struct rpc_tls_files without_ca = {NULL, path, path};
    struct tls_watch watch = {0};
    assert_false(tls_watch_poll(&watch, &without_ca));
    assert_int_equal(watch.seen.error, 0);
    assert_string_equal(tls_texts_view(&watch.seen).ca_pem, "");
    assert_false(tls_watch_is_current(&watch));
    tls_watch_deinit(&watch);
}

static void test_texts_first_unreadable_file_is_named(void **state)
{
    const struct rpc_tls_files files = create_files(*state);
    struct tls_texts texts = {0};
    assert_int_equal(unlink(files.key), 0);
    assert_int_equal(truncate(files.certificate, TLS_FILE_BYTES_MAX + 1), 0);
    assert_int_equal(tls_texts_read(&files, &texts), ERR_TOO_LARGE);
    assert_ptr_equal(texts.failed_path, files.certificate);
    assert_int_equal(truncate(files.certificate, TLS_FILE_BYTES_MAX), 0);
    assert_int_equal(tls_texts_read(&files, &texts), ERR_NOT_FOUND);
    assert_ptr_equal(texts.failed_path, files.key);
    assert_int_equal(texts.certificate.size, TLS_FILE_BYTES_MAX);
    tls_texts_deinit(&texts);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_watch_each_changed_file_is_reported_once),
        TEST(test_watch_restored_file_is_current_again),
        TEST(test_watch_empty_files_are_not_current_until_accepted),
        TEST(test_texts_first_unreadable_file_is_named),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
