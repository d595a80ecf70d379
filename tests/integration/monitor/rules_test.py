#!/usr/bin/python3
"""The alert rules, what they say in cases made for them, and the dashboard's expressions, as Prometheus reads them.
Skipped without promtool, which tests/run.sh brings.

    rules_test.py SOURCE_DIR
"""
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile

SOURCE = os.path.abspath(sys.argv[1])
SKIPPED = 77


def main():
    with open(f"{SOURCE}/deploy/watch/alerts.yml", encoding="utf-8") as file:
        mixed = re.findall(r"\b(?:by|on|sum|min|max|avg|count|group) ?\((?!cluster\b).*", file.read())
    assert not mixed, f"these expressions drop the label `cluster`: {mixed}"
    promtool = shutil.which("promtool")
    if not promtool:
        print("SKIP: promtool is not installed")
        sys.exit(SKIPPED)
    panels = []
    for name in ("dashboard", "dashboard-nodes"):
        with open(f"{SOURCE}/deploy/watch/{name}.json", encoding="utf-8") as file:
            panels += json.load(file)["panels"]
    expressions = [target["expr"].replace("$__rate_interval", "1m") for panel in panels for target in panel.get("targets", [])]
    assert len(expressions) > 25
    rules = {"groups": [{"name": "dashboard", "rules": [{"record": f"panel:{i}", "expr": expression}
                                                        for i, expression in enumerate(expressions)]}]}
    with tempfile.NamedTemporaryFile("w", suffix=".yml") as dashboard:
        print(json.dumps(rules), file=dashboard, flush=True)  # JSON is YAML, too
        for words in (["check", "rules", f"{SOURCE}/deploy/watch/alerts.yml"], ["check", "rules", dashboard.name],
                      ["check", "config", f"{SOURCE}/deploy/watch/prometheus.yml"],
                      ["test", "rules", f"{SOURCE}/tests/integration/monitor/alerts_test.yml"],
                      ["test", "rules", f"{SOURCE}/tests/integration/monitor/node_alerts_test.yml"]):
            subprocess.run([promtool, *words], check=True, timeout=60)


if __name__ == "__main__":
    main()
