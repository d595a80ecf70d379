/* Prints a key's value. See test_settings.py for the arguments. */
#include <iostream>
#include <shardkv.hpp>

int main(int, char **argv)
{
    const auto option = [argv](int i) {
        return argv[i][0] != '\0' ? std::optional<std::string>(argv[i]) : std::nullopt;
    };
    try {
        shardkv::options options;
        options.open_timeout = std::chrono::milliseconds(std::stol(argv[2]));
        options.controllers = option(3);
        options.token_file = option(4);
        options.tls_ca_file = option(5);
        options.tls_certificate_file = option(6);
        options.tls_key_file = option(7);
        std::cout << shardkv::client(options).get(argv[1], options.open_timeout).value().value
                  << '\n';
    } catch (const std::exception &error) {
        std::cerr << error.what() << '\n';
        return 1;
    }
}
