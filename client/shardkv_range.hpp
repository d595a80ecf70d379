/* Deleting a prefix or a range for C++17. shardkv.h has the guarantees.
 *
 *     std::uint64_t deleted = shardkv::remove_prefix(db, "cache/").deleted; */
#ifndef SHARDKV_RANGE_HPP
#define SHARDKV_RANGE_HPP

#include <shardkv.hpp>

namespace shardkv
{

/* As struct skv_deletion_options. */
struct deletion_options {
    std::string prefix{}, start{}, end{};
    bool unbounded = false;
    bool dry_run = false;
    std::uint32_t batch_keys = 0;
    milliseconds timeout = default_timeout;
    bool skip_count = false;
};

/* A deletion stopped before its end. `outcome` is about the keys that are not counted as deleted. */
struct deletion_error : error {
    skv_deletion_progress progress;

    deletion_error(int why, skv_deletion_progress so_far)
        : error(so_far.unknown > 0 ? SKV_UNKNOWN : SKV_NOT_DONE, why, skv_code_text(why)),
          progress(so_far)
    {
    }
};

/* One thread at a time may use it. It may outlive its client object. */
class deletion
{
  public:
    /* Deletes nothing yet. Throws error if the options are invalid. */
    deletion(client &db, const deletion_options &options) : deletion_(nullptr, {db.handle()})
    {
        skv_deletion_options raw{};
        raw.size = sizeof(raw);
        raw.prefix = options.prefix.data();
        raw.prefix_size = options.prefix.size();
        raw.start = options.start.data();
        raw.start_size = options.start.size();
        raw.end = options.end.data();
        raw.end_size = options.end.size();
        raw.timeout_ms = detail::to_ms(options.timeout);
        raw.batch_keys = options.batch_keys;
        raw.unbounded = options.unbounded;
        raw.dry_run = options.dry_run;
        raw.skip_count = options.skip_count;
        char why[SKV_ERROR_TEXT_BYTES] = "";
        skv_deletion *opened = nullptr;
        int code = skv_deletion_open(db.handle().get(), &raw, &opened, why, sizeof(why));
        if (code != SKV_OK) {
            throw error(SKV_NOT_DONE, code, why);
        }
        deletion_.reset(opened);
    }
    /* Deletes one batch; false when the deletion has finished. After a deletion_error, another call retries. */
    bool step(milliseconds wait = milliseconds::max())
    {
        int code = skv_deletion_step(deletion_.get(), detail::to_ms(wait), &progress_);
        if (code != SKV_OK) {
            throw deletion_error(code, progress_);
        }
        return progress_.finished == 0;
    }
    skv_deletion_progress progress() const
    {
        return progress_;
    }

  private:
    detail::owned<skv_deletion, skv_deletion_close> deletion_;
    skv_deletion_progress progress_{};
};

/* Runs a whole deletion. Throws as the class above does. */
inline skv_deletion_progress remove_range(client &db, const deletion_options &options)
{
    deletion steps(db, options);
    while (steps.step()) {
    }
    return steps.progress();
}

inline skv_deletion_progress remove_prefix(client &db, std::string_view prefix)
{
    return remove_range(db, {std::string(prefix)});
}

} // namespace shardkv
#endif
