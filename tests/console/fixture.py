"""The clusters that the black-box test has started, and one browser whose tabs are checked for foreign requests."""

import http.client
import json
import os
import shutil
import ssl
import unittest
from urllib.parse import urlsplit

from axe_playwright_python.base import AXE_SCRIPT
from playwright.sync_api import expect, sync_playwright

SETUP = json.loads(os.environ["CONSOLE_SETUP"])
TOKENS = SETUP["tokens"]
CHROMIUM_FLAGS = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*",
]
TIMEOUT_MS = 30_000


class Cluster:
    """A REST client of one cluster."""

    def __init__(self, setup):
        self.nodes, self.admin = setup["nodes"], setup["admin"]
        self.url = self.nodes[0]["url"]
        self.tls = ssl.create_default_context(cafile=setup["ca"])
        self.tls.check_hostname = False

    def send(self, method, path, body=None, headers=None):
        """Returns the status and the body of the response."""
        url = urlsplit(self.url)
        if url.scheme == "https":
            connection = http.client.HTTPSConnection(url.netloc, context=self.tls, timeout=60)
        else:
            connection = http.client.HTTPConnection(url.netloc, timeout=60)
        headers = dict(headers or {})
        if isinstance(body, dict):
            body, headers["Content-Type"] = json.dumps(body), "application/json"
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def call(self, method, path, body=None, token=None, headers=None):
        """Sends a request that must succeed. A relative path is in the namespace `default`."""
        path = path if path.startswith("/") else f"/v1/namespaces/default/{path}"
        headers = {"Authorization": f"Bearer {token or self.admin}", **(headers or {})}
        status, data = self.send(method, path, body, headers)
        assert status < 300, f"{method} {path}: {status} {data}"
        return data

    def json(self, *args, **options):
        return json.loads(self.call(*args, **options))

    def put(self, key, value, content_type="text/plain"):
        self.call("PUT", f"config/{key}", value, headers={"Content-Type": content_type})

    def claim(self, lock, name, token=None, label="job", **session):
        """Acquires a lock or joins its queue, with a session and a claim that are named after the client."""
        self.call("PUT", f"/v1/sessions/{name}", {"ttl_ms": 600_000, "name": name, **session}, token)
        request = {"session": name, "label": label, "wait_ms": 0, "keep_waiting": True}
        return self.json("PUT", f"locks/{lock.replace('/', '%2F')}/claims/{name}", request, token)

    def logs(self):
        texts = []
        for node in self.nodes:
            with open(node["log"], encoding="utf-8") as log:
                texts.append(log.read())
        return "".join(texts)


ENFORCED = Cluster(SETUP["enforced"])
OPEN = Cluster(SETUP["open"]) if "open" in SETUP else None


class BrowserTest(unittest.TestCase):
    """Gives each test a tab without cookies. A request to another origin, a script error or a dialog fails the test."""

    @classmethod
    def setUpClass(cls):
        playwright = sync_playwright().start()
        cls.addClassCleanup(playwright.stop)
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=CHROMIUM_FLAGS)
        cls.addClassCleanup(browser.close)
        cls.context = browser.new_context(ignore_https_errors=True, reduced_motion="reduce")
        cls.context.set_default_timeout(TIMEOUT_MS)
        expect.set_options(timeout=TIMEOUT_MS)

    def setUp(self):
        self.context.clear_cookies()
        self.page, self.problems, self.origin, self.opened = self.context.new_page(), [], None, ()
        self.page.on("request", lambda request: self.check(request.url.startswith(self.opened), request.url))
        self.page.on("pageerror", lambda error: self.check(False, error))
        self.page.on("console", lambda message: self.check("Content Security Policy" not in message.text, message.text))
        self.page.on("dialog", self.on_dialog)
        self.expected_question = None

    def tearDown(self):
        self.page.close()
        self.assertEqual(self.problems, [])

    def check(self, condition, problem):
        if not condition:
            self.problems.append(problem)

    def on_dialog(self, dialog):
        is_expected = self.expected_question is not None and self.expected_question in dialog.message
        self.check(dialog.type == "beforeunload" or is_expected, dialog.message)
        dialog.accept()

    def open(self, path, origin=None, base="/console/"):
        self.origin = origin or self.origin
        self.opened += (f"{self.origin}/",)
        return self.page.goto(f"{self.origin}{base}{path}")

    def sign_in(self, name, path="", origin=None):
        self.assertEqual(self.open(path, origin or ENFORCED.url).status, 401)
        self.page.get_by_label("Token").fill(TOKENS[name])
        self.press("Sign in")
        expect(self.page.locator(".user")).to_contain_text(f"token:{name}")

    def press(self, name):
        self.page.get_by_role("button", name=name, exact=True).click()

    def follow(self, name):
        self.page.locator("main").get_by_role("link", name=name, exact=True).first.click()

    def shows(self, selector, text):
        expect(self.page.locator(selector)).to_contain_text(text)

    def assert_accessible(self, theme=None):
        """Runs axe in one theme, if one is given. A full run always checks both themes, and the width of a phone."""
        if not (theme or SETUP["is_full"]):
            return
        self.page.wait_for_load_state()
        self.page.evaluate(f"() => {{ if (!window.axe) {{ {AXE_SCRIPT}\n }} }}")
        variants = [("light", 390), ("dark", 1280), ("light", 1280)] if SETUP["is_full"] else [(theme, 1280)]
        for scheme, width in variants:
            self.page.emulate_media(color_scheme=scheme)
            self.page.set_viewport_size({"width": width, "height": 720})
            violations = self.page.evaluate(
                """async () => (await axe.run({resultTypes: ["violations"], preload: false})).violations
                    .map((found) => [found.id, found.nodes.slice(0, 3).map((node) => node.html)])"""
            )
            self.assertEqual(violations, [], f"{self.page.url}, {scheme}, {width} px")
            self.assertLessEqual(self.page.evaluate("document.documentElement.scrollWidth"), width, self.page.url)
