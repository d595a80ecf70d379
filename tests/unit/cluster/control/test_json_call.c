/* JSON messages are checked against proto/control.proto. */
#include "cluster/control/json_call.h"

#include "proto/methods.h"
#include "support/base_test.h"

/* gives. Single quotes in `text` stand for double ones. */
static char *unquote(const char *text)
{
    char *copy = mem_strdup(text);
    for (char *at = copy; (at = strchr(at, '\'')) != nullptr;) {
        *at = '"';
    }
    return copy;
}

/* `why` is empty for a request that is accepted. */
static void assert_request(const char *method, const char *text, int error, const char *why)
{
    char *json = unquote(text);
    struct buf bytes = {};
    struct json_request request = {.method = method};
    msg_json_request_encode(&(struct msg_json_request){.json = bytes_of_string(json)}, &bytes);
    assert_int_equal(json_request_parse(buf_view(&bytes), &request), error);
    assert_string_equal(request.text, why);
    assert_true(error == 0 ? json_is_object(request.body) : request.body == nullptr);
    json_decref(request.body);
    buf_deinit(&bytes);
    free(json);
}

static void assert_response(const char *method, const char *text, const char *why)
{
    char *json = unquote(text);
    struct buf bytes = {};
    struct msg_json_response response;
    json_t *body = nullptr;
    msg_json_response_encode(&(struct msg_json_response){.json = bytes_of_string(json)}, &bytes);
    assert_int_equal(json_response_parse(method, buf_view(&bytes), &response, &body),
                     why[0] != '\0' ? ERR_PROTOCOL : 0);
    assert_string_equal(response.header.message, why);
    assert_true(why[0] == '\0' ? json_is_object(body) : body == nullptr);
    json_decref(body);
    buf_deinit(&bytes);
    free(json);
}

static void test_request_of_wrong_type_names_the_field(void **)
{
    static const char *const cases[][2] = {
        {"{'id':'7'}", "the field 'id' must be an integer"},
        {"{'id':7.0}", "the field 'id' must be an integer"},
        {"{'zone':7}", "the field 'zone' must be a string"},
        {"{'disk_full':1}", "the field 'disk_full' must be true or false"},
        {"{'vitals':[]}", "the field 'vitals' must be an object"},
        {"{'faults':{}}", "the field 'faults' must be an array"},
        {"{'records':[]}", "the field 'records' must be an object"},
        {"{'moved_from':['a',null]}", "the field 'moved_from[1]' must be a string"},
        {"{'replicas':[{},{'id':1,'port':''}]}", "the field 'replicas[1].port' must be an integer"},
        {"{'records':{'a':{},'b':{'body':{'lost':[1]}}}}",
         "the field 'records[1].body.lost[0]' must be a string"},
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_request(METHOD_CONTROLLER_HEARTBEAT, cases[i][0], ERR_INVALID, cases[i][1]);
    }
}

static void test_request_with_unknown_null_or_negative_fields_is_accepted(void **)
{
    static const char *const texts[] = {"", "{'later':[1,{}],'vitals':{'later':''}}",
                                        "{'id':null,'vitals':null,'faults':null}", "{'id':-1}"};
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
        assert_request(METHOD_CONTROLLER_HEARTBEAT, texts[i], 0, "");
    }
}

static void test_request_without_an_object_is_malformed(void **)
{
    static const char *const texts[] = {"[]", "7", "{", "{'id':1,'id':2}"};
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
        assert_request(METHOD_NODE_RECOVER, texts[i], ERR_PROTOCOL, err_text(ERR_PROTOCOL));
    }
}

static void test_name_of_two_forms_has_either_type(void **)
{
    assert_request(METHOD_CONTROLLER_ENROLL, "{'replicas':3}", 0, "");
    assert_request(METHOD_CONTROLLER_ENROLL, "{'replicas':[{'id':3}]}", 0, "");
    assert_request(METHOD_CONTROLLER_ENROLL, "{'replicas':[3]}", ERR_INVALID,
                   "the field 'replicas[0]' must be an object");
    assert_request(METHOD_CONTROLLER_ENROLL, "{'replicas':''}", ERR_INVALID,
                   "the field 'replicas' must be an array");
}

