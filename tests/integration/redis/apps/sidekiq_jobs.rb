# A Sidekiq application. job_queues.py describes its interface.
require "sidekiq"

Redis.silence_deprecations = true
Sidekiq.options[:poll_interval_average] = 0.5
Sidekiq.redis = { network_timeout: Integer(ENV["SIDEKIQ_TIMEOUT"]) } if ENV.key?("SIDEKIQ_TIMEOUT")

class Record
  include Sidekiq::Worker

  def perform(number)
    File.write(ENV.fetch("JOB_RECORD"), "#{number}\n", mode: "a")
  end
end

if $PROGRAM_NAME == __FILE__
  $stdin.each_line do |line|
    *numbers, last = JSON.parse(line)
    Record.perform_bulk(numbers.zip)
    Record.perform_in(0.1, last)
  end
end
