"""A headless Chromium that is told what to do through a pipe: nothing but Python's own library."""

import base64
import json
import os
import pathlib
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.parse

PROGRAMS = ["chromium", "chromium-browser", "google-chrome"]
AXE = "axe-core@4.14.2"
PATIENCE = 60
KEY_CODES = {"Backspace": 8, "Tab": 9, "Enter": 13, "Escape": 27, "PageDown": 34, "End": 35, "Home": 36,
             "ArrowLeft": 37, "ArrowUp": 38, "ArrowRight": 39, "ArrowDown": 40}


def program():
    found = next(filter(None, map(shutil.which, PROGRAMS)), None)
    return found or sys.exit("there is no Chromium here: apt-get install chromium")


def axe():
    """The source of the checker of accessibility, which npm fetches once; None where there is no npm."""
    home = pathlib.Path.home() / ".cache/quorra-page" / AXE
    source = home / "node_modules/axe-core/axe.min.js"
    if not source.exists():
        if not shutil.which("npm"):
            return None
        home.mkdir(parents=True, exist_ok=True)
        subprocess.run(["npm", "install", "--silent", "--no-audit", "--ignore-scripts", "--prefix", home, AXE], check=True)
    return source.read_text()


class Browser:
    """One browser with one page at a time, as long as a `with` lasts. `launcher` is a command to start it by."""

    def __init__(self, *launcher):
        to_browser, self._write = os.pipe()
        self._read, from_browser = os.pipe()
        self._profile = tempfile.mkdtemp(dir="/dev/shm")  # Its syncs would hold up those of the members.

        def wire():
            # Chromium reads descriptor 3 and writes to 4.
            reading, writing = os.dup(to_browser), os.dup(from_browser)
            os.dup2(reading, 3)
            os.dup2(writing, 4)

        command = [*launcher, program(), "--headless=new", "--disable-gpu", "--remote-debugging-pipe"]
        command += ["--no-sandbox"] * (os.geteuid() == 0) + ["--disable-component-update", "--disable-sync"]
        command += [f"--user-data-dir={self._profile}", "--no-first-run", "--disable-background-networking"]
        self._process = subprocess.Popen(
            command, preexec_fn=wire, close_fds=False, process_group=0,
            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
        )
        os.close(to_browser)
        os.close(from_browser)
        self._buffer, self._number, self._session, self._target = b"", 0, None, None
        self.events = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        shutil.rmtree(self._profile, ignore_errors=True)

    def _next(self, until):
        while b"\0" not in self._buffer:
            if not select.select([self._read], [], [], max(0, until - time.monotonic()))[0]:
                return None
            piece = os.read(self._read, 1 << 20)
            if not piece:
                raise RuntimeError("the browser has gone")
            self._buffer += piece
        message, self._buffer = self._buffer.split(b"\0", 1)
        return json.loads(message)

    def call(self, method, **parameters):
        """Has the browser do something, and waits for what it says."""
        self._number += 1
        request = {"id": self._number, "method": method, "params": parameters}
        if self._session:
            request["sessionId"] = self._session
        os.write(self._write, json.dumps(request).encode() + b"\0")
        until = time.monotonic() + PATIENCE
        while message := self._next(until):
            if message.get("id") == self._number:
                if "error" in message:
                    raise RuntimeError(f"{method}: {message['error']}")
                return message["result"]
            self.events.append(message)
        raise RuntimeError(f"{method}: no answer")

    def open(self, width=1280, dark=False, logged=True):
        """A new, empty page of that width. Only one that is `logged` has complaints."""
        self._session = None
        if self._target:
            self.call("Target.closeTarget", targetId=self._target)
        self._target = self.call("Target.createTarget", url="about:blank")["targetId"]
        attached = self.call("Target.attachToTarget", targetId=self._target, flatten=True)
        self._session = attached["sessionId"]
        for domain in ("Page", "Runtime", "Log", "Network") if logged else ("Page",):
            self.call(f"{domain}.enable")
        self.call("Emulation.setFocusEmulationEnabled", enabled=True)
        self.emulate(width, dark)
        self.events = []

    def emulate(self, width, dark):
        self.width, self.dark = width, dark
        phone = width < 500
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=800, deviceScaleFactor=1, mobile=phone)
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.call("Emulation.setEmulatedMedia", features=[scheme])
        self.run("new Promise(done => requestAnimationFrame(() => setTimeout(done)))")

    def go(self, url):
        self._host = urllib.parse.urlsplit(url).netloc
        self.call("Page.navigate", url=url)

    def run(self, script):
        """What a piece of JavaScript comes to."""
        result = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in result:
            raise RuntimeError(f"{script[:200]}: {result['exceptionDetails']}")
        return result["result"].get("value")

    def wait(self, script):
        """Until it holds."""
        until = time.monotonic() + PATIENCE
        while True:
            try:
                if self.run(f"Boolean({script})"):
                    return
            except RuntimeError as error:
                if "navigated" not in str(error) and "context" not in str(error):
                    raise
            assert time.monotonic() < until, f"waited in vain for {script}: {self.run('document.body.innerText')[:2000]}"
            time.sleep(0.03)

    def read(self, *texts, within="body"):
        """Until each can be seen. A long name is laid out in two parts, so ends of lines do not count."""
        shown = f"document.querySelector({json.dumps(within)})?.innerText.replaceAll('\\n', '')"
        for text in texts:
            self.wait(f"{shown}.includes({json.dumps(text)})")

    def press(self, *keys):
        for key in keys:
            text = "\r" if key == "Enter" else "" if key in KEY_CODES else key
            named = {"key": key, "windowsVirtualKeyCode": KEY_CODES.get(key, 0)}
            self.call("Input.dispatchKeyEvent", type="keyDown", text=text, **named)
            self.call("Input.dispatchKeyEvent", type="keyUp", **named)

    def hover(self, selector):
        """Moves the pointer to the right edge of an element."""
        element = f"document.querySelector({json.dumps(selector)})"
        box = self.run(f"{element}.scrollIntoView({{block: 'center'}}), {element}.getBoundingClientRect().toJSON()")
        self.call("Input.dispatchMouseEvent", type="mouseMoved", x=box["right"] - 1, y=box["top"] + box["height"] / 2)

    def type(self, text):
        self.call("Input.insertText", text=text)

    def reach(self, name, by="Tab"):
        """Presses a key until the focus is on a control or a row whose name begins so."""
        focused = """(it => it.tabIndex < 0 ? '' : it.ariaLabel ?? (it.labels?.[0] ?? it).textContent)(document.activeElement)"""
        until = time.monotonic() + PATIENCE
        while not self.run(focused).strip().startswith(name):
            assert time.monotonic() < until, f"{by} does not lead to {name}: {self.run('document.body.innerText')[:2000]}"
            self.press(by)

    def choose(self, name, by="Tab"):
        self.reach(name, by)
        self.press("Enter")

    def give(self, name, path):
        """Chooses a control that asks for a file, and answers with this one."""
        self.call("Page.setInterceptFileChooserDialog", enabled=True)
        self.choose(name)
        until = time.monotonic() + PATIENCE
        while not (asked := [it for it in self.events if it.get("method") == "Page.fileChooserOpened"]):
            assert time.monotonic() < until, f"{name} asks for no file"
            self.events.append(self._next(until) or {})
        self.events.remove(asked[0])
        self.call("DOM.setFileInputFiles", files=[str(path)], backendNodeId=asked[0]["params"]["backendNodeId"])

    def picture(self, path):
        """The page, down to where it ends or is only a long list."""
        bottom = self.run("Math.max(...[...document.querySelectorAll('main > *, dialog')].map(it => it.getBoundingClientRect().bottom + scrollY))")
        clip = {"x": 0, "y": 0, "width": self.width, "height": min(2600, round(bottom) + 24), "scale": 1}
        taken = self.call("Page.captureScreenshot", captureBeyondViewport=True, clip=clip)["data"]
        path.write_bytes(base64.b64decode(taken))

    def memory(self):
        """Bytes that the largest process which draws a page shares with no other: what the task manager shows."""
        session, self._session = self._session, None
        processes = self.call("SystemInfo.getProcessInfo")["processInfo"]
        self._session = session
        states = (pathlib.Path(f"/proc/{it['id']}/status").read_text() for it in processes if it["type"] == "renderer")
        return max(int(state.split("RssAnon:")[1].split()[0]) for state in states) * 1024

    def violations(self, source):
        """Which rules of WCAG 2.2 AA and of good practice the page breaks, as the axe of that source finds."""
        if self.run("typeof axe") == "undefined":
            self.run(source + ";0")
        return self.run("""axe.run({preload: false, resultTypes: ['violations'], rules: {'target-size': {enabled: true}}})
            .then(found => found.violations.map(({id, nodes: [it]}) => `${id}: ${it.html.slice(0, 200)} ${it.failureSummary}`))""")

    def complaints(self):
        """What the page has done wrong since this was last asked: errors, broken rules, and requests elsewhere."""
        found, events, self.events = [], self.events, []
        for event in events:
            method, told = event.get("method"), event.get("params", {})
            if method == "Runtime.exceptionThrown":
                found.append(json.dumps(told["exceptionDetails"])[:500])
            elif method == "Log.entryAdded" and told["entry"]["level"] == "error":
                found.append(f"{told['entry']['text']} {told['entry'].get('url', '')}")
            elif method == "Runtime.consoleAPICalled" and told["type"] == "error":
                found.append(json.dumps(told["args"])[:500])
            elif method == "Network.requestWillBeSent":
                url = told["request"]["url"]
                if not url.startswith((f"http://{self._host}/", "data:", "about:", "blob:")):
                    found.append(f"asks elsewhere: {url}")
        return found
