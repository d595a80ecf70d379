"""The rules of docs/reference/connection-settings.md, as one table for shardctl and every library.

Paths are relative to the test's directory. The home directory "admin" has the secure cluster's profile, and "stale" has
one that lists the plaintext node. Each entry of ADDRESS_FILES is a home whose profile has that list of addresses.
"""
from __future__ import annotations

from dataclasses import dataclass

LOCAL, SECURE = "127.0.0.1:7400", "127.0.0.2:7400"
REMOTE = "192.0.2.1:7400"  # in the test's namespace, but not a loopback address
PROFILE = "admin/.config/shardkv"
SHOP = ("certs/ca.pem", "certs/shop.pem", "certs/shop.key")
TLS = "TLS_CA={} TLS_CERT={} TLS_KEY={}".format(*SHOP)
DEAD = "127.0.0.4:7400"
ADDRESS_FILES = {
    "lines": f"# nodes\n{DEAD}  # replaced\n\n{SECURE}\n".encode(),
    "blanks": f"{DEAD}, {SECURE},\r\n".encode("utf-8-sig"),
    "utf-16": f"{DEAD}\r\n{SECURE}\r\n".encode("utf-16"),
    "no-mark": SECURE.encode("utf-16-le"),
    "no-port": f"{SECURE}\n127.0.0.1\n".encode(),
    "blank": b"\n",
}


@dataclass
class Case:
    name: str
    # The user on the secure cluster; "local" for the plaintext node; or "error"
    expected: str
    variables: str = ""  # without the prefix SHARDKV_; {token} is the token of the user "report"
    home: str = "empty"
    addresses: str = ""
    token_file: str = ""
    tls: tuple[str, str, str] = ("", "", "")
    says: str = ""  # a regular expression for the error


CASES = [
    Case("no settings", "local"),
    Case("empty variables", "local", "CONTROLLERS= TLS_CA= TLS_CLIENT_MODE= PROFILE= CLUSTER= TOKEN="),
    Case("a home that is no directory", "local", home="/dev/null"),
    Case("the install guide", "shop", f"CLUSTER=prod CONTROLLERS={SECURE} {TLS}"),
    Case("the former mode", "shop", f"CONTROLLERS={SECURE} {TLS} TLS_CLIENT_MODE=required"),
    Case("the option beats the variable", "shop", f"CONTROLLERS={LOCAL} {TLS}", addresses=SECURE),
    Case("TLS beats a plaintext server in the list", "shop", TLS, addresses=f"{LOCAL},{SECURE}"),

    Case("the profile", "root", home="admin"),
    Case("a named profile", "root", f"PROFILE={PROFILE}", home="stale"),
    Case("a missing named profile", "error", "PROFILE=missing"),
    Case("an address of the profile", "root", home="admin", addresses=SECURE),
    Case("an address outside the profile", "local", f"CONTROLLERS={LOCAL}", home="admin"),
    Case("another cluster's profile", "error", home="stale", addresses=SECURE),
    Case("variables beat the profile", "shop", TLS, home="admin"),
    Case("options beat all", "shop", "TLS_CA=x TLS_CERT=x TLS_KEY=x", home="admin", tls=SHOP),
    Case("the profile completes no variables", "error", f"TLS_CA={SHOP[0]}", home="admin", addresses=SECURE),
    Case("the profile completes no options", "error", home="admin", tls=(SHOP[0], "", ""), token_file="token"),

    Case("a token option", "report", "TOKEN=wrong", home="admin", token_file="token"),
    Case("the token variable", "report", "TOKEN={token}", home="admin"),
    Case("the token variable with TLS options", "report", "TOKEN={token}", addresses=SECURE, tls=SHOP),
    Case("a wrong token", "error", "TOKEN=wrong", home="admin"),
    Case("an empty token variable is not the administrator", "error", "TOKEN=", home="admin", says="SHARDKV_TOKEN is empty"),
    Case("a token option beside an empty variable", "report", "TOKEN=", home="admin", token_file="token"),
    Case("a blank token", "error", home="admin", token_file="/dev/null"),
    Case("a blank token with TLS options", "error", addresses=SECURE, tls=SHOP, token_file="/dev/null"),
    Case("the token variable in plaintext", "error", "TOKEN={token}", says="unset SHARDKV_TOKEN"),
    Case("a token option in plaintext", "error", token_file="token"),

    Case("another name", "error", f"CLUSTER=other CONTROLLERS={SECURE} {TLS}"),
    Case("another name at the default address", "error", "CLUSTER=prod"),
    Case("another name in plaintext", "error", f"CLUSTER=prod CONTROLLERS={LOCAL}"),
    Case("another name with TLS options", "error", f"CLUSTER=other CONTROLLERS={SECURE}", tls=SHOP),
    Case("another name with an address", "error", "CLUSTER=prod", addresses=LOCAL, says="another cluster|do not belong"),

    Case("TLS files and a plaintext address", "error", TLS, addresses=LOCAL),
    Case("TLS files and a plaintext variable", "error", f"CONTROLLERS={LOCAL} {TLS}"),
    Case("TLS files and the default address", "error", TLS),
    Case("TLS options and a plaintext address", "error", addresses=LOCAL, tls=SHOP),
    Case("unreadable files", "error", f"{TLS} TLS_KEY=missing", addresses=LOCAL, says="missing"),
    Case("incomplete files", "error", f"TLS_CA={SHOP[0]}", addresses=LOCAL),
    Case("a stale profile", "error", home="stale"),
    Case("an address of a stale profile", "error", home="stale", addresses=LOCAL),
    Case("a named profile of another cluster", "error", f"PROFILE={PROFILE}", addresses=LOCAL),
    Case("a named profile without addresses", "error", "PROFILE=blank/.config/shardkv", addresses=LOCAL),
    Case("the former optional mode", "error", f"{TLS} TLS_CLIENT_MODE=optional", addresses=LOCAL),
    Case("the former required mode without files", "error", "TLS_CLIENT_MODE=required", says="no TLS files"),

    Case("an address per line", "root", home="lines"),
    Case("a byte order mark and blanks", "root", home="blanks"),
    Case("a later address in UTF-16", "root", home="utf-16", addresses=SECURE),
    Case("UTF-16 without a mark", "error", home="no-mark", says="save it as UTF-8"),
    Case("an invalid profile", "error", home="no-port", addresses=LOCAL, says="controllers.*host:port"),
    Case("a tilde", "error", "PROFILE=~/profile", addresses=LOCAL, says="'~'.* not expanded"),
    Case("a token in UTF-16", "report", home="admin", token_file="token-utf-16"),
    Case("a token in quotes", "error", 'TOKEN="{token}"', home="admin", says="quotes"),
    Case("a variable as the token", "error", "TOKEN=${{SECRET}}", home="admin", says="not expanded"),

    Case("a token as its file", "error", home="admin", token_file="{token}", says="hidden"),
    Case("a token as a TLS file", "error", TLS + " TLS_KEY={token}", says="hidden"),
    Case("a token in a URL", "error", "CONTROLLERS=https://report:{token}@db:7400"),
]
