/* Every call of shardkv.hpp, on the cluster that SHARDKV_CONTROLLERS names. test_binding.py builds
 * and runs it, and stops and wakes the cluster's group when a line says so. */
#include <shardkv.hpp>
#include <shardkv_lock.hpp>
#include <shardkv_range.hpp>
#include <shardkv_tx.hpp>

#include <cstdlib>
#include <iostream>
#include <semaphore.h>
#include <type_traits>

using namespace std::chrono_literals;
using shardkv::client;
using shardkv::result;

static_assert(!std::is_copy_constructible_v<client> && !std::is_copy_constructible_v<shardkv::rows>,
              "each has one owner");
static_assert(!std::is_convertible_v<result, bool>, "three outcomes are no bool");

static int failures;

template <typename Seen, typename Wanted>
static void equal_at(int line, const char *what, const Seen &seen, const Wanted &wanted)
{
    if (!(seen == wanted)) {
        failures++;
        std::cout << "FAIL: line " << line << ": " << what << " is " << seen << ", want " << wanted
                  << '\n';
    }
}
#define EQUAL(seen, wanted) equal_at(__LINE__, #seen, seen, wanted)

/* The code of the error that `call` throws, or -1; and what it says. */
template <typename Call> static int thrown(Call call, std::string *text = nullptr)
{
    try {
        call();
    } catch (const shardkv::error &error) {
        EQUAL(error.outcome, SKV_NOT_DONE);
        if (text != nullptr) {
            *text = error.what();
        }
        return error.code;
    }
    return -1;
}

static std::string keys_of(shardkv::rows rows)
{
    std::string keys;
    for (auto &row : rows) {
        keys += row.key + "=" + row.value + " ";
    }
    return keys;
}

static void must(const result &ended)
{
    EQUAL(ended.outcome, SKV_DONE);
    EQUAL(ended.code, SKV_OK);
}

static void test_open()
{
    std::string text;
    shardkv::options options;
    options.controllers = "127.0.0.1:1"; /* nobody listens there */
    options.open_timeout = 300ms;
    EQUAL(thrown([&] { client db(options); }, &text), SKV_UNAVAILABLE);
    EQUAL(text.find("127.0.0.1:1") != std::string::npos, true);
    EQUAL(thrown([] { client db("no port"); }, &text), SKV_INVALID);
    EQUAL(text.empty(), false);
    options = {};
    options.cluster = "another";
    EQUAL(thrown([&] { client db(options); }), SKV_WRONG_CLUSTER);
    options = {};
    options.tls_ca_file = options.tls_certificate_file = options.tls_key_file = "/nonexistent";
    EQUAL(thrown([&] { client db(options); }), SKV_IO);
}

static void test_one_key(client &db)
{
    const std::string bytes("a\0\xff", 3);
    EQUAL(db.get("one").has_value(), false);
    const result put = db.put("one", bytes, 5s);
    must(put);
    const auto row = db.get("one");
    EQUAL(row.has_value(), true);
    EQUAL(row->key, "one");
    EQUAL(row->value, bytes);
    EQUAL(row->version, put.version);
    const result appended = db.append("one", "more");
    must(appended);
    EQUAL(db.get("one")->value, bytes + "more");

    const result late = db.compare_and_set("one", put.version, "late");
    EQUAL(late.outcome, SKV_NOT_DONE);
    EQUAL(late.code, SKV_VERSION_MISMATCH);
    EQUAL(late.version, appended.version);
    must(db.compare_and_set("one", appended.version, "set"));
    EQUAL(db.get("one")->value, "set");
    must(db.put("one", {}));
    EQUAL(db.get("one").value().value, "");

    must(db.remove("one"));
    EQUAL(db.get("one").has_value(), false);
    must(db.compare_and_set("one", 0, "new"));
    EQUAL(db.compare_and_set("one", 0, "again").code, SKV_VERSION_MISMATCH);
    EQUAL(db.get("one")->value, "new");

    const result refused = db.put(std::string(SKV_KEY_BYTES_MAX + 1, 'k'), "x");
    EQUAL(refused.outcome, SKV_NOT_DONE);
    EQUAL(refused.code, SKV_TOO_LARGE);
    EQUAL(thrown([&] { db.get({}); }), SKV_INVALID);
}

