# The Rails cache. The arguments are the URLs of two gateways.
require "active_support"
require "active_support/cache/redis_cache_store"
require "active_support/core_ext/numeric/time"

def check(expected, actual)
  raise "expected #{expected.inspect}, got #{actual.inspect}" unless expected == actual
end

# By default, the store treats an error as a cache miss.
one, other = ARGV.map do |url|
  ActiveSupport::Cache::RedisCacheStore.new(url: url, namespace: "rails", read_timeout: 60,
                                            error_handler: ->(exception:, **) { raise exception })
end

page = Random.bytes(300_000)
one.fetch("page", expires_in: 1.hour) { page }
check true, other.fetch("page") { "miss" } == page
check false, other.write("page", "second", unless_exist: true)

users = (1..50).to_h { |id| ["user/#{id}", { id: id }] }
one.write_multi(users)
check users, other.read_multi(*users.keys, "absent")
other.delete_matched("user/?")
check users.drop(9).to_h, one.read_multi(*users.keys)

check 5, one.increment("views", 5, expires_in: 1.hour)
check 4, other.decrement("views")
check true, other.redis.ttl("rails:views").between?(1, 3600)

one.clear
check false, other.exist?("page")
