/* What a bucket's place reads beside a server: keys and places in files, and answers in XML. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "backup/storage/place.h"
#include "backup/storage/s3_access.h"
#include "backup/storage/s3_client.h"
#include "backup/storage/s3_sign.h"
#include "backup/storage/s3_xml.h"
#include "support/keywords.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char *const variables[] = {"AWS_ACCESS_KEY_ID",
                                        "AWS_SECRET_ACCESS_KEY",
                                        "AWS_SESSION_TOKEN",
                                        "AWS_PROFILE",
                                        "AWS_REGION",
                                        "AWS_DEFAULT_REGION",
                                        "AWS_ENDPOINT_URL",
                                        "AWS_ENDPOINT_URL_S3",
                                        "AWS_ENDPOINT_URL_STS",
                                        "AWS_S3_ADDRESSING_STYLE",
                                        "AWS_WEB_IDENTITY_TOKEN_FILE",
                                        "AWS_CA_BUNDLE",
                                        "AWS_CONFIG_FILE",
                                        "AWS_SHARED_CREDENTIALS_FILE"};

static void write_text(const char *path, const char *text)
{
    FILE *file = fopen(path, "we");
    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    assert_int_equal(fclose(file), 0);
}

struct scene {
    char folder[128];
    char credentials[160];
    char config[160];
};

static int set_up(void **state)
{
    struct scene *scene = mem_calloc(1, sizeof(*scene));
    const char *base = getenv("TMPDIR");
    for (size_t i = 0; i < sizeof(variables) / sizeof(variables[0]); i++) {
        assert_int_equal(unsetenv(variables[i]), 0);
    }
    (void)snprintf(scene->folder, sizeof(scene->folder), "%s/shardkv-s3-XXXXXX",
                   base == NULL ? "/tmp" : base);
    assert_non_null(mkdtemp(scene->folder));
    (void)snprintf(scene->credentials, sizeof(scene->credentials), "%s/credentials", scene->folder);
    (void)snprintf(scene->config, sizeof(scene->config), "%s/config", scene->folder);
    assert_int_equal(setenv("AWS_SHARED_CREDENTIALS_FILE", scene->credentials, 1), 0);
    assert_int_equal(setenv("AWS_CONFIG_FILE", scene->config, 1), 0);
    write_text(scene->credentials, "# mine\n[default]\naws_access_key_id = one\r\n"
                                   "aws_secret_access_key=a=b\n\n[other]\naws_access_key_id=two\n"
                                   "aws_secret_access_key = c\naws_session_token = d");
    write_text(scene->config, "[default]\nregion = eu-west-1\n[profile other]\nregion=eu-west-2\n"
                              "endpoint_url = https://host:9000/\n");
    *state = scene;
    return 0;
}

static int tear_down(void **state)
{
    struct scene *scene = *state;
    (void)unlink(scene->credentials);
    (void)unlink(scene->config);
    int error = rmdir(scene->folder);
    free(scene);
    return error;
}

static void test_access_comes_from_the_profile_that_is_meant(void **state)
{
    (void)state;
    struct s3_access access;
    char why[BACKUP_WHY_BYTES];
    assert_true(s3_access_find("http://127.0.0.1:1", &access, why, sizeof(why)));
    assert_string_equal(access.credentials.key_id, "one");
    assert_string_equal(access.credentials.secret, "a=b");
    assert_null(access.credentials.token);
    assert_string_equal(access.region, "eu-west-1");
    s3_access_deinit(&access);
    assert_int_equal(setenv("AWS_PROFILE", "other", 1), 0);
    assert_true(s3_access_find(NULL, &access, why, sizeof(why)));
    assert_string_equal(access.endpoint, "https://host:9000");
    assert_string_equal(access.credentials.key_id, "two");
    assert_string_equal(access.credentials.token, "d");
    assert_string_equal(access.region, "eu-west-2");
    s3_access_deinit(&access);
    assert_int_equal(setenv("AWS_PROFILE", "third", 1), 0);
    assert_false(s3_access_find("http://127.0.0.1:1", &access, why, sizeof(why)));
    assert_non_null(strstr(why, "profile third"));
    s3_access_deinit(&access);
}

#define KEY "aws_access_key_id = id\naws_secret_access_key = #a;b:c\n"

static void test_access_reads_each_spelling_of_a_profile(void **state)
{
    const struct scene *scene = *state;
    const struct {
        const char *profile, *credentials, *config;
    } cases[] = {
        {"", "[default] # see [other]\n" KEY, ""},
        {"", "[ default ];backups\n" KEY, ""},
        {"", "[default]\nAWS_ACCESS_KEY_ID=id\nAws_Secret_Access_Key=#a;b:c", ""},
        {"", "[default]\r  aws_access_key_id: id\r  aws_secret_access_key : #a;b:c\r", ""},
        {"", "[default]\naws_access_key_id = id # new\naws_secret_access_key = #a;b:c\t; x", ""},
        {"", "[default]\n[other] # not ours\naws_access_key_id = x\n", "[default]\n" KEY},
        {"", "[default]\naws_access_key_id = \"id\"\naws_secret_access_key = '#a;b:c' # x", ""},
        {"", "", "[profile default]\n" KEY},
        {"", "", "[default]\nsts =\n  aws_access_key_id = x\n" KEY},
        {"a", "", "[profilea]\naws_access_key_id = x\n[profile \t a]\n" KEY},
        {"a b", "", "[profile \"a b\"]\n" KEY},
        {"a b", "", "[profile 'a b']\n" KEY},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct s3_access access;
        char why[BACKUP_WHY_BYTES];
        assert_int_equal(setenv("AWS_PROFILE", cases[i].profile, 1), 0);
        write_text(scene->credentials, cases[i].credentials);
        write_text(scene->config, cases[i].config);
        assert_true(s3_access_find("http://127.0.0.1:1", &access, why, sizeof(why)));
        assert_string_equal(access.credentials.key_id, "id");
        assert_string_equal(access.credentials.secret, "#a;b:c");
        s3_access_deinit(&access);
    }
}

static void test_access_follows_services_and_names_unsupported_sources(void **state)
{
    const struct scene *scene = *state;
    struct s3_access access;
    char why[BACKUP_WHY_BYTES];
    assert_int_equal(setenv("HOME", scene->folder, 1), 0);
    assert_int_equal(setenv("AWS_CONFIG_FILE", "~/config", 1), 0);
    write_text(scene->credentials, "");
    write_text(scene->config, "[default]\nservices = own\nsso_session = work\n[services own]\n"
                              "sqs =\n  endpoint_url = http://127.0.0.1:1\n"
                              "s3 =\n  endpoint_url = http://127.0.0.1:2\n");
    assert_false(s3_access_find(NULL, &access, why, sizeof(why)));
    assert_string_equal(access.endpoint, "http://127.0.0.1:2");
    assert_non_null(strstr(why, "sso_session"));
    s3_access_deinit(&access);
}

static void test_access_of_the_environment_is_not_mixed_with_that_of_files(void **state)
{
    (void)state;
    struct s3_access access;
    char why[BACKUP_WHY_BYTES];
    assert_int_equal(setenv("AWS_PROFILE", "other", 1), 0);
    assert_int_equal(setenv("AWS_ACCESS_KEY_ID", "three", 1), 0);
    assert_false(s3_access_find(NULL, &access, why, sizeof(why)));
    s3_access_deinit(&access);
    assert_int_equal(setenv("AWS_SECRET_ACCESS_KEY", "e", 1), 0);
    assert_true(s3_access_find(NULL, &access, why, sizeof(why)));
    assert_string_equal(access.credentials.key_id, "three");
    assert_string_equal(access.credentials.secret, "e");
    assert_null(access.credentials.token);
    s3_access_deinit(&access);
}

static void test_access_without_a_named_server_is_none(void **state)
{
    (void)state;
    static const char *const wrong[] = {"localhost", "ftp://host", "http://", "http://a@b",
                                        "http://host/path"};
    struct s3_access access;
    char why[BACKUP_WHY_BYTES];
    assert_false(s3_access_find(NULL, &access, why, sizeof(why)));
    assert_non_null(strstr(why, "--endpoint=URL is missing"));
    s3_access_deinit(&access);
    for (size_t i = 0; i < sizeof(wrong) / sizeof(wrong[0]); i++) {
        assert_false(s3_access_find(wrong[i], &access, why, sizeof(why)));
        assert_keywords(why, "without & path");
        s3_access_deinit(&access);
    }
}

static void append_line(void *context, const char *text)
{
    buf_printf(context, "%s\n", text);
}

static void expect_texts(const char *xml, const char *path, const char *lines)
{
    struct buf found = {0};
    s3_xml_each(bytes_of_string(xml), path, append_line, &found);
    buf_append(&found, "", 1);
    assert_string_equal((const char *)found.data, lines);
    buf_deinit(&found);
}

static void test_xml_gives_texts_as_they_were_meant(void **state)
{
    (void)state;
    const char *xml = "\n <?xml version='1.0'?><R xmlns='s3'><A><Key>a%2Fb+c%zz&amp;&#39;&#x41;</Key></A>"
                      "<!-- <Key>1</Key> --><Key><![CDATA[<2>]]></Key><NoKey>3</NoKey><Key>cut";
    expect_texts(xml, "Key", "a%2Fb+c%zz&'A\n<2>\n");
    expect_texts(xml, "R/Key", "<2>\n");
    char *plain = s3_xml_text(bytes_of_string(xml), "Key");
    char *decoded = s3_xml_decode_key(plain);
    assert_string_equal(decoded, "a/b c%zz&'A");
    free(plain);
    free(decoded);
    assert_null(s3_xml_text(bytes_of_string(xml), "Other"));
    assert_false(s3_xml_has(bytes_of_string(xml), "R"));
    assert_true(s3_xml_has(bytes_of_string("<R/>"), "R"));
    assert_false(s3_xml_has(BYTES_EMPTY, "R"));
}

static void test_xml_ends_at_a_syntax_error_or_a_doctype(void **state)
{
    (void)state;
    expect_texts("<R><Key>1</Key><Key>&none;</Key><Key>3</Key></R>", "Key", "1\n");
    expect_texts("<!DOCTYPE Key [<!ENTITY e 'x'>]><Key>&e;</Key>", "Key", "");
}

static void test_names_are_encoded_as_they_are_signed(void **state)
{
    (void)state;
    struct buf out = {0};
    s3_encode(&out, "a/b c~\xc3\xa4+", true);
    s3_encode(&out, "/", false);
    assert_true(bytes_equal(buf_view(&out), bytes_of_string("a/b%20c~%C3%A4%2B%2F")));
    buf_deinit(&out);
}

/* The profile has static keys, so no request is made. */
static void test_access_builds_urls_and_the_sts_endpoint(void **state)
{
    (void)state;
    static const struct {
        const char *style, *endpoint, *bucket, *url, *sts;
    } cases[] = {
        {"", "https://s3.amazonaws.com:443", "b", "https://s3.amazonaws.com/b/k",
         "https://sts.eu-west-1.amazonaws.com"},
        {"auto", "https://s3.amazonaws.com.cn", "b", "https://b.s3.amazonaws.com.cn/k",
         "https://sts.eu-west-1.amazonaws.com.cn"},
        {"auto", "https://s3.amazonaws.com.test", "b", "https://s3.amazonaws.com.test/b/k", ""},
        {"virtual", "https://s3.test:9000", "b", "https://b.s3.test:9000/k", ""},
        {"virtual", "https://s3.test", "a.b", "https://s3.test/a.b/k", ""},
        {"virtual", "http://s3.test", "a@b", "http://s3.test/a%40b/k", ""},
        {"virtual", "http://127.0.0.1:1", "b", "http://127.0.0.1:1/b/k", ""},
        {"virtual", "http://[::1]:1", "b", "http://[::1]:1/b/k", ""},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct s3_access access;
        struct buf url = {0};
        char why[BACKUP_WHY_BYTES];
        assert_int_equal(setenv("AWS_S3_ADDRESSING_STYLE", cases[i].style, 1), 0);
        assert_true(s3_access_find(cases[i].endpoint, &access, why, sizeof(why)));
        s3_access_url(&access, cases[i].bucket, "k", &url);
        buf_append(&url, "", 1);
        assert_string_equal((const char *)url.data, cases[i].url);
        assert_string_equal(access.sts_endpoint != NULL ? access.sts_endpoint : "", cases[i].sts);
        buf_deinit(&url);
        s3_access_deinit(&access);
    }
}