static void test_expiry(client &db)
{
    using std::chrono::hours;
    using std::chrono::milliseconds;
    must(db.put_ttl("ttl", "x", hours(1)));
    EQUAL(db.get("ttl")->value, "x");
    EQUAL(db.ttl("ttl").value() <= hours(1), true);
    must(db.touch("ttl", hours(2)));
    EQUAL(db.ttl("ttl").value() > hours(1), true);
    EQUAL(db.get("ttl")->ttl.has_value(), false);
    auto expiring = db.scan("ttl");
    const milliseconds left = expiring.next()->ttl.value();
    EQUAL(left > hours(1) && left <= hours(2), true);
    must(db.persist("ttl"));
    auto lasting = db.scan("ttl");
    EQUAL(lasting.next()->ttl.value() == milliseconds::max(), true);
    EQUAL(db.ttl("ttl").value() == milliseconds::max(), true);
    EQUAL(db.touch("ttl", milliseconds(-1)).code, SKV_INVALID);
    must(db.remove("ttl"));
    EQUAL(db.ttl("ttl").has_value(), false);
    EQUAL(db.persist("ttl").code, SKV_NOT_FOUND);
}

static void test_transaction(client &db)
{
    const result made = db.run(shardkv::transaction()
                                   .if_version("{t}id", 0)
                                   .then_put("{t}id", "x")
                                   .then_append("{t}log", "made;"));
    must(made);
    EQUAL(db.get("{t}log")->version, made.version);

    const result failed =
        db.run(shardkv::transaction().if_present("{t}id").then_remove("{t}id").if_value("{t}log",
                                                                                        "other"));
    EQUAL(failed.outcome, SKV_NOT_DONE);
    EQUAL(failed.code, SKV_VERSION_MISMATCH);
    EQUAL(failed.version, 2u);
    EQUAL(db.get("{t}id")->value, "x");

    const auto append = shardkv::transaction().then_append("{t}once", "x");
    for (const char *id : {"first", "first", "second"}) {
        must(db.run_once(append, id));
    }
    EQUAL(db.run_once(append, "").code, SKV_INVALID);
    EQUAL(db.get("{t}once")->value, "xx");
    must(db.remove("{t}once"));

    shardkv::transaction steps; /* keeps what the temporaries held */
    steps.if_value(std::string("{t}") + "log", std::string("made") + ";");
    steps.if_version("{t}id", db.get("{t}id")->version).then_remove("{t}id");
    must(db.run(steps));
    EQUAL(db.get("{t}id").has_value(), false);
    /* Keys without a common tag lie in several shards. */
    EQUAL(db.run(shardkv::transaction().then_put("apart1", "1").then_put("apart2", "2")).code,
          SKV_OK);
    const result apart = db.run(
        shardkv::transaction().then_remove("apart1").then_remove("apart2").if_value("apart1", "2"));
    EQUAL(apart.code, SKV_VERSION_MISMATCH);
    EQUAL(apart.version, 2u);
    EQUAL(db.get("apart2")->value, "2");
    EQUAL(db.run(shardkv::transaction()).code, SKV_INVALID);
    const auto lock = shardkv::transaction().if_version("lock", 0).then_put_ttl("lock", "me", 1h);
    must(db.run(lock));
    EQUAL(db.run(lock).code, SKV_VERSION_MISMATCH);
    EQUAL(db.ttl("lock").value() <= 1h, true);
    EQUAL(db.run(shardkv::transaction().then_put_ttl("lock", "me", 0ms)).code, SKV_INVALID);
}

static void test_counters(client &db)
{
    const shardkv::ttl_options keep{{}, true};
    EQUAL(db.get_ex("count").has_value(), false);
    EQUAL(db.increment("count", -2, {1h}).value, -2);
    EQUAL(db.increment("count", INT64_MIN).code, SKV_OVERFLOW);
    EQUAL(db.increment("count", 1, {0ms}).code, SKV_INVALID);
    must(db.put_ex("count", "5", keep));
    must(db.compare_and_set_ex("count", db.get_ex("count")->version, "6", {2h, true}));
    must(db.run(shardkv::transaction().then_put_ex("count", "7", keep).then_increment("count")));
    db.set_read_policy(SKV_READ_FOLLOWERS);
    EQUAL(db.get("count")->value, "8");
    EQUAL(db.get_stale("never written", 1s).has_value(), false);
    db.set_read_policy(SKV_READ_AUTO);
    EQUAL(db.get_ex("count")->value, "8");
    EQUAL(db.get_ex("count")->ttl.value() <= 1h, true);
    EQUAL(db.start({SKV_PUT_EX, "count", std::string(sizeof(skv_update), 'x')}).get().code,
          SKV_INVALID);

    shardkv::transaction across;
    for (unsigned i = 0; i < 8; i++) {
        across.then_increment("count" + std::to_string(i), 3);
    }
    for (unsigned i = 0; i < 8; i++) {
        const std::string key = "count" + std::to_string(i);
        must(db.put(key, "text"));
        const result refused = db.run(across);
        EQUAL(refused.code, SKV_NOT_INTEGER);
        EQUAL(refused.version, i);
        must(db.remove(key));
    }
    must(db.run(across));
    for (unsigned i = 0; i < 8; i++) {
        EQUAL(db.increment("count" + std::to_string(i)).value, 4);
    }
    EQUAL(db.get_ex("count0")->ttl.value() == shardkv::milliseconds::max(), true);
}

