/* transfer PREFIX WORKERS: moves money between four accounts until stdin closes. */
#include <shardkv_tx.hpp>

#include <atomic>
#include <cstdio>
#include <cstdlib>
#include <random>
#include <thread>

namespace
{
struct insufficient_funds {
};
std::atomic<bool> stops{false};

[[noreturn]] void fail(const char *text)
{
    std::fprintf(stderr, "%s\n", text);
    std::_Exit(1);
}

void audit(shardkv::tx &tx, const std::string &prefix)
{
    int total = 0;
    for (const shardkv::row &row : tx.scan(prefix + "account:")) {
        total += std::stoi(row.value);
    }
    if (total != 1000) {
        fail("the balances do not total 1000");
    }
}

void work(shardkv::client &db, const std::string &prefix)
{
    std::random_device random;
    for (unsigned round = 0; !stops; round++) {
        const unsigned first = random() % 4;
        const std::string source = prefix + "account:" + std::to_string(first);
        const std::string target =
            prefix + "account:" + std::to_string((first + 1 + random() % 3) % 4);
        const auto transfer = [&](shardkv::tx &tx) {
            if (round % 10 == 0) {
                audit(tx, prefix);
            }
            const int balance = std::stoi(tx.get(source).value().value);
            if (balance == 0) {
                throw insufficient_funds();
            }
            tx.put(source, std::to_string(balance - 1));
            tx.increment(target);
            tx.increment(prefix + "count");
        };
        try {
            shardkv::transact(db, transfer, std::chrono::seconds(60));
            std::puts("committed");
        } catch (const insufficient_funds &) {
        } catch (const shardkv::error &error) {
            fail(error.what());
        }
    }
}
} // namespace

int main(int argc, char **argv)
{
    if (argc != 3) {
        fail("usage: transfer PREFIX WORKERS");
    }
    std::setvbuf(stdout, nullptr, _IOLBF, 0);
    shardkv::client db(shardkv::options{});
    std::puts("ready");
    std::vector<std::thread> workers(std::stoul(argv[2]));
    for (std::thread &worker : workers) {
        worker = std::thread([&] { work(db, argv[1]); });
    }
    while (std::getchar() != EOF) {
    }
    stops = true;
    for (std::thread &worker : workers) {
        worker.join();
    }
}
