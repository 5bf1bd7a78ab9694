"""People sign in at an identity provider and publish config to real consumers. `console.rs` runs this file."""

import json
import os
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

import playwright
from fixture import ENFORCED, SETUP, BrowserTest
from playwright.sync_api import expect

NODE = Path(playwright.__file__).parent / "driver/node"
SERVICE = "service{:02}:\n  host: old.internal\n  password: hunter2\n  zones:\n    - a\n"
PUBLISHER = "Publisher <b>One</b>"


class Publishing(BrowserTest):
    @classmethod
    def start(cls, command, **variables):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        process = cls.enterClassContext(subprocess.Popen(command, env=os.environ | variables, **pipes))
        cls.addClassCleanup(process.kill)
        return process

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        setup = SETUP["provider"] | {"callbacks": [f"{node['url']}/console/callback" for node in ENFORCED.nodes]}
        script = Path(__file__).with_name("provider.cjs")
        provider = cls.start([NODE, script], NODE_PATH=f"{sys.prefix}/node_modules", PROVIDER_SETUP=json.dumps(setup))
        cls.provider = provider.stdout.readline().strip()
        for name, client in (("corp", "public"), ("partner", "confidential")):
            issuer = {"url": cls.provider, "audience": client, "groups_claim": "groups", "ca": setup["ca"]}
            ENFORCED.call("PUT", f"/v1/access/issuers/{name}", issuer)
        for key, value in (("base/color", b"grey"), ("base/timeout", b"5s"), ("shop/color", b"green")):
            ENFORCED.put(key, value)
        ENFORCED.call("POST", "releases", {"prefixes": ["base/", "shop/"]})
        ENFORCED.call("POST", "rollout", {"prefix": "shop/"})
        cls.files = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        for name in ("canary", "rest"):
            command = [SETUP["binary"], "config", "sync", "shop/", cls.files / name, "--released", "--name", name]
            command += ["--label", f"role={name}", "--check", "grep -v broken {}/color", "--endpoint", ENFORCED.url]
            cls.start(command, HOLDFAST_CA_FILE=SETUP["enforced"]["ca"], HOLDFAST_TOKEN=ENFORCED.admin)

    def log_in(self, issuer, account, path):
        self.opened += (self.provider,)
        self.assertEqual(self.open(path, ENFORCED.nodes[-1]["url"]).status, 401)
        self.assert_accessible()
        self.follow(f"Sign in with {issuer}")
        self.page.get_by_label("Account").fill(account)
        self.press("Log in")

    def edit(self, key, value):
        self.open(f"edit?key={key}")
        self.page.get_by_label("Value").fill(value)
        self.press("Review changes")
        self.press("Save")
        self.shows("#value .meta", "unreleased")

    def roll_out(self, pause):
        self.press("Create release")
        self.page.get_by_label("Steps").fill("role=canary")
        self.page.get_by_label("Pause").fill(pause)
        self.assert_accessible()
        self.press("Roll out")

    def consumers_have(self, *colors):
        deadline = time.monotonic() + 30
        while (found := tuple((self.files / it / "color").read_text() for it in ("canary", "rest"))) != colors:
            self.assertLess(time.monotonic(), deadline, found)
            time.sleep(0.05)

    def test_1_a_publisher_edits_releases_in_two_steps_and_rolls_back(self):
        self.log_in("corp", "u1", "rollout?prefix=shop/")
        self.shows(".user", PUBLISHER)
        self.shows("#consumers", "2 of 2 up to date")
        self.edit("base/timeout", "1h")
        self.edit("shop/color", "blue")
        self.open("config?prefix=shop/")
        self.shows("tbody th", "unreleased")
        self.assert_accessible()
        self.follow("Review")
        expect(self.page.locator("#document ins")).to_have_text(["color: blue", "timeout: 1h"])
        self.assert_accessible("light")
        self.press("Discard base/timeout")
        expect(self.page.locator("#document del")).to_have_text(["color: green"])
        self.assertEqual(ENFORCED.call("GET", "config/base/timeout"), b"5s")
        self.follow("Merged view")
        expect(self.page.locator("#merged td")).to_have_text(["blue", "shop/", "base/", "5s", "base/", ""])
        self.assert_accessible()
        self.open("unreleased?prefix=shop/&layers=shop/")
        self.shows("#changes .warn", "from base/ + shop/ to shop/")
        self.open("unreleased?prefix=shop/")
        self.roll_out("1s")
        self.shows("#history li:first-child", "completed")
        self.shows("#history li:nth-child(2)", PUBLISHER)
        self.consumers_have("blue", "blue")
        self.follow("Roll back")
        expect(self.page.locator("#document ins")).to_have_text(["color: green"])
        self.assert_accessible()
        self.press("Roll back to v1")
        self.shows("#history li:first-child", "restored")
        self.consumers_have("green", "green")

    def test_2_only_reviewed_edits_are_released_and_the_history_has_the_withdrawal(self):
        self.log_in("corp", "u1", "unreleased?prefix=shop/")
        self.shows("h1", "Unreleased edits")
        ENFORCED.put("shop/color", b"broken")
        self.press("Create release")
        self.shows("#create [role=alert]", "nothing was done")
        self.page.reload()
        self.roll_out("1h")
        self.shows("#history li:first-child", "canary failed")
        self.edit("shop/color", "red")
        self.follow("Review")
        self.roll_out("1h")
        self.shows("#consumers h2", "1 of 2 run")
        self.consumers_have("red", "green")
        self.assert_accessible("dark")
        self.expected_question = "to all consumers now?"
        self.press("Promote to all now")
        self.shows("#history li:first-child", "promoted")
        self.shows("#releases li:nth-child(2)", "withdrawn")
        self.consumers_have("red", "red")

    def test_3_an_editor_discards_edits_but_cannot_publish(self):
        self.log_in("partner", "u2", "")
        self.shows(".user", "Editor Two")
        before = ENFORCED.json("GET", "rollout?prefix=shop/")["current"]
        self.edit("shop/color", "pink")
        self.follow("Review")
        self.shows("#denied", "publish")
        first = ENFORCED.json("GET", "release?prefix=shop/&name=v1")["revision"]
        for page, form in (
            ("unreleased", {"reviewed": self.page.locator("[name=reviewed]").input_value()}),
            ("publish", {"release": "v1", "reviewed": f"{before}/{first}"}),
            ("publish", {"release": "v1", "reviewed": f"{before}/{first}", "rollback": "1"}),
            ("rollout", {}),
        ):
            post = "async ([url, form]) => (await fetch(url, {method: 'POST', body: new URLSearchParams(form)})).status"
            self.assertEqual(self.page.evaluate(post, [f"{page}?prefix=shop/", form]), 403, form)
        self.press("Discard all in this prefix")
        self.shows("#changes h2", f"0 keys changed since {before}")

    def test_4_a_sign_in_that_is_refused_or_not_this_browsers_says_so(self):
        self.log_in("corp", "", "")
        self.shows("#failure", "access_denied")
        refused = self.page.url.split("/console/")[1].replace("error=access_denied", "error=")
        for page, reason in (
            (f"{refused}&code=guessed", "invalid_grant"),
            (f"{refused}&code=guessed&iss=other", "another issuer"),
            ("callback?code=stolen&state=other", "not begun in this browser"),
            ("authorize?issuer=other", "--console-issuers"),
        ):
            self.open(page)
            self.shows("#failure", reason)
        self.assertEqual(self.open("").status, 401)

    def import_file(self, prefix):
        """Imports and releases a file of 200 lines."""
        text = "".join(SERVICE.format(n) for n in range(40))
        variables = os.environ | {"HOLDFAST_CA_FILE": SETUP["enforced"]["ca"], "HOLDFAST_TOKEN": ENFORCED.admin}
        for words in (
            ["import", "--prefix", prefix, "--format", "yaml"],
            ["secret", "add", f"{prefix}service07/password"],
            ["release", "create", prefix],
            ["release", "rollout", prefix],
        ):
            command = [SETUP["binary"], "config", *words, "--endpoint", ENFORCED.url]
            subprocess.run(command, input=text, text=True, env=variables, check=True, capture_output=True)

    def replace(self, old, new):
        editor = self.page.get_by_label("Keys")
        self.assertIn(old, editor.input_value())
        editor.fill(editor.input_value().replace(old, new))
        self.press("Review changes")

    def test_5_one_word_of_a_long_file_is_one_changed_line_up_to_its_release(self):
        self.import_file("long/")
        self.log_in("corp", "u1", "config?prefix=long/")
        self.follow("Edit as a document")
        shown = self.page.get_by_label("Keys").input_value()
        self.assertEqual((len(shown.splitlines()), shown.count("hunter2")), (200, 39))
        self.replace("service23:\n  host: old", "service23:\n  host: new")
        self.shows("#review h2", "1 key changes")
        expect(self.page.locator("#changes ins")).to_have_text(["  host: new.internal"])
        self.assert_accessible("light")
        self.press("Save")
        self.follow("Review")
        expect(self.page.locator("#document ins")).to_have_text(["  host: new.internal"])
        expect(self.page.locator("#document del")).to_have_text(["  host: old.internal"])
        self.assert_accessible("dark")
        self.press("Create release")
        self.press("Roll out")
        self.shows("#history li:first-child", "completed")
        self.assertEqual(ENFORCED.json("GET", "rollout?prefix=long/")["current"], "v2")
        self.assertEqual(ENFORCED.call("GET", "config/long/service07/password"), b"hunter2")

    def test_6_a_mistake_or_a_conflict_keeps_the_text_of_a_document(self):
        self.import_file("busy/")
        self.log_in("corp", "u1", "document?prefix=busy/")
        self.replace("service01:", "service00:")
        self.shows("#mistake", "line 6")
        self.replace(SERVICE.format(0) + "service00", "service01")
        self.shows("#review h2", "3 keys change")
        ENFORCED.put("busy/service00/host", b"theirs")
        self.press("Save")
        self.shows("#mistake", "busy/service00/host")
        self.assertNotIn("service00", self.page.get_by_label("Keys").input_value())
        self.assertEqual(ENFORCED.call("GET", "config/busy/service00/password"), b"hunter2")


if __name__ == "__main__":
    unittest.main()