static void test_many(client &db)
{
    std::vector<shardkv::command> puts;
    for (int i = 0; i < 1000; i++) {
        puts.push_back({SKV_PUT, "many:" + std::to_string(i), std::to_string(i)});
    }
    for (const result &put : db.run(puts)) {
        must(put);
    }
    const auto results = db.run({{SKV_GET, "many:7"},
                                 {SKV_GET, "none"},
                                 {SKV_GET, ""},
                                 {SKV_CAS, "many:7", "x", 1u << 30}});
    EQUAL(results.size(), 4u);
    EQUAL(results[0].value, "7");
    EQUAL(results[1].outcome, SKV_DONE);
    EQUAL(results[1].code, SKV_NOT_FOUND);
    EQUAL(results[2].outcome, SKV_NOT_DONE);
    EQUAL(results[2].code, SKV_INVALID);
    EQUAL(results[3].code, SKV_VERSION_MISMATCH);
    EQUAL(db.run(std::vector<shardkv::command>()).size(), 0u);
}

static void test_futures(client &db)
{
    std::vector<std::future<result>> gets;
    for (int i = 0; i < 1000; i++) {
        gets.push_back(db.start({SKV_GET, "many:" + std::to_string(i)}));
    }
    for (int i = 0; i < 1000; i++) {
        EQUAL(gets[static_cast<std::size_t>(i)].get().value, std::to_string(i));
    }
    const result refused = db.start({SKV_PUT, ""}).get();
    EQUAL(refused.outcome, SKV_NOT_DONE);
    EQUAL(refused.code, SKV_INVALID);
    std::future<result> forgotten = db.start({SKV_PUT, "forgotten", "x"});
    forgotten = {};
}

static void test_rows(client &db)
{
    for (const char *key : {"r:b", "r:a", "r:d", "r:c", "s:a"}) {
        must(db.put(key, key + 2));
    }
    EQUAL(keys_of(db.scan("r:")), "r:a=a r:b=b r:c=c r:d=d ");
    EQUAL(keys_of(db.scan("nothing")), "");
    EQUAL(thrown([&] { db.scan({{}, {}, {}, {}, "no cursor"}); }), SKV_INVALID);

    shardkv::scan_options options;
    options.start = "r:b";
    options.end = "s:";
    options.reverse = true;
    options.keys_only = true;
    options.limit = 2;
    shardkv::rows page = db.scan(options, 5s);
    EQUAL(page.next()->key, "r:d");
    shardkv::rows moved = std::move(page);
    EQUAL(moved.next()->key, "r:c");
    EQUAL(moved.next() == nullptr, true);
    EQUAL(moved.next() == nullptr, true);
    EQUAL(moved.changed(), 0u);
    options.cursor = moved.cursor();
    moved = db.scan(options);
    EQUAL(keys_of(std::move(moved)), "r:b= ");

    options = {};
    options.tag = "t";
    EQUAL(keys_of(db.scan(options)), "{t}log=made; ");
    std::size_t count = 0;
    for (auto &row : db.scan()) {
        count += row.key.substr(0, 5) == "many:";
    }
    EQUAL(count, 1000u);
    EQUAL(keys_of(client(shardkv::options()).scan("s:")), "s:a=a "); /* the client is gone */
}

static void test_snapshot(client &db)
{
    for (int i = 0; i < 8; i++) {
        must(db.put("s" + std::to_string(i), std::to_string(i)));
    }
    const auto rows = db.snapshot({"s7", "none", "s0", "s3"});
    EQUAL(rows.size(), 4u);
    EQUAL(rows[0]->value + rows[2]->value + rows[3]->value, "703");
    EQUAL(rows[3]->version, db.get("s3")->version);
    EQUAL(rows[1].has_value(), false);
    EQUAL(db.snapshot({}).size(), 0u);
    EQUAL(thrown([&] { db.snapshot({"s1", ""}); }), SKV_INVALID);
}

