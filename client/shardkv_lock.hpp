/* Locks and leader election for C++17. shardkv.h has the guarantees.
 *
 *     shardkv::lock lock(db, "report");
 *     auto written = db.run(lock.guard().then_put("report", "finished"));
 *
 * Locks and observers may outlive their client object. */
#ifndef SHARDKV_LOCK_HPP
#define SHARDKV_LOCK_HPP

#include <shardkv.hpp>

namespace shardkv
{

/* As struct skv_lock_options. */
struct lock_options {
    std::string value{};
    milliseconds ttl{std::uint32_t{SKV_LOCK_TTL_MS_DEFAULT}};
};

/* One acquisition. It is renewed in the background, and released by the destructor. Thread-safe. */
class lock
{
  public:
    /* Waits until the lock is acquired, or throws error. */
    lock(client &db, std::string_view name, const lock_options &options = {})
        : lock(try_acquire(db, name, milliseconds::max(), options).value())
    {
    }
    /* Nothing if the lock has another holder throughout `wait`. Throws error on other failures. */
    static std::optional<lock> try_acquire(client &db, std::string_view name,
                                           milliseconds wait = {}, const lock_options &options = {})
    {
        skv_lock_options raw{};
        raw.size = sizeof(raw);
        raw.name = name.data();
        raw.name_size = name.size();
        raw.value = options.value.data();
        raw.value_size = options.value.size();
        raw.ttl_ms =
            detail::to_ms(std::max(options.ttl, milliseconds(1))); /* 0 is no default here */
        raw.wait_ms = detail::to_ms(wait);
        char why[SKV_ERROR_TEXT_BYTES] = "";
        skv_lock *acquired = nullptr;
        int code = skv_lock_acquire(db.handle().get(), &raw, &acquired, why, sizeof(why));
        if (code == SKV_BUSY) {
            return std::nullopt;
        }
        if (code != SKV_OK) {
            throw error(SKV_NOT_DONE, code, why);
        }
        return lock(pointer(acquired, {db.handle()}));
    }

    /* The fencing token. */
    std::uint64_t token() const
    {
        return skv_lock_token(lock_.get());
    }
    /* A transaction whose first condition is that this acquisition still owns the lock. */
    transaction guard() const
    {
        const skv_step *step = skv_lock_guard(lock_.get());
        return transaction().if_value(detail::to_string(step->key, step->key_size),
                                      detail::to_string(step->value, step->value_size));
    }
    /* As skv_lock_remaining_ms. */
    milliseconds remaining() const
    {
        return milliseconds(skv_lock_remaining_ms(lock_.get()));
    }
    bool held() const
    {
        return skv_lock_remaining_ms(lock_.get()) > 0;
    }
    /* True as soon as the lock is lost or released; false if it is still held after `wait`. */
    bool wait_lost(milliseconds wait = milliseconds::max()) const
    {
        return skv_lock_wait_lost(lock_.get(), detail::to_ms(wait), nullptr, 0) == SKV_OK;
    }
    /* Returns the code of skv_lock_release: SKV_VERSION_MISMATCH if the lock had been lost. */
    int release()
    {
        return skv_lock_release(lock_.get(), SKV_WAIT_FOREVER);
    }
    int resign()
    {
        return release();
    }

  private:
    using pointer = detail::owned<skv_lock, skv_lock_close>;
    explicit lock(pointer acquired) : lock_(std::move(acquired))
    {
    }
    pointer lock_;
};

/* Waits until the caller is the leader, or throws error. */
[[nodiscard]] inline lock campaign(client &db, std::string_view name, std::string value,
                                   milliseconds ttl = lock_options().ttl)
{
    return lock(db, name, {std::move(value), ttl});
}

struct leader {
    std::string value;
    std::uint64_t token;
};

namespace detail
{
inline std::optional<leader> to_leader(const skv_result &raw)
{
    if (raw.outcome != SKV_DONE) {
        throw error(raw.outcome, raw.code, skv_code_text(raw.code));
    }
    if (raw.code == SKV_NOT_FOUND) {
        return std::nullopt;
    }
    return leader{to_string(raw.value, raw.value_size), raw.version};
}
} // namespace detail

/* Nothing if there is no leader. Throws error if the cluster does not answer. */
inline std::optional<leader> get_leader(client &db, std::string_view name,
                                        milliseconds timeout = default_timeout)
{
    detail::raw_results raw{std::vector<skv_result>(1)};
    skv_leader_get(db.handle().get(), name.data(), name.size(), detail::to_ms(timeout),
                   raw.all.data());
    return detail::to_leader(raw.all[0]);
}

/* Follows the leader of an election. One thread at a time may use it. */
class observer
{
  public:
    /* Reads the current leader, or throws error. */
    observer(client &db, std::string_view name, milliseconds timeout = default_timeout)
        : observer_(nullptr, {db.handle()})
    {
        char why[SKV_ERROR_TEXT_BYTES] = "";
        skv_observer *opened = nullptr;
        int code = skv_observer_open(db.handle().get(), name.data(), name.size(),
                                     detail::to_ms(timeout), &opened, why, sizeof(why));
        if (code != SKV_OK) {
            throw error(SKV_NOT_DONE, code, why);
        }
        observer_.reset(opened);
        next();
    }
    const std::optional<leader> &current() const
    {
        return current_;
    }
    /* Advances current() by one change; false if there is none within `wait`. Throws as changes::next. */
    bool next(milliseconds wait = default_timeout)
    {
        detail::raw_results raw{std::vector<skv_result>(1)};
        if (skv_observer_next(observer_.get(), detail::to_ms(wait), raw.all.data()) ==
            SKV_TIMEOUT) {
            return false;
        }
        current_ = detail::to_leader(raw.all[0]);
        return true;
    }

  private:
    detail::owned<skv_observer, skv_observer_close> observer_;
    std::optional<leader> current_;
};

} // namespace shardkv
#endif
