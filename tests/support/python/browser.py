#!/usr/bin/env python3
"""Drives headless Chromium through its DevTools pipe, for tests and screenshots of the status page.

As a command, it prints the page's text. It accepts any server certificate, and blocks requests to other origins.
"""
from __future__ import annotations

import argparse
import base64
import json
import os
import select
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

TIMEOUT_S = 60
LOADED = "document.readyState === 'complete' && document.getElementById('health')?.textContent !== 'Loading…'"


def find_chromium() -> str | None:
    return os.environ.get("SHARDKV_CHROMIUM") or shutil.which("chromium") or shutil.which("chromium-browser")


class Browser:
    """One tab. `requests` lists the URLs that it requested, and `errors` its exceptions and console errors."""

    def __init__(self) -> None:
        chromium = find_chromium()
        if not chromium:
            raise FileNotFoundError("chromium is missing; run 'deploy/install-packages.sh test', or set SHARDKV_CHROMIUM")
        self.requests: list[str] = []
        self.errors: list[str] = []
        self._origin, self._token, self._session = ("", ""), None, None
        self._last_id, self._received, self._challenged = 0, b"", set()
        self._profile = tempfile.TemporaryDirectory(prefix="shardkv-chromium-", ignore_cleanup_errors=True)
        flags = ["--headless", "--remote-debugging-pipe", f"--user-data-dir={self._profile.name}", "--disable-gpu",
                 "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
                 "--disable-sync", "--disable-dev-shm-usage", "--no-proxy-server", "--hide-scrollbars",
                 "--ignore-certificate-errors", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE localhost"]
        if os.geteuid() == 0:
            flags.append("--no-sandbox")  # Chromium does not start as root without it
        # Chromium reads commands from descriptor 3, and replies on descriptor 4.
        self._process = subprocess.Popen(["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >/dev/null', "sh", chromium, *flags],
                                         stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
                                         start_new_session=True)
        try:
            target = self.call("Target.createTarget", url="about:blank")["targetId"]
            self._session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
            self.call("Runtime.enable")
            self.call("Log.enable")
            self.call("Fetch.enable", handleAuthRequests=True)
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Browser:  # noqa: PYI034
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.communicate()
        self._profile.cleanup()

    def open(self, url: str, token: str | None = None, width: int = 1280, dark: bool = False) -> None:
        """Loads a page on loopback and waits for its first report. The token answers the password prompt."""
        self._origin, self._token = urlsplit(url)[:2], token
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1, mobile=False)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": "dark" if dark else "light"}])
        if error := self.call("Page.navigate", url=url).get("errorText"):
            raise ConnectionError(f"cannot load {url}: {error}")
        self.wait_for(LOADED)

    def evaluate(self, expression: str) -> Any:
        reply = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in reply:
            raise RuntimeError(f"{expression}: {reply['result'].get('description')}")
        return reply["result"].get("value")

    def wait_for(self, expression: str) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while not self.evaluate(expression):
            if time.monotonic() > deadline:
                raise TimeoutError(f"{expression} is still false; errors: {self.errors}; text:\n{self.text()}")
            time.sleep(0.05)

    def wait_for_text(self, text: str) -> None:
        self.wait_for(f"document.body.innerText.includes({json.dumps(text)})")

    def text(self, selector: str = "body") -> str:
        """The visible text of the first matching element."""
        return self.evaluate(f"document.querySelector({json.dumps(selector)}).innerText")

    def count(self, selector: str) -> int:
        return self.evaluate(f"document.querySelectorAll({json.dumps(selector)}).length")

    def screenshot(self, path: str | Path) -> None:
        """Saves the whole page as a PNG file."""
        size = self.call("Page.getLayoutMetrics")["cssContentSize"]
        image = self.call("Page.captureScreenshot", captureBeyondViewport=True, clip={**size, "scale": 1})
        Path(path).write_bytes(base64.b64decode(image["data"]))

    def call(self, method: str, **parameters: Any) -> dict[str, Any]:
        """Sends a DevTools command, and handles events until its reply arrives. The page's requests proceed only meanwhile."""
        wanted, deadline = self._send(method, **parameters), time.monotonic() + TIMEOUT_S
        while (message := self._receive(deadline)).get("id") != wanted:
            self._handle(message.get("method"), message.get("params", {}))
        if "error" in message:
            raise RuntimeError(f"{method}: {message['error']}")
        return message["result"]

    def _send(self, method: str, **parameters: Any) -> int:
        self._last_id += 1
        message = {"id": self._last_id, "method": method, "params": parameters}
        if self._session:
            message["sessionId"] = self._session
        self._process.stdin.write(json.dumps(message).encode() + b"\0")
        self._process.stdin.flush()
        return self._last_id

    def _receive(self, deadline: float) -> dict[str, Any]:
        while b"\0" not in self._received:
            if not select.select([self._process.stdout], [], [], max(0, deadline - time.monotonic()))[0]:
                raise TimeoutError("Chromium does not answer")
            if not (chunk := os.read(self._process.stdout.fileno(), 1 << 20)):
                raise EOFError("Chromium has exited")
            self._received += chunk
        message, self._received = self._received.split(b"\0", 1)
        return json.loads(message)

    def _handle(self, event: str | None, details: dict[str, Any]) -> None:
        request = details.get("requestId")
        if event == "Fetch.requestPaused":
            self.requests.append(details["request"]["url"])
            if urlsplit(self.requests[-1])[:2] == self._origin:
                self._send("Fetch.continueRequest", requestId=request)
            else:
                self._send("Fetch.failRequest", requestId=request, errorReason="BlockedByClient")
        elif event == "Fetch.authRequired":
            answer = {"response": "CancelAuth"}
            if self._token and request not in self._challenged:
                answer = {"response": "ProvideCredentials", "username": "", "password": self._token}
            self._challenged.add(request)
            self._send("Fetch.continueWithAuth", requestId=request, authChallengeResponse=answer)
        elif event == "Runtime.exceptionThrown" or (event == "Runtime.consoleAPICalled" and details["type"] == "error"):
            self.errors.append(json.dumps(details))
        elif event == "Log.entryAdded" and details["entry"]["level"] == "error":
            self.errors.append(details["entry"]["text"])


def page_text(url: str, token: str | None = None, screenshot: str | Path | None = None, width: int = 1280,
              dark: bool = False) -> str:
    """Returns the visible text of the status page, and optionally saves a screenshot."""
    with Browser() as browser:
        browser.open(url, token, width, dark)
        if screenshot:
            browser.screenshot(screenshot)
        return browser.text()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url")
    parser.add_argument("--token")
    parser.add_argument("--screenshot", metavar="PNG")
    parser.add_argument("--width", type=int, default=1280)
    parser.add_argument("--dark", action="store_true")
    print(page_text(**vars(parser.parse_args())))
