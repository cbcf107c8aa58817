"""A headless Chromium, driven by the DevTools protocol over a pipe."""

import contextlib
import json
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from waiting import until


@contextlib.contextmanager
def page(url: str, profile: Path) -> Iterator[Callable[[str], Any]]:
    """Opens a page, and gives a function that evaluates JavaScript there."""
    # Chromium reads commands from descriptor 3, and answers on descriptor 4.
    words = ["sh", "-c", 'exec chromium "$@" 3<&0 4>&1 >/dev/null 2>&1', "chromium", "--headless", "--no-sandbox"]
    words += ["--remote-debugging-pipe", "--no-proxy-server", "--disable-background-networking"]
    words += ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", f"--user-data-dir={profile}"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as browser:

        def command(method: str, params: object, **session: str) -> Any:
            assert browser.stdin is not None
            browser.stdin.write(json.dumps({"id": 1, "method": method, "params": params, **session}).encode() + b"\0")
            browser.stdin.flush()
            return next(message for message in _messages(browser) if "id" in message).get("result", {})

        def evaluate(script: str) -> Any:
            answer = command("Runtime.evaluate", {"expression": script, "returnByValue": True}, **session)
            assert "exceptionDetails" not in answer, answer
            return answer.get("result", {}).get("value")

        try:
            session = command("Target.attachToTarget", command("Target.createTarget", {"url": url}) | {"flatten": True})
            until(lambda: evaluate("location.href") == url)
            yield evaluate
        finally:
            browser.terminate()


def _messages(browser: subprocess.Popen[bytes]) -> Iterator[Any]:
    assert browser.stdout is not None
    message = bytearray()
    while byte := browser.stdout.read(1):
        if byte == b"\0":
            yield json.loads(message)
            message.clear()
        else:
            message += byte
