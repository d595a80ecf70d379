"""The rules of docs/reference/connection-settings.md, as one table for shardctl and every library.

Paths are relative to the test's directory. The home directory "admin" has the secure cluster's profile, and "stale" has
one that lists the plaintext node.
"""
from __future__ import annotations

from dataclasses import dataclass, field

LOCAL, SECURE, RECORDER = "127.0.0.1:7400", "127.0.0.2:7400", "127.0.0.3:7400"
REMOTE = "192.0.2.1:7400"  # in the test's namespace, but not a loopback address
PROFILE = "admin/.config/shardkv"
SHOP = ("certs/ca.pem", "certs/shop.pem", "certs/shop.key")
TLS = "TLS_CA={} TLS_CERT={} TLS_KEY={}".format(*SHOP)
STRICT = {"shardctl": "error", "go": "error"}
ONLY_C_FALLS_BACK = STRICT | {"node": "error"}


@dataclass
class Case:
    name: str
    # The user on the secure cluster; "local" for the plaintext node, or "fallback" with a warning; or "error"
    expected: str
    variables: str = ""  # without the prefix SHARDKV_; {token} is the token of the user "report"
    home: str = "empty"
    addresses: str = ""
    token_file: str = ""
    tls: tuple[str, str, str] = ("", "", "")
    differences: dict[str, str] = field(default_factory=dict)


CASES = [
    Case("no settings", "local"),
    Case("empty variables", "local", "CONTROLLERS= TLS_CA= TLS_CLIENT_MODE= PROFILE= CLUSTER= TOKEN="),
    Case("a home that is no directory", "local", home="/dev/null"),
    Case("the install guide", "shop", f"CLUSTER=prod CONTROLLERS={SECURE} {TLS}"),
    Case("required TLS", "shop", f"CONTROLLERS={SECURE} {TLS} TLS_CLIENT_MODE=required"),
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
    Case("the token variable with TLS options", "report", "TOKEN={token}", addresses=SECURE, tls=SHOP,
         differences={"node": "shop"}),
    Case("a wrong token", "error", "TOKEN=wrong", home="admin"),
    Case("a blank token", "error", home="admin", token_file="/dev/null"),
    Case("a blank token with TLS options", "error", addresses=SECURE, tls=SHOP, token_file="/dev/null"),
    Case("the token variable in plaintext", "local", "TOKEN={token}"),
    Case("a token option in plaintext", "error", token_file="token"),

    Case("another name", "error", f"CLUSTER=other CONTROLLERS={SECURE} {TLS}"),
    Case("another name at the default address", "error", "CLUSTER=prod"),
    Case("another name in plaintext", "local", f"CLUSTER=prod CONTROLLERS={LOCAL}", differences=ONLY_C_FALLS_BACK),
    Case("another name with TLS options", "shop", f"CLUSTER=other CONTROLLERS={SECURE}", tls=SHOP,
         differences=ONLY_C_FALLS_BACK),
    Case("another name with an address", "local", "CLUSTER=prod", addresses=LOCAL, differences={"shardctl": "error"}),

    Case("an old application with an address", "fallback", f"CLUSTER=prod CONTROLLERS={SECURE} {TLS} TOKEN={{token}}",
         addresses=LOCAL, differences=STRICT),
    Case("an old application with the variable", "fallback", f"CLUSTER=prod CONTROLLERS={LOCAL} {TLS}",
         differences=ONLY_C_FALLS_BACK),
    Case("unreadable files", "fallback", f"{TLS} TLS_KEY=missing", addresses=LOCAL, differences=STRICT),
    Case("incomplete files", "fallback", f"TLS_CA={SHOP[0]}", addresses=LOCAL, differences=STRICT),
    Case("a stale profile", "fallback", home="stale", addresses=LOCAL, differences=STRICT),
    Case("a named profile of another cluster", "fallback", f"PROFILE={PROFILE}", addresses=LOCAL, differences=STRICT),
    Case("optional TLS", "local", f"{TLS} TLS_CLIENT_MODE=optional", addresses=LOCAL, differences=STRICT),
    Case("no fallback if TLS is required", "error", f"{TLS} TLS_CLIENT_MODE=required", addresses=LOCAL),
    Case("no fallback with a mistyped mode", "error", f"{TLS} TLS_CLIENT_MODE=require", addresses=LOCAL),
    Case("no fallback with a token option", "error", TLS, addresses=LOCAL, token_file="token"),
    Case("no fallback with TLS options", "error", addresses=LOCAL, tls=SHOP),
    Case("no fallback at the default address", "error", TLS),
    Case("no fallback at the profile's address", "error", home="stale"),
    Case("required TLS without files", "error", "TLS_CLIENT_MODE=required"),
]
