#!/usr/bin/env python3
"""Asks the Prometheus of the compose file's profile `watch` what Grafana would: exit code 0 when it reads every server,
has every alert rule, and has rows for each expression of the dashboard.

    watch_check.py DEPLOY_WATCH_DIR
"""
import json
import re
import sys
import urllib.parse
import urllib.request
from pathlib import Path

folder = Path(sys.argv[1])
url = re.search(r"url: (\S+)", (folder / "grafana/datasources.yml").read_text())[1]
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def ask(what, **arguments):
    with opener.open(f"{url}/api/v1/{what}?{urllib.parse.urlencode(arguments)}", timeout=10) as answer:
        return json.load(answer)["data"]


def expressions(node):
    if isinstance(node, dict) and "expr" in node:
        yield node["expr"]
    for part in node.values() if isinstance(node, dict) else node if isinstance(node, list) else ():
        yield from expressions(part)


servers = set(re.findall(r"- ([0-9.]+:\d+)", (folder / "prometheus.yml").read_text()))
alerts = set(re.findall(r"alert: (\S+)", (folder / "alerts.yml").read_text()))
panels = list(expressions(json.loads((folder / "dashboard.json").read_text())))
assert servers and alerts and panels
read = {target["labels"]["instance"] for target in ask("targets")["activeTargets"] if target["health"] == "up"}
judged = {rule["name"] for group in ask("rules")["groups"] for rule in group["rules"] if rule["health"] == "ok"}
missing = [f"not read: {server}" for server in servers - read] + [f"not judged: {alert}" for alert in alerts - judged]
missing += [f"no rows: {panel}" for panel in panels if not ask("query", query=panel.replace("$__rate_interval", "2m"))["result"]]
print("\n".join(missing) or f"{len(servers)} servers, {len(alerts)} alerts, {len(panels)} expressions of the dashboard")
sys.exit(bool(missing))
