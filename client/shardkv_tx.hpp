/* Interactive transactions for C++17. shardkv_tx.h has the guarantees.
 *
 *     bool was_free = shardkv::transact(db, [](shardkv::tx &tx) {
 *         if (tx.get("seat:7")) {
 *             return false;
 *         }
 *         tx.put("seat:7", "ann");
 *         return true;
 *     }); */
#ifndef SHARDKV_TX_HPP
#define SHARDKV_TX_HPP

#include <shardkv.hpp>
#include <shardkv_tx.h>

#include <type_traits>

namespace shardkv
{

/* Inside the function: the attempt will be repeated. From transact: conflicts lasted until the timeout. */
struct conflict : error {
    using error::error;
};

/* Valid only inside the function, on one thread at a time. A call that fails throws error. */
class tx
{
  public:
    std::optional<row> get(std::string_view key)
    {
        return std::move(get_many({std::string(key)})[0]);
    }
    std::vector<std::optional<row>> get_many(const std::vector<std::string> &keys)
    {
        return detail::read_rows(
            keys, [this](const skv_key *given, std::size_t count, skv_result *results) {
                check(skv_tx_get_many(tx_.get(), given, count, results));
            });
    }
    std::vector<row> scan(const scan_options &options = {})
    {
        const skv_scan_options raw = detail::to_raw_scan(options);
        std::size_t count = 0;
        check(skv_tx_scan(tx_.get(), &raw, &count));
        std::vector<row> found;
        found.reserve(count);
        for (std::size_t i = 0; i < count; i++) {
            found.push_back(detail::to_row(*skv_tx_row(tx_.get(), i)));
        }
        return found;
    }
    std::vector<row> scan(std::string_view prefix)
    {
        return scan(scan_options{std::string(prefix)});
    }
    void put(std::string_view key, std::string_view value, const ttl_options &ttl = {})
    {
        add(transaction().then_put_ex(key, value, ttl));
    }
    void append(std::string_view key, std::string_view value)
    {
        add(transaction().then_append(key, value));
    }
    void remove(std::string_view key)
    {
        add(transaction().then_remove(key));
    }
    void increment(std::string_view key, std::int64_t delta = 1, const ttl_options &ttl = {})
    {
        add(transaction().then_increment(key, delta, ttl));
    }
    /* Any steps, such as lock.guard(). A false condition is SKV_VERSION_MISMATCH, and is not retried. */
    void add(const transaction &steps)
    {
        for (const skv_step &step : steps.to_raw()) {
            check(skv_tx_step(tx_.get(), &step, sizeof(step)));
        }
    }

  private:
    template <typename Function>
    friend std::decay_t<std::invoke_result_t<Function &, tx &>>
    transact(client &db, Function &&function, milliseconds timeout);

    tx(client &db, milliseconds timeout) : tx_(nullptr, {db.handle()})
    {
        const skv_tx_options options{
            sizeof(options), detail::to_ms(std::max(timeout, milliseconds(1))), nullptr, nullptr};
        skv_tx *opened = nullptr;
        if (int code = skv_tx_open(db.handle().get(), &options, &opened); code != SKV_OK) {
            throw error(SKV_NOT_DONE, code, skv_code_text(code));
        }
        tx_.reset(opened);
    }
    void check(int code, skv_outcome outcome = SKV_NOT_DONE)
    {
        if (code == SKV_CONFLICT) {
            has_conflicted_ = true;
            throw conflict(outcome, code, skv_tx_error(tx_.get()));
        }
        if (code != SKV_OK) {
            throw error(outcome, code, skv_tx_error(tx_.get()));
        }
    }
    template <typename Attempt> void run(Attempt attempt)
    {
        skv_result ended{};
        do {
            has_conflicted_ = false;
            try {
                attempt();
            } catch (...) {
                const int code = skv_tx_finish(tx_.get(), 0, &ended);
                if (code != SKV_CONFLICT && !has_conflicted_) {
                    throw;
                }
                continue;
            }
            skv_tx_finish(tx_.get(), 1, &ended);
        } while (ended.code == SKV_RETRY);
        check(ended.code, ended.outcome);
    }

    detail::owned<skv_tx, skv_tx_close> tx_;
    bool has_conflicted_ = false; /* in this attempt */
};

/* Runs `function(tx &)` until it commits, and returns its value. The function's own exception aborts
 * the transaction and propagates. Other failures throw error, whose outcome may be SKV_UNKNOWN. */
template <typename Function>
std::decay_t<std::invoke_result_t<Function &, tx &>> transact(client &db, Function &&function,
                                                              milliseconds timeout)
{
    using value_type = std::decay_t<std::invoke_result_t<Function &, tx &>>;
    tx current(db, timeout);
    if constexpr (std::is_void_v<value_type>) {
        current.run([&] { function(current); });
    } else {
        std::optional<value_type> value;
        current.run([&] { value.emplace(function(current)); });
        return std::move(*value);
    }
}

template <typename Function> auto transact(client &db, Function &&function)
{
    return transact(db, function, default_timeout);
}

} // namespace shardkv
#endif
