/* libshardkv for C++17: the calls of shardkv.h, whose results free themselves. Link with -lshardkv.
 *
 *     shardkv::client db("127.0.0.1:7000,127.0.0.1:7001");
 *     shardkv::result put = db.put("name", "value");
 *     if (put.outcome != SKV_DONE) {
 *         std::cerr << skv_code_text(put.code) << '\n';
 *     }
 *     if (auto row = db.get("name")) {
 *         std::cout << row->value << " has version " << row->version << '\n';
 *     }
 *     for (auto &row : db.scan("user:")) {
 *         std::cout << row.key << '\n';
 *     }
 *
 * Outcomes, codes, limits, threads and fork() are as shardkv.h says. Keys and values may hold any
 * bytes, and need not outlive the call they are given to. A timeout is cut to 0 to 2^32 - 1 ms. */
#ifndef SHARDKV_HPP
#define SHARDKV_HPP

#include <shardkv.h>

#include <algorithm>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <exception>
#include <future>
#include <iterator>
#include <memory>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace shardkv
{

using std::chrono::milliseconds;
inline constexpr milliseconds default_timeout{10000};

/* There is no client, no scan, no next row, or no answer to a get; what() says why. Commands that
 * write do not throw it: see result. */
struct error : std::runtime_error {
    skv_outcome outcome; /* SKV_NOT_DONE or SKV_UNKNOWN */
    int code;            /* of enum skv_code */

    error(skv_outcome how, int why, const char *text)
        : std::runtime_error(text), outcome(how), code(why)
    {
    }
};

/* How a command ended, as struct skv_result. There are three ways, so it is no bool. */
struct [[nodiscard]] result {
    skv_outcome outcome = SKV_UNKNOWN;
    int code = SKV_OK;         /* of enum skv_code */
    std::uint64_t version = 0; /* of the key; for a transaction see skv_txn */
    std::string value{};       /* of a get that found its key */
};

/* The result of an increment. */
struct [[nodiscard]] counter_result {
    skv_outcome outcome = SKV_UNKNOWN;
    int code = SKV_OK;
    std::int64_t value = 0; /* the new value, if the outcome is SKV_DONE */
};

/* As struct skv_ttl_options. A TTL that is not positive fails with SKV_INVALID. */
struct ttl_options {
    std::optional<milliseconds> ttl{};
    bool keep_ttl = false;
};

struct row {
    std::string key, value;
    std::uint64_t version;
    /* Of a scan: until the key expires, from when it was read; milliseconds::max(): it does not. Nothing of a get:
     * use client::get_ex. */
    std::optional<milliseconds> ttl{};
};

/* As struct skv_options; what is not set is NULL or 0 there. */
struct options {
    std::optional<std::string> controllers{}; /* "host:port,host:port,..." */
    std::optional<std::string> cluster{};
    std::uint32_t outstanding_max = 0;
    std::uint64_t outstanding_bytes_max = 0;
    milliseconds open_timeout{0};
    std::optional<std::string> tls_ca_file{}, tls_certificate_file{}, tls_key_file{};
    std::optional<std::string> token{}, token_file{}; /* as struct skv_login */
};

/* As struct skv_scan_options; what is not set is NULL or 0 there. */
struct scan_options {
    std::optional<std::string> prefix{}, start{}, end{}, tag{}, cursor{};
    std::uint64_t limit = 0;
    std::uint64_t bytes_max = 0;
    bool keys_only = false;
    bool reverse = false;
    bool consistent = false;
};

using ready_function = void (*)(void *context);

/* As struct skv_watch_options: a key, a prefix or a tag, or none of them for all keys. */
struct watch_options {
    std::optional<std::string> key{}, prefix{}, tag{}, token{};
    std::uint64_t bytes_max = 0;
    ready_function ready = nullptr;
    void *ready_context = nullptr;
};

/* What became of a key. With SKV_CHANGE_LOST changes are missing: see shardkv.h. */
struct change {
    skv_change_kind kind;
    std::string key, value;
    std::uint64_t version;
    /* When it was made, by the clock of the group's leader. Nothing: its servers are too old to say. */
    std::optional<std::chrono::system_clock::time_point> time{};
    /* Of a put: how long the key had to live then; milliseconds::max(): it does not expire. */
    std::optional<milliseconds> ttl{};
};

/* As struct skv_command: {SKV_PUT, "name", "value"}. Operations from SKV_INCR on have only their
 * methods of client. */
struct command {
    skv_op op;
    std::string key;
    std::string value{};        /* PUT, APPEND, CAS */
    std::uint64_t expected = 0; /* CAS */
    milliseconds timeout = default_timeout;
};

/* Not for programs. */
namespace detail
{
inline std::uint32_t to_ms(milliseconds timeout)
{
    return static_cast<std::uint32_t>(
        std::clamp<milliseconds::rep>(timeout.count(), 0, UINT32_MAX));
}

/* 0, which no time to live is, for one that is negative. */
inline std::uint64_t to_ttl_ms(milliseconds ttl)
{
    return static_cast<std::uint64_t>(std::max<milliseconds::rep>(ttl.count(), 0));
}

inline skv_ttl_options to_raw_ttl(const ttl_options &from)
{
    const std::uint64_t ttl_ms = from.ttl ? to_ttl_ms(*from.ttl) : 0;
    return {from.ttl && ttl_ms == 0 ? UINT64_MAX : ttl_ms, from.keep_ttl};
}

/* Of a row or a change, where 0 says that it does not expire. */
inline milliseconds to_ttl(std::uint64_t ttl_ms)
{
    return ttl_ms == 0 ? milliseconds::max() : milliseconds(static_cast<milliseconds::rep>(ttl_ms));
}

inline std::string to_string(const void *data, std::size_t size)
{
    return std::string(static_cast<const char *>(data), size);
}

inline result to_result(const skv_result &raw)
{
    return {raw.outcome, raw.code, raw.version, to_string(raw.value, raw.value_size)};
}

inline skv_command to_raw(const command &from)
{
    if (from.op >= SKV_INCR) {
        return {}; /* SKV_INVALID: a string cannot hold a struct skv_update */
    }
    return {from.op,           from.key.data(), from.key.size(),    from.value.data(),
            from.value.size(), from.expected,   to_ms(from.timeout)};
}

/* Frees them also when an exception passes. */
struct raw_results {
    std::vector<skv_result> all;
    ~raw_results()
    {
        std::for_each(all.begin(), all.end(), [](skv_result &raw) { skv_result_free(&raw); });
    }
};

/* `read` fills in the results, or throws. */
template <typename Read>
std::vector<std::optional<row>> read_rows(const std::vector<std::string> &keys, Read read)
{
    std::vector<skv_key> given;
    std::vector<std::optional<row>> rows(keys.size());
    raw_results raw{std::vector<skv_result>(keys.size())};
    for (const std::string &key : keys) {
        given.push_back({key.data(), key.size()});
    }
    read(given.data(), given.size(), raw.all.data());
    for (std::size_t i = 0; i < keys.size(); i++) {
        if (raw.all[i].code == SKV_OK) {
            result got = to_result(raw.all[i]);
            rows[i] = row{keys[i], std::move(got.value), got.version};
        }
    }
    return rows;
}

inline row to_row(const skv_row &raw)
{
    return {to_string(raw.key, raw.key_size), to_string(raw.value, raw.value_size), raw.version,
            to_ttl(raw.ttl_ms)};
}

inline void set_bytes(const void *&data, std::size_t &size, const std::optional<std::string> &from)
{
    data = from ? from->data() : nullptr;
    size = from ? from->size() : 0;
}

inline skv_scan_options to_raw_scan(const scan_options &given)
{
    skv_scan_options raw{};
    raw.size = sizeof(raw);
    set_bytes(raw.prefix, raw.prefix_size, given.prefix);
    set_bytes(raw.start, raw.start_size, given.start);
    set_bytes(raw.end, raw.end_size, given.end);
    set_bytes(raw.tag, raw.tag_size, given.tag);
    set_bytes(raw.cursor, raw.cursor_size, given.cursor);
    raw.limit = given.limit;
    raw.bytes_max = given.bytes_max;
    raw.keys_only = given.keys_only;
    raw.reverse = given.reverse;
    raw.consistent = given.consistent;
    return raw;
}

/* Keeps the client open until the handle is closed. */
template <typename Handle, void (*close)(Handle *)> struct closer {
    std::shared_ptr<skv_client> client;
    void operator()(Handle *handle) const noexcept
    {
        close(handle);
    }
};
template <typename Handle, void (*close)(Handle *)>
using owned = std::unique_ptr<Handle, closer<Handle, close>>;
using scan_pointer = owned<skv_scan, skv_scan_close>;
using watch_pointer = owned<skv_watch, skv_watch_close>;

/* For skv_start. No exception may pass through the library, so the future takes it. */
inline void keep_promise(void *context, const skv_result *raw) noexcept
{
    const std::unique_ptr<std::promise<result>> promise(
        static_cast<std::promise<result> *>(context));
    try {
        promise->set_value(to_result(*raw));
    } catch (...) {
        promise->set_exception(std::current_exception());
    }
}
} // namespace detail

/* Conditions and changes of any keys: all of it at one moment, or nothing. It is fastest when they share a {tag}.
 *
 *     auto made = db.run(shardkv::transaction().if_version("{7}id", 0).then_put("{7}id", "x")); */
class transaction
{
  public:
    /* 0: the key is absent. */
    transaction &if_version(std::string_view key, std::uint64_t version)
    {
        return add(SKV_IF_VERSION, key, {}, version);
    }
    transaction &if_present(std::string_view key)
    {
        return add(SKV_IF_PRESENT, key);
    }
    transaction &if_value(std::string_view key, std::string_view value)
    {
        return add(SKV_IF_VALUE, key, value);
    }
    transaction &then_put(std::string_view key, std::string_view value)
    {
        return add(SKV_THEN_PUT, key, value);
    }
    /* It is gone after `ttl`. */
    transaction &then_put_ttl(std::string_view key, std::string_view value, milliseconds ttl)
    {
        return add(SKV_THEN_PUT_TTL, key, value, detail::to_ttl_ms(ttl));
    }
    transaction &then_put_ex(std::string_view key, std::string_view value, const ttl_options &ttl)
    {
        const skv_step_kind replacing = ttl.ttl ? SKV_THEN_PUT_TTL : SKV_THEN_PUT;
        return add(ttl.keep_ttl ? SKV_THEN_PUT_KEEP_TTL : replacing, key, value,
                   detail::to_raw_ttl(ttl).ttl_ms);
    }
    transaction &then_increment(std::string_view key, std::int64_t delta = 1,
                                const ttl_options &ttl = {})
    {
        return add(ttl.keep_ttl ? SKV_THEN_INCR_KEEP_TTL : SKV_THEN_INCR, key,
                   std::to_string(delta), detail::to_raw_ttl(ttl).ttl_ms);
    }
    transaction &then_append(std::string_view key, std::string_view value)
    {
        return add(SKV_THEN_APPEND, key, value);
    }
    transaction &then_remove(std::string_view key)
    {
        return add(SKV_THEN_DELETE, key);
    }

  private:
    friend class client;
    friend class tx;
    struct owned_step {
        skv_step_kind kind;
        std::string key, value;
        std::uint64_t version;
    };
    std::vector<owned_step> steps_;

    transaction &add(skv_step_kind kind, std::string_view key, std::string_view value = {},
                     std::uint64_t version = 0)
    {
        steps_.push_back({kind, std::string(key), std::string(value), version});
        return *this;
    }
    /* They point into this transaction. */
    std::vector<skv_step> to_raw() const
    {
        std::vector<skv_step> raw;
        for (const owned_step &step : steps_) {
            raw.push_back({step.kind, step.key.data(), step.key.size(), step.value.data(),
                           step.value.size(), step.version});
        }
        return raw;
    }
};

/* Rows in the order of their keys, fetched while they are read. One thread at a time may use them.
 * They may outlive their client object, whose connections stay open until then. */
class rows
{
  public:
    /* The next row, good until the next call; nullptr at the end. Throws error when none came in
     * time; the next call, or a new loop, resumes after the last row given. */
    row *next()
    {
        const skv_row *given = skv_scan_next(scan_.get(), timeout_ms_);
        if (given->outcome != SKV_DONE) {
            throw error(given->outcome, given->code, skv_code_text(given->code));
        }
        if (given->code == SKV_NOT_FOUND) {
            return nullptr;
        }
        row_ = detail::to_row(*given);
        return &row_;
    }

    /* What a range-based for needs. The rows may not be moved meanwhile. */
    struct iterator {
        rows *from;
        row *at;
        row &operator*() const
        {
            return *at;
        }
        iterator &operator++()
        {
            at = from->next();
            return *this;
        }
        bool operator!=(const iterator &other) const
        {
            return at != other.at;
        }
    };
    iterator begin()
    {
        return {this, next()};
    }
    iterator end()
    {
        return {this, nullptr};
    }

    /* The position after the last row given, for scan_options::cursor, perhaps in another process. */
    std::string cursor()
    {
        std::size_t size = 0;
        const void *data = skv_scan_cursor(scan_.get(), &size);
        return detail::to_string(data, size);
    }
    /* How many shards changed, or may have, while they were read: see skv_scan_changed. */
    std::uint32_t changed()
    {
        return skv_scan_changed(scan_.get());
    }

  private:
    friend class client;
    rows(detail::scan_pointer scan, milliseconds timeout)
        : scan_(std::move(scan)), timeout_ms_(detail::to_ms(timeout))
    {
    }
    detail::scan_pointer scan_;
    std::uint32_t timeout_ms_;
    row row_{};
};

/* Changes of keys, as they are made. One thread at a time may use them. They may outlive their client object. */
class changes
{
  public:
    /* The next one, or nothing when none was made within `timeout`. Throws error when a server could not be asked; the
     * next call goes on, except after SKV_DENIED, which is final. */
    std::optional<change> next(milliseconds timeout = default_timeout)
    {
        const skv_change *given = skv_watch_next(watch_.get(), detail::to_ms(timeout));
        if (given->outcome == SKV_DONE) {
            change made{given->kind, detail::to_string(given->key, given->key_size),
                        detail::to_string(given->value, given->value_size), given->version};
            if (given->time_ms != 0) {
                made.time = std::chrono::system_clock::time_point(
                    milliseconds(static_cast<milliseconds::rep>(given->time_ms)));
            }
            if (given->kind == SKV_CHANGE_PUT) {
                made.ttl = detail::to_ttl(given->ttl_ms);
            }
            return made;
        }
        if (given->code != SKV_TIMEOUT) {
            throw error(given->outcome, given->code, skv_code_text(given->code));
        }
        return std::nullopt;
    }
    /* As skv_watch_outage_ms. */
    milliseconds outage()
    {
        return milliseconds(static_cast<milliseconds::rep>(skv_watch_outage_ms(watch_.get())));
    }
    /* The position after the last change given, for watch_options::token, perhaps in another process. */
    std::string token()
    {
        std::size_t size = 0;
        const void *data = skv_watch_token(watch_.get(), &size);
        return detail::to_string(data, size);
    }

  private:
    friend class client;
    explicit changes(detail::watch_pointer watch) : watch_(std::move(watch))
    {
    }
    detail::watch_pointer watch_;
};

/* Any number of threads may use one at the same time. Its end waits for what is in flight. One that
 * was moved from may only be assigned to, or end. */
class client
{
  public:
    /* Reaches a controller, or throws error with the reason. */
    explicit client(const options &given = {})
    {
        const auto text = [](const std::optional<std::string> &from) {
            return from ? from->c_str() : nullptr;
        };
        skv_options raw{};
        raw.controllers = text(given.controllers);
        raw.cluster = text(given.cluster);
        raw.outstanding_max = given.outstanding_max;
        raw.outstanding_bytes_max = given.outstanding_bytes_max;
        raw.open_timeout_ms = detail::to_ms(given.open_timeout);
        raw.tls_ca_file = text(given.tls_ca_file);
        raw.tls_certificate_file = text(given.tls_certificate_file);
        raw.tls_key_file = text(given.tls_key_file);
        char why[SKV_ERROR_TEXT_BYTES] = "";
        skv_client *opened = nullptr;
        const skv_login login{sizeof(login), text(given.token), text(given.token_file)};
        int code = skv_open_login(&raw, &login, &opened, why, sizeof(why));
        if (code != SKV_OK) {
            throw error(SKV_NOT_DONE, code, why);
        }
        client_.reset(opened, skv_close);
    }
    /* "host:port,host:port,..." */
    explicit client(std::string controllers) : client(options{std::move(controllers)})
    {
    }
    client(client &&) noexcept = default;
    client &operator=(client &&) noexcept = default;

    /* For calls of shardkv.h, as in shardkv_lock.hpp and shardkv_range.hpp. */
    const std::shared_ptr<skv_client> &handle() const noexcept
    {
        return client_;
    }

    /* Why the last command or scan that ended with SKV_DENIED or SKV_SLOW_DOWN was refused: see skv_denied. */
    std::string denied()
    {
        char why[SKV_ERROR_TEXT_BYTES] = "";
        skv_denied(client_.get(), why, sizeof(why));
        return why;
    }

    struct skv_stats stats()
    {
        struct skv_stats numbers = {};
        skv_stats(client_.get(), &numbers);
        return numbers;
    }

    void set_read_policy(skv_read_policy policy)
    {
        if (int code = skv_set_read_policy(client_.get(), policy); code != SKV_OK) {
            throw error(SKV_NOT_DONE, code, skv_code_text(code));
        }
    }

    /* The row, or nothing when there is no such key. Throws error when no answer came. */
    std::optional<row> get(std::string_view key, milliseconds timeout = default_timeout)
    {
        return get_stale(key, milliseconds(0), timeout);
    }
    /* The same from the nearest replica. It may miss the writes of the last `max_staleness`. */
    std::optional<row> get_stale(std::string_view key, milliseconds max_staleness,
                                 milliseconds timeout = default_timeout)
    {
        std::uint32_t ms = detail::to_ms(max_staleness);
        result got = run_one(ms == 0 ? SKV_GET : SKV_GET_STALE, key, {}, ms, timeout);
        if (got.outcome != SKV_DONE) {
            throw error(got.outcome, got.code, skv_code_text(got.code));
        }
        if (got.code == SKV_NOT_FOUND) {
            return std::nullopt;
        }
        return row{std::string(key), std::move(got.value), got.version};
    }
    /* Independent gets, which run concurrently. */
    std::vector<std::optional<row>> get_many(const std::vector<std::string> &keys,
                                             milliseconds timeout = default_timeout)
    {
        return read_many(skv_get_many, keys, timeout);
    }
    /* The same of several keys, with all rows as of one moment: see skv_snapshot. */
    std::vector<std::optional<row>> snapshot(const std::vector<std::string> &keys,
                                             milliseconds timeout = default_timeout)
    {
        return read_many(skv_snapshot, keys, timeout);
    }
    result put(std::string_view key, std::string_view value, milliseconds timeout = default_timeout)
    {
        return run_one(SKV_PUT, key, value, 0, timeout);
    }
    result append(std::string_view key, std::string_view value,
                  milliseconds timeout = default_timeout)
    {
        return run_one(SKV_APPEND, key, value, 0, timeout);
    }
    result remove(std::string_view key, milliseconds timeout = default_timeout)
    {
        return run_one(SKV_DELETE, key, {}, 0, timeout);
    }
    /* Sets it when its version is `expected` (0: when absent); else SKV_VERSION_MISMATCH. Like put,
     * it removes the TTL. */
    result compare_and_set(std::string_view key, std::uint64_t expected, std::string_view value,
                           milliseconds timeout = default_timeout)
    {
        return run_one(SKV_CAS, key, value, expected, timeout);
    }
    /* A put and a compare-and-set that keep or set the TTL. */
    result put_ex(std::string_view key, std::string_view value, const ttl_options &ttl,
                  milliseconds timeout = default_timeout)
    {
        return run_update(SKV_PUT_EX, key, {value.data(), value.size(), 0, detail::to_raw_ttl(ttl)},
                          0, timeout);
    }
    result compare_and_set_ex(std::string_view key, std::uint64_t expected, std::string_view value,
                              const ttl_options &ttl, milliseconds timeout = default_timeout)
    {
        return run_update(SKV_CAS_EX, key, {value.data(), value.size(), 0, detail::to_raw_ttl(ttl)},
                          expected, timeout);
    }
    /* As skv_incr. */
    counter_result increment(std::string_view key, std::int64_t delta = 1,
                             const ttl_options &ttl = {}, milliseconds timeout = default_timeout)
    {
        const result got =
            run_update(SKV_INCR, key, {nullptr, 0, delta, detail::to_raw_ttl(ttl)}, 0, timeout);
        return {got.outcome, got.code, static_cast<std::int64_t>(got.version)};
    }
    /* As get, and the row has its TTL. */
    std::optional<row> get_ex(std::string_view key, milliseconds timeout = default_timeout)
    {
        detail::raw_results raw{std::vector<skv_result>(1)};
        skv_result &got = raw.all[0];
        std::int64_t ttl_ms = 0;
        skv_get_ex(client_.get(), key.data(), key.size(), detail::to_ms(timeout), &got, &ttl_ms);
        if (got.outcome != SKV_DONE) {
            throw error(got.outcome, got.code, skv_code_text(got.code));
        }
        if (got.code == SKV_NOT_FOUND) {
            return std::nullopt;
        }
        return row{std::string(key), detail::to_string(got.value, got.value_size), got.version,
                   ttl_ms == SKV_FOR_GOOD ? milliseconds::max() : milliseconds(ttl_ms)};
    }
    /* A key that is gone after `ttl`; that is given another time, or none. See shardkv.h. */
    result put_ttl(std::string_view key, std::string_view value, milliseconds ttl,
                   milliseconds timeout = default_timeout)
    {
        return run_one(SKV_PUT_TTL, key, value, detail::to_ttl_ms(ttl), timeout);
    }
    result touch(std::string_view key, milliseconds ttl, milliseconds timeout = default_timeout)
    {
        return run_one(SKV_TOUCH, key, {}, detail::to_ttl_ms(ttl), timeout);
    }
    result persist(std::string_view key, milliseconds timeout = default_timeout)
    {
        return run_one(SKV_PERSIST, key, {}, 0, timeout);
    }
    /* How long it will be there; milliseconds::max(): for good. Nothing when there is no such key. Throws error when
     * no answer came. */
    std::optional<milliseconds> ttl(std::string_view key, milliseconds timeout = default_timeout)
    {
        const result got = run_one(SKV_TTL, key, {}, 0, timeout);
        if (got.outcome != SKV_DONE) {
            throw error(got.outcome, got.code, skv_code_text(got.code));
        }
        if (got.code == SKV_NOT_FOUND) {
            return std::nullopt;
        }
        return got.value.empty() ? milliseconds::max() : milliseconds(std::stoll(got.value));
    }
    /* SKV_VERSION_MISMATCH: a condition does not hold; version is its number, from 0. */
    result run(const transaction &given, milliseconds timeout = default_timeout)
    {
        const std::vector<skv_step> steps = given.to_raw();
        skv_result raw{}; /* has no value, so nothing to free */
        skv_txn(client_.get(), steps.data(), steps.size(), sizeof(skv_step), detail::to_ms(timeout),
                &raw);
        return detail::to_result(raw);
    }
    /* The same, but safe to repeat; see skv_txn_once. */
    result run_once(const transaction &given, std::string_view request_id,
                    milliseconds timeout = default_timeout)
    {
        const std::vector<skv_step> steps = given.to_raw();
        skv_result raw{};
        skv_txn_once(client_.get(), steps.data(), steps.size(), sizeof(skv_step), request_id.data(),
                     request_id.size(), detail::to_ms(timeout), &raw);
        return detail::to_result(raw);
    }
    /* All at a time, in no order. results[i] is what came of commands[i]. */
    std::vector<result> run(const std::vector<command> &commands)
    {
        std::vector<skv_command> given;
        std::transform(commands.begin(), commands.end(), std::back_inserter(given), detail::to_raw);
        return run_raw(given.data(), given.size());
    }

    /* Does not wait; the future does, and always gets a result. One that was refused, as with
     * SKV_BUSY when too much is in flight, is SKV_NOT_DONE. */
    std::future<result> start(const command &given)
    {
        const skv_command raw = detail::to_raw(given);
        auto promise = std::make_unique<std::promise<result>>();
        std::future<result> future = promise->get_future();
        int code = skv_start(client_.get(), &raw, detail::keep_promise, promise.get());
        if (code == SKV_OK) {
            (void)promise.release(); /* keep_promise frees it, or already has */
        } else {
            promise->set_value({SKV_NOT_DONE, code});
        }
        return future;
    }

    /* Rows within the bounds; `timeout` is for each. Throws error when a bound is none. */
    rows scan(const scan_options &given = {}, milliseconds timeout = default_timeout)
    {
        const skv_scan_options raw = detail::to_raw_scan(given);
        char why[SKV_ERROR_TEXT_BYTES] = "";
        skv_scan *opened = nullptr;
        int code = skv_scan_open(client_.get(), &raw, &opened, why, sizeof(why));
        if (code != SKV_OK) {
            throw error(SKV_NOT_DONE, code, why);
        }
        return {detail::scan_pointer(opened, {client_}), timeout};
    }
    /* Rows whose keys begin with `prefix`. */
    rows scan(std::string_view prefix, milliseconds timeout = default_timeout)
    {
        return scan(scan_options{std::string(prefix)}, timeout);
    }

    /* Every change of these keys from now on, or from the token's place. Throws error when it cannot begin within
     * `timeout`, or when the options are none. */
    changes watch(const watch_options &given = {}, milliseconds timeout = default_timeout)
    {
        skv_watch_options raw{};
        raw.size = sizeof(raw);
        detail::set_bytes(raw.key, raw.key_size, given.key);
        detail::set_bytes(raw.prefix, raw.prefix_size, given.prefix);
        detail::set_bytes(raw.tag, raw.tag_size, given.tag);
        detail::set_bytes(raw.token, raw.token_size, given.token);
        raw.bytes_max = given.bytes_max;
        raw.ready = given.ready;
        raw.ready_context = given.ready_context;
        char why[SKV_ERROR_TEXT_BYTES] = "";
        skv_watch *opened = nullptr;
        int code =
            skv_watch_open(client_.get(), &raw, detail::to_ms(timeout), &opened, why, sizeof(why));
        if (code != SKV_OK) {
            throw error(SKV_NOT_DONE, code, why);
        }
        return changes(detail::watch_pointer(opened, {client_}));
    }

  private:
    std::shared_ptr<skv_client> client_;

    std::vector<std::optional<row>> read_many(decltype(&skv_snapshot) read,
                                              const std::vector<std::string> &keys,
                                              milliseconds timeout)
    {
        return detail::read_rows(
            keys, [&](const skv_key *given, std::size_t count, skv_result *results) {
                int code = read(client_.get(), given, count, detail::to_ms(timeout), results);
                if (code != SKV_OK) {
                    throw error(SKV_NOT_DONE, code, skv_code_text(code));
                }
            });
    }
    std::vector<result> run_raw(const skv_command *commands, std::size_t count)
    {
        std::vector<result> results;
        results.reserve(count); /* first, as what was executed must be told */
        detail::raw_results raw{std::vector<skv_result>(count)};
        skv_run_many(client_.get(), commands, count, raw.all.data());
        std::transform(raw.all.begin(), raw.all.end(), std::back_inserter(results),
                       detail::to_result);
        return results;
    }
    result run_update(skv_op op, std::string_view key, const skv_update &update,
                      std::uint64_t expected, milliseconds timeout)
    {
        return run_one(op, key, {reinterpret_cast<const char *>(&update), sizeof(update)}, expected,
                       timeout);
    }
    result run_one(skv_op op, std::string_view key, std::string_view value, std::uint64_t expected,
                   milliseconds timeout)
    {
        const skv_command command{op,
                                  key.data(),
                                  key.size(),
                                  value.data(),
                                  value.size(),
                                  expected,
                                  detail::to_ms(timeout)};
        return std::move(run_raw(&command, 1)[0]);
    }
};

} // namespace shardkv
#endif
