"""Headless Chromium, controlled by its DevTools protocol on a pair of pipes."""

import asyncio
import base64
import itertools
import json
import os
import shutil
import socket
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from support.waiting import LIMIT

PROGRAM = shutil.which("chromium") or shutil.which("google-chrome")
OPTIONS = (
    "--headless", "--remote-debugging-pipe", "--disable-gpu", "--disable-dev-shm-usage",
    "--disable-background-networking", "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    # These save processes and CPU time.
    "--no-first-run", "--no-startup-window", "--disable-extensions", "--disable-sync",
    "--disable-component-update", "--disable-software-rasterizer",
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,SpareRendererForSitePerProcess",
    # With a lower priority, a page would starve on a busy machine.
    "--disable-renderer-backgrounding",
)  # fmt: skip


class Browser:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._numbers = itertools.count(1)
        self._session: dict[str, str] = {}

    async def call(self, method: str, **params: object) -> dict:
        number = next(self._numbers)
        request = {"id": number, "method": method, "params": params} | self._session
        self._writer.write(json.dumps(request).encode() + b"\0")
        async with asyncio.timeout(LIMIT):
            while True:
                answer = json.loads((await self._reader.readuntil(b"\0"))[:-1])
                if answer.get("id") == number:
                    assert "result" in answer, answer
                    return answer["result"]

    async def attach(self) -> None:
        target = await self.call("Target.createTarget", url="about:blank")
        self._session = await self.call("Target.attachToTarget", flatten=True, **target)

    async def reset(self) -> None:
        """Leave the page, and allow scripts again; a new tab would cost a new process."""
        await self.call("Page.navigate", url="about:blank")
        await self.call("Emulation.setScriptExecutionDisabled", value=False)

    async def open(self, url: str, width: int = 1280, *, dark: bool = False) -> None:
        size = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 600}
        await self.call("Emulation.setDeviceMetricsOverride", **size)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        await self.call("Emulation.setEmulatedMedia", features=[scheme])
        await self.call("Page.navigate", url=url)
        await self.wait("document.readyState == 'complete' && !!document.querySelector('main')")

    async def value(self, expression: str):
        found = await self.call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in found, found
        return found["result"].get("value")

    async def wait(self, expression: str) -> None:
        deadline = time.monotonic() + LIMIT
        while not await self.value(expression):
            assert time.monotonic() < deadline, f"not {expression}:\n{await self.text()}"
            await asyncio.sleep(0.2)

    async def text(self) -> str:
        return await self.value("document.body.innerText")

    async def picture(self) -> bytes:
        return base64.b64decode((await self.call("Page.captureScreenshot"))["data"])


@asynccontextmanager
async def browser(folder: Path) -> AsyncIterator[Browser]:
    """Yield a browser that can reach only this machine."""
    here, there = socket.socketpair()
    command = [PROGRAM, *OPTIONS, f"--user-data-dir={folder}"]
    if os.geteuid() == 0:
        # Chromium has no sandbox for root, and would raise its priority above other tests.
        command = ["setpriv", "--bounding-set=-sys_nice", *command, "--no-sandbox"]
    with there:
        process = await asyncio.create_subprocess_exec(
            "sh", "-c", 'exec "$@" 3<&0 4<&0 </dev/null', "sh", *command,
            stdin=there, stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.DEVNULL,
            env=os.environ | {"HOME": str(folder)},
        )  # fmt: skip
    reader, writer = await asyncio.open_unix_connection(sock=here, limit=1 << 26)
    try:
        made = Browser(reader, writer)
        await made.attach()
        yield made
    finally:
        writer.close()
        process.terminate()
        await process.wait()