/* The next change, in words. */
static std::string change_of(shardkv::changes &changes)
{
    static const char *const kinds[] = {"none", "put", "delete", "expired", "lost"};
    const auto given = changes.next();
    return given ? std::string(kinds[given->kind]) + " " + given->key + "=" + given->value : "none";
}

static void test_changes(client &db)
{
    shardkv::watch_options options;
    options.prefix = "w:";
    shardkv::changes changes = db.watch(options);
    const std::string start = changes.token();
    must(db.put("w:a", "1"));
    must(db.append("w:a", "2"));
    must(db.put("x:a", "no"));
    must(db.remove("w:a"));
    EQUAL(change_of(changes), "put w:a=1");
    EQUAL(change_of(changes), "put w:a=12");
    EQUAL(change_of(changes), "delete w:a=");
    EQUAL(changes.next(0ms).has_value(), false);
    must(db.put_ttl("w:a", "3", 1h));
    const auto put = changes.next();
    EQUAL(put->ttl > 0ms && put->ttl <= 1h, true);
    const auto age = std::chrono::system_clock::now() - put->time.value();
    EQUAL(age > -1min && age < 1min, true);
    must(db.persist("w:a"));
    EQUAL(changes.next()->ttl == shardkv::milliseconds::max(), true);
    must(db.remove("w:a"));
    EQUAL(changes.next()->ttl.has_value(), false);
    options.token = start;
    changes = client(shardkv::options()).watch(options); /* that client object is gone */
    EQUAL(change_of(changes), "put w:a=1");
    options.prefix = "other";
    EQUAL(thrown([&] { db.watch(options); }), SKV_INVALID);
}

static void test_moves()
{
    client first{shardkv::options()};
    client second = std::move(first);
    must(second.put("moved", "1"));
    first = client(std::getenv("SHARDKV_CONTROLLERS"));
    must(first.append("moved", "2"));
    shardkv::rows rows = second.scan("moved");
    second = std::move(first);
    rows = second.scan("moved"); /* closes the last scan of a client, and so the client */
    EQUAL(keys_of(std::move(rows)), "moved=12 ");
    std::vector<client> several;
    several.push_back(std::move(second));
    several.emplace_back(shardkv::options());
    several.emplace_back(shardkv::options());
    several.erase(several.begin());
    EQUAL(several.front().get("moved")->value, "12");
}

static void tell(const char *what)
{
    std::string answer;
    std::cout << what << std::endl;
    std::getline(std::cin, answer);
    EQUAL(answer, "done");
}

static void test_locks(client &db)
{
    shardkv::observer observer(db, "election");
    EQUAL(observer.current().has_value(), false);
    shardkv::lock first = [] {
        client temporary{shardkv::options()};
        return shardkv::campaign(temporary, "election", "first", 1h);
    }();
    EQUAL(observer.next(), true);
    EQUAL(observer.current().value().token, first.token());
    EQUAL(observer.next(0ms), false);
    EQUAL(shardkv::get_leader(db, "election").value().value, "first");
    EQUAL(shardkv::lock::try_acquire(db, "election", 20ms).has_value(), false);
    EQUAL(first.wait_lost(1ms), false);
    must(db.run(first.guard().then_put("guarded", "1")));
    EQUAL(first.resign(), SKV_OK);
    EQUAL(first.held(), false);
    EQUAL(db.run(first.guard().then_put("guarded", "2")).code, SKV_VERSION_MISMATCH);
    EQUAL(shardkv::lock(db, "election").token() > first.token(), true);
    EQUAL(shardkv::get_leader(db, "election").has_value(), false);
    EQUAL(thrown([&] { shardkv::lock(db, "election", {"", -1s}); }), SKV_INVALID);
    EQUAL(thrown([&] { shardkv::observer(db, ""); }), SKV_INVALID);
}

static void test_deletion(client &db)
{
    for (const char *key : {"old/1", "old/2", "old/3", "old0"}) {
        must(db.put(key, ""));
    }
    EQUAL(thrown([&] { shardkv::remove_prefix(db, ""); }), SKV_INVALID);
    EQUAL(shardkv::remove_range(db, {"", "old/2", "old/3"}).deleted, 1u);
    EQUAL(shardkv::remove_prefix(db, "old/").deleted, 2u);
    EQUAL(keys_of(db.scan("old")), "old0= ");
}