/* The "list objects" example of the S3 API reference. */
static void test_signature_matches_the_published_example(void **state)
{
    (void)state;
    char key_id[] = "AKIAIOSFODNN7EXAMPLE";
    char secret[] = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
    struct buf headers = {0};
    s3_sign(&(struct s3_sign_request){"GET", "examplebucket.s3.amazonaws.com", "/",
                                      "max-keys=2&prefix=J", BYTES_EMPTY, "us-east-1", 1369353600},
            &(struct s3_credentials){.key_id = key_id, .secret = secret}, &headers);
    buf_append(&headers, "", 1);
    assert_non_null(strstr((const char *)headers.data,
                           "=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7\n"));
    buf_deinit(&headers);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
#define SCENE_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
        SCENE_TEST(test_access_comes_from_the_profile_that_is_meant),
        SCENE_TEST(test_access_reads_each_spelling_of_a_profile),
        SCENE_TEST(test_access_follows_services_and_names_unsupported_sources),
        SCENE_TEST(test_access_of_the_environment_is_not_mixed_with_that_of_files),
        SCENE_TEST(test_access_without_a_named_server_is_none),
        SCENE_TEST(test_access_builds_urls_and_the_sts_endpoint),
        cmocka_unit_test(test_signature_matches_the_published_example),
        cmocka_unit_test(test_xml_gives_texts_as_they_were_meant),
        cmocka_unit_test(test_xml_ends_at_a_syntax_error_or_a_doctype),
        cmocka_unit_test(test_names_are_encoded_as_they_are_signed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