static void test_array_message_is_checked_by_position(void **)
{
    const char *method = METHOD_CONTROLLER_ISSUE_CERTIFICATE;
    assert_request(method, "{'nodes':{'1':['a'],'2':['a','b',3,4]}}", 0, "");
    assert_request(method, "{'nodes':{'1':['a',2]}}", ERR_INVALID,
                   "the field 'nodes[0][1]' must be a string");
}

static void test_response_is_checked_against_its_own_message(void **)
{
    assert_response(METHOD_CONTROLLER_REPORT, "{'jobs':[{'progress':1},{'progress':0.5}]}", "");
    assert_response(METHOD_CONTROLLER_REPORT, "{'jobs':[{'progress':''}]}",
                    "the response is malformed: the field 'jobs[0].progress' must be a number");
    assert_response(METHOD_CONTROLLER_REPORT, "[]", "the response is malformed");
    assert_response(METHOD_NODE_DIAGNOSTICS, "{'jobs':1,'settings':{'a':1,'b':[''],'c':{}}}", "");
}

static void test_response_with_an_error_returns_it(void **)
{
    struct buf bytes = {};
    struct msg_json_response response = {};
    json_t *body = json_null();
    msg_response_header_set(&response.header, ERR_BUSY, "later");
    msg_json_response_encode(&response, &bytes);
    response = (struct msg_json_response){};
    assert_int_equal(json_response_parse(METHOD_NODE_PROBE, buf_view(&bytes), &response, &body),
                     ERR_BUSY);
    assert_string_equal(response.header.message, "later");
    assert_null(body);
    buf_deinit(&bytes);
}

/* Asserts that the text arrives unchanged. */
static void send_heartbeat(void *text)
{
    char *json = unquote(text);
    json_t *body = json_loads(json, 0, nullptr);
    struct buf bytes = {};
    struct msg_json_request message;
    json_request_encode(METHOD_CONTROLLER_HEARTBEAT, body, &bytes);
    assert_int_equal(msg_json_request_decode(buf_view(&bytes), &message), 0);
    assert_true(bytes_equal(message.json, bytes_of_string(json)));
    json_decref(body);
    buf_deinit(&bytes);
    free(json);
}

static void reply_with_unknown_field(void *)
{
    json_reply(nullptr, &(struct json_reply){.method = METHOD_NODE_CALL_BACK,
                                             .body = json_pack("{s:s}", "address", "")});
}

static void test_sending_a_violation_aborts_only_tests(void **)
{
    char unknown[] = "{'vitals':{'heat':1}}";
    char mistyped[] = "{'zone':1}";
    char relayed[] = "{'records':{'a':{'later':1,'body':1}}}";
    assert_int_equal(unsetenv(JSON_CHECK_VARIABLE), 0);
    send_heartbeat(unknown);
    send_heartbeat(mistyped);
    assert_int_equal(setenv(JSON_CHECK_VARIABLE, "1", 1), 0);
    send_heartbeat(relayed);
    assert_aborts(send_heartbeat, unknown, "'vitals.heat' is not in proto/control.proto");
    assert_aborts(send_heartbeat, mistyped, "'zone' must be a string");
    assert_aborts(reply_with_unknown_field, nullptr, "'address' is not in proto/control.proto");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_request_of_wrong_type_names_the_field),
        cmocka_unit_test(test_request_with_unknown_null_or_negative_fields_is_accepted),
        cmocka_unit_test(test_request_without_an_object_is_malformed),
        cmocka_unit_test(test_name_of_two_forms_has_either_type),
        cmocka_unit_test(test_array_message_is_checked_by_position),
        cmocka_unit_test(test_response_is_checked_against_its_own_message),
        cmocka_unit_test(test_response_with_an_error_returns_it),
        cmocka_unit_test(test_sending_a_violation_aborts_only_tests),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