static void test_interactive(client &db)
{
    int attempts = 0;
    const std::unique_ptr<std::size_t> count = shardkv::transact(
        db,
        [&](shardkv::tx &tx) {
            const bool had_a = tx.get("tx/a").has_value();
            if (++attempts == 1) {
                must(db.run(shardkv::transaction().then_put("tx/a", "1").then_put("tx/b", "text")));
            }
            try {
                EQUAL(tx.get("tx/b").has_value(), had_a);
            } catch (const shardkv::conflict &) {
                throw std::logic_error("is discarded with its attempt");
            }
            tx.increment("tx/a");
            tx.put("tx/c", "x", {1h});
            tx.append("tx/c", "y");
            EQUAL(tx.scan("tx/c").at(0).ttl == 1h, true);
            return std::make_unique<std::size_t>(tx.scan("tx/").size());
        },
        60s);
    EQUAL(attempts > 1, true);
    EQUAL(*count, 3u);
    const auto own_error = [](shardkv::tx &tx) {
        tx.remove("tx/a");
        throw shardkv::error(SKV_NOT_DONE, 999, "");
    };
    EQUAL(thrown([&] { shardkv::transact(db, own_error); }), 999);
    EQUAL(thrown([&] { shardkv::transact(db, [](auto &tx) { tx.increment("tx/b"); }); }),
          SKV_NOT_INTEGER);
    EQUAL(keys_of(db.scan("tx/")), "tx/a=2 tx/b=text tx/c=xy ");
}

static void test_option_names(client &db)
{
    shardkv::scan_options scan;
    scan.start = "tx/b";
    scan.end = "tx/d";
    scan.reverse = true;
    EQUAL(keys_of(db.scan(scan)), "tx/c=xy tx/b=text ");
    shardkv::deletion_options range;
    range.start = "tx/b";
    range.end = "tx/c";
    EQUAL(shardkv::remove_range(db, range).deleted, 1u);
    client other;
    const auto rows = other.get_many({"tx/b", "tx/c"});
    EQUAL(rows.at(0).has_value(), false);
    EQUAL(rows.at(1).value().value, "xy");
    EQUAL(other.stats().commands, 2u);
    EQUAL(shardkv::lock(other, "timed").remaining() > 0ms, true);
    sem_t ready;
    sem_init(&ready, 0, 0);
    shardkv::watch_options watched{"tx/a"};
    watched.ready = [](void *context) { sem_post(static_cast<sem_t *>(context)); };
    watched.ready_context = &ready;
    shardkv::changes changes = other.watch(watched);
    (void)changes.next(0ms);
    must(db.put("tx/a", ""));
    EQUAL(sem_wait(&ready), 0);
    EQUAL(changes.outage().count(), 0);
}

static void test_unknown(client &db)
{
    client other{shardkv::options()};
    must(db.put("stop", "before")); /* the connections stand, so that a command is sent */
    must(other.put("stop", "before"));
    tell("stop the group");
    const result put = db.put("stop", "after", 300ms);
    EQUAL(put.outcome, SKV_UNKNOWN);
    EQUAL(put.code, SKV_TIMEOUT);
    EQUAL(other.start({SKV_APPEND, "stop", "!", 0, 300ms}).get().outcome, SKV_UNKNOWN);
    EQUAL(thrown([&] { db.get("stop", 300ms); }) > SKV_OK, true);
    shardkv::rows rows = db.scan("stop", 1s);
    EQUAL(thrown([&] { rows.begin(); }) > SKV_OK, true);
    tell("wake the group");
    std::size_t count = 0;
    for (int tries = 0; count == 0 && tries < 20; tries++) {
        (void)thrown([&] {
            for (auto &row : rows) { /* goes on where it failed */
                EQUAL(row.key, "stop");
                count++;
            }
        });
    }
    EQUAL(count, 1u);
}

int main()
{
    test_open();
    client db{shardkv::options()};
    test_one_key(db);
    test_expiry(db);
    test_transaction(db);
    test_many(db);
    test_futures(db);
    test_rows(db);
    test_snapshot(db);
    test_changes(db);
    test_counters(db);
    test_moves();
    test_locks(db);
    test_deletion(db);
    test_interactive(db);
    test_option_names(db);
    test_unknown(db);
    std::cout << failures << " failed" << std::endl;
    return failures == 0 ? EXIT_SUCCESS : EXIT_FAILURE;
}
