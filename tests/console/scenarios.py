"""The web console in Chromium. `console.rs` of the black-box tests starts the clusters and runs this file."""

import os
import signal
import time
import unittest
from urllib.parse import quote

from fixture import ENFORCED, OPEN, SETUP, TOKENS, BrowserTest
from playwright.sync_api import expect

MARKUP = "\"'><img src=x onerror=alert(1)></textarea></pre><script>alert(1)</script>&amp;"


class Console(BrowserTest):
    """The tests run in the order of their names: the first needs an empty store, and the last kills nodes."""

    def save(self, value):
        self.page.get_by_label("Value").fill(value)
        self.press("Review changes")
        self.press("Save")
        expect(self.page.locator("#value")).to_be_visible()

    def test_01_an_empty_store_shows_commands_and_the_keyboard_navigates(self):
        self.open("", OPEN.url, base="/")
        self.shows("#start", f"export HOLDFAST_ENDPOINT={OPEN.url}")
        self.assert_accessible()
        OPEN.put("first", b"1")
        expect(self.page.locator("#start")).to_have_count(0)
        expect(self.page.locator(".rate b").first).not_to_have_text("–")
        background = "getComputedStyle(document.body).backgroundColor"
        before = self.page.evaluate(background)
        self.page.locator("#theme").click()
        with self.page.expect_navigation():
            self.page.keyboard.type("gk")
        self.assertNotEqual(self.page.evaluate(background), before)
        self.page.evaluate("localStorage.clear()")
        self.page.keyboard.press("j")
        expect(self.page.locator(":focus")).to_have_text("first")
        self.page.keyboard.type("/fir")
        expect(self.page.get_by_role("searchbox")).to_have_value("fir")

    def test_02_holder_and_queue_are_live_and_an_update_disturbs_nothing(self):
        self.sign_in("owner", "locks")
        self.page.get_by_role("searchbox").fill("typed")
        token = ENFORCED.claim("jobs/nightly", "alpha", TOKENS["worker"])["fencing_token"]
        self.shows("tbody tr", "alpha")
        expect(self.page.locator(":focus")).to_have_value("typed")
        self.assert_accessible("light")
        self.follow("jobs/nightly")
        for text in ("alpha", "token:worker", str(token), "of 10m"):
            self.shows("#holders", text)
        self.page.locator("h1").select_text()
        for name in ("gamma", "beta"):
            ENFORCED.claim("jobs/nightly", name, TOKENS["worker"])
        expect(self.page.locator("#queue li")).to_contain_text(["gamma", "beta"])
        self.assert_accessible("dark")
        ENFORCED.call("DELETE", "locks/jobs%2Fnightly/claims/alpha")
        self.shows("#holders", "gamma")
        expect(self.page.locator("#queue li")).to_contain_text(["beta"])
        expect(self.page.locator("#timeline li .badge")).to_have_text(
            ["acquired", "released", "queued", "queued", "acquired"]
        )
        self.assertEqual(self.page.evaluate("getSelection().toString().trim()"), "jobs/nightly")

    def test_03_a_forced_release_is_audited_and_checks_the_token(self):
        for name in ("stuck", "next"):
            ENFORCED.claim("forced", name)
        self.sign_in("owner", "lock?name=forced")
        self.follow("Force release")
        self.page.get_by_label("Reason").fill("its host is gone")
        self.assert_accessible()
        form = self.page.url
        self.press("Force release")
        self.shows("#holders", "may still be working")
        self.follow("Open now")
        self.page.get_by_label("The holder is dead").check()
        self.page.get_by_label("Reason").fill("it is dead")
        self.press("Force release")
        self.shows("#holders", "next")
        self.shows("#timeline", "force-released")
        self.assertEqual(self.context.request.post(form, form={"reason": "again"}).status, 409)
        self.assertEqual(ENFORCED.json("GET", "locks/forced")["holders"][0]["session"], "next")
        audit = [line for line in ENFORCED.logs().splitlines() if "force-release" in line and "token:owner" in line]
        self.assertTrue(audit and "its host is gone" in ENFORCED.logs())

    def test_03_a_hold_is_shown_and_lifted(self):
        ENFORCED.call("POST", "holds/closed", {"for_ms": 86_400_000, "reason": "<b>new</b> disks"}, TOKENS["owner"])
        self.sign_in("owner", "lock?name=closed")
        for text in ("Maintenance hold", "token:owner", "<b>new</b> disks", "23h"):
            self.shows("#hold", text)
        self.assert_accessible()
        self.follow("Force release")
        self.page.get_by_label("Reason").fill("done")
        self.press("Force release")
        self.shows("#holders", "Not held")
        self.assertNotIn("hold", ENFORCED.json("GET", "locks/closed"))

    def test_04_an_open_cluster_asks_for_the_admin_token_where_rest_does(self):
        OPEN.claim("guarded", "holder")
        self.open("lock?name=guarded", OPEN.url)
        self.follow("Force release")
        self.page.get_by_label("Reason").fill("test")
        self.page.get_by_label("Admin token").fill("not-the-admin-token")
        self.press("Force release")
        self.shows("[role=alert]", "valid admin token")
        self.page.get_by_label("Admin token").fill(OPEN.admin)
        self.press("Force release")
        self.shows("#holders", "may still be working")

    def test_05_edit_diff_conflict_rollback_and_delete(self):
        ENFORCED.put("app/limits", b"a: 1\nb: 2\n")
        self.sign_in("owner", "config?key=app/limits")
        self.follow("Edit")
        self.page.get_by_label("Value").fill("a: 1\nb: 3\n")
        self.page.get_by_label("Message").fill("raise b")
        self.press("Review changes")
        expect(self.page.locator("#changes :is(del, ins)")).to_have_text(["b: 2", "b: 3"])
        # A value that changed after its review is reviewed again.
        self.page.get_by_label("Value").fill("a: 1\nb: 4\n")
        self.press("Save")
        self.shows("#changes ins", "b: 4")
        ENFORCED.put("app/limits", b"a: 9\nb: 2\n")
        self.press("Save")
        expect(self.page.locator("#conflict :is(del, ins)")).to_have_text(["a: 1", "a: 9"])
        self.assertEqual(ENFORCED.call("GET", "config/app/limits"), b"a: 9\nb: 2\n")
        self.assert_accessible("dark")
        self.press("Overwrite")
        self.shows("#history li >> nth=0", "raise b")
        self.shows("#history li >> nth=0", "token:owner")
        self.assertEqual(ENFORCED.call("GET", "config/app/limits"), b"a: 1\nb: 4\n")
        self.assert_accessible("light")

        self.page.get_by_role("link", name="Roll back").last.click()
        expect(self.page.locator(":is(del, ins)")).to_have_text(["b: 4", "b: 2"])
        ENFORCED.put("app/limits", b"a: 1\nb: 5\n")
        self.press("Roll back")
        self.shows("del", "b: 5")
        self.assert_accessible()
        self.press("Roll back")
        self.shows(".value", "b: 2")
        self.assertEqual(ENFORCED.call("GET", "config/app/limits"), b"a: 1\nb: 2\n")
        self.follow("Delete")
        self.press("Delete")
        self.shows("#value", "This key is deleted")

    def test_06_editing_keeps_every_other_byte_and_a_rejection_keeps_the_form(self):
        self.origin, metadata = OPEN.url, {"Content-Type": "text/x-custom; v=1", "Holdfast-Managed-By": "ci"}
        OPEN.call("PUT", "/v1/sessions/editor", {"ttl_ms": 600_000})
        for old, typed, new in [
            (b"\n\n\ta \xc3\xa4+%&\n", "\n\n\ta ä+%&\n!", b"\n\n\ta \xc3\xa4+%&\n!"),
            (b"\xef\xbb\xbfa\r\nb\r\n", "\ufeffa\nb\n!", b"\xef\xbb\xbfa\r\nb\r\n!"),
        ]:
            OPEN.call("PUT", "config/bytes?session=editor", old, headers=metadata)
            self.open("edit?key=bytes")
            expect(self.page.get_by_label("Value")).to_have_value(typed[:-1])
            self.save(typed)
            self.assertEqual(OPEN.call("GET", "config/bytes"), new)
        [item] = OPEN.json("GET", "config?prefix=bytes")["items"]
        self.assertEqual([item["content_type"], item["managed_by"], item["session"]], [*metadata.values(), "editor"])
        OPEN.put("bytes", b"\xff\x00")
        self.shows(".value", "ff 00")
        expect(self.page.locator("#edit")).to_have_count(0)

        OPEN.call("PUT", "schema?prefix=port", {"type": "integer"})
        self.follow("New key")
        self.page.get_by_label("Key", exact=True).fill("port")
        self.page.get_by_label("Value").fill("eighty")
        self.press("Review changes")
        self.press("Save")
        self.shows("[role=alert]", "integer")
        expect(self.page.get_by_label("Value")).to_have_value("eighty")

    def test_07_a_viewer_cannot_write(self):
        ENFORCED.put("fixed", b"old")
        ENFORCED.put("fixed", b"new")
        first = ENFORCED.json("GET", "history/fixed")["versions"][-1]["mod_revision"]
        token = ENFORCED.claim("viewed", "busy")["fencing_token"]
        self.sign_in("viewer", "config?key=fixed")
        self.shows(".value", "new")
        expect(self.page.locator("main .button")).to_have_count(0)
        self.open("lock?name=viewed")
        self.shows("#holders", "busy")
        expect(self.page.locator("main .button")).to_have_count(0)
        self.open("edit?key=fixed")
        self.page.get_by_label("Value").fill("mine")
        self.press("Review changes")
        self.press("Save")
        self.shows("[role=alert]", "token:viewer lacks write")
        form = {"base": self.page.locator("[name=base]").input_value(), "reason": "none"}
        for path in ("delete?key=fixed", f"rollback?key=fixed&revision={first}", f"force-release?name=viewed&token={token}"):
            self.assertEqual(self.context.request.post(f"{self.origin}/console/{path}", form=form).status, 403, path)
        self.assertEqual(ENFORCED.call("GET", "config/fixed"), b"new")
        self.assertEqual(len(ENFORCED.json("GET", "locks/viewed")["holders"]), 1)

    def test_08_a_tenant_sees_its_own_names_and_no_others(self):
        ENFORCED.put("team/db/url", b"ours")
        ENFORCED.put("hidden/key", b"theirs")
        ENFORCED.claim("team/build", "member", TOKENS["tenant"])
        ENFORCED.claim("team/build", "guest", labels={"hidden": "label"})
        for name in ("hidden-1", "hidden-2"):
            ENFORCED.claim("hidden", name)
        self.sign_in("tenant")
        for path, own in [
            ("", "team/build"),
            ("locks", "team/*"),
            ("lock?name=team/build", "guest"),
            ("config", "team/"),
            ("config?prefix=team/&q=URL", "team/db/url"),
            ("sessions", "member"),
            ("cluster", "lacks the role monitor"),
        ]:
            self.open(path)
            self.shows("main", own)
            self.assertNotIn("hidden", self.page.locator("main").text_content(), path)
        for path in ("config?key=hidden/key", "lock?name=hidden", "session?id=guest", "locks?ns=other"):
            self.assertEqual(self.open(path).status, 403, path)

    def test_09_the_cookie_counts_only_for_the_console_and_ends_with_its_token(self):
        self.open("", ENFORCED.url)
        self.page.get_by_label("Token").fill("not-a-known-token")
        self.press("Sign in")
        expect(self.page.get_by_role("alert")).not_to_be_empty()
        self.assert_accessible()
        self.sign_in("leaver", "sessions")
        [cookie] = self.context.cookies()
        self.assertEqual((cookie["secure"], cookie["httpOnly"], cookie["sameSite"]), (True, True, "Strict"))
        self.assertLessEqual(cookie["expires"], time.time() + 8 * 3600 + 1)
        headers = {"Cookie": f"{cookie['name']}={cookie['value']}"}
        self.assertEqual(ENFORCED.send("GET", "/console/", headers=headers)[0], 200)
        self.assertEqual(ENFORCED.send("GET", "/v1/namespaces", headers=headers)[0], 401)
        self.assertEqual(ENFORCED.send("GET", "/console/", headers={**headers, "Host": "other.test:7700"})[0], 403)
        self.assertEqual(self.open("sessions", ENFORCED.nodes[1]["url"]).status, 200)
        ENFORCED.call("DELETE", "/v1/access/tokens/leaver")
        self.shows("h1", "Sign in")
        self.sign_in("viewer")
        self.press("Sign out")
        self.shows("h1", "Sign in")
        self.assertEqual(self.context.cookies(), [])

    def test_10_markup_stays_text(self):
        key, name = quote(f"markup/{MARKUP}", safe=""), MARKUP.split("</")[0]
        headers = {"Content-Type": MARKUP, "Holdfast-Managed-By": MARKUP}
        OPEN.call("PUT", f"config/{key}?message={quote(MARKUP)}", MARKUP, headers=headers)
        revision = OPEN.json("GET", f"history/{key}")["versions"][0]["mod_revision"]
        OPEN.call("PUT", "/v1/sessions/markup", {"ttl_ms": 600_000, "name": MARKUP, "labels": {MARKUP: MARKUP}})
        request = {"session": "markup", "label": MARKUP, "keep_waiting": True, "wait_ms": 0}
        token = OPEN.json("PUT", "locks/markup/claims/a", request)["fencing_token"]
        leader = OPEN.json("PUT", "elections/markup/candidates/a", {"session": "markup"})["fencing_token"]
        OPEN.call("PUT", "elections/markup/value", MARKUP, headers={"Holdfast-Guard": f"election=markup; token={leader}"})
        self.origin = OPEN.url
        # Each page, the least number of places in which it shows the markup, and the theme in which axe checks it.
        for path, places, theme in [
            ("", 1, "light"),
            (f"locks?q={quote(name)}", 0, None),
            ("locks", 2, None),
            ("lock?name=markup", 5, None),
            ("lock?election=markup", 5, None),
            (f"force-release?name=markup&token={token}", 2, None),
            ("sessions", 3, "dark"),
            ("session?id=markup", 4, None),
            (f"config?q={quote(name)}", 3, None),
            (f"config?key={key}", 6, None),
            (f"version?key={key}&revision={revision}", 2, None),
            (f"delete?key={key}", 3, None),
            (f"config?key={key}x", 1, None),
            (f"edit?key={key}", 3, None),
        ]:
            self.open(path)
            self.assertGreaterEqual(self.page.locator("main").text_content().count(name), places, path)
            self.assertEqual(self.page.locator("main :is(img, script)").count(), 0, path)
            self.assert_accessible(theme)
        expect(self.page.get_by_label("Value")).to_have_value(MARKUP)
        expect(self.page.get_by_label("Content type")).to_have_value(MARKUP)

    def test_11_large_lists_are_paged(self):
        OPEN.call("PUT", "/v1/namespaces/large")
        for start in range(0, SETUP["locks"], 64):
            OPEN.call("PUT", f"/v1/sessions/set-{start}", {"ttl_ms": 600_000})
            locks = [{"name": f"lock-{number:05}"} for number in range(start, start + 64)]
            OPEN.call("PUT", f"/v1/namespaces/large/lock-sets/set-{start}", {"locks": locks, "session": f"set-{start}"})
        for start in range(0, SETUP["keys"], 2_000):
            puts = [{"key": f"flat/key-{number:06}", "value": "v"} for number in range(start, start + 2_000)]
            OPEN.call("POST", "/v1/namespaces/large/batch", {"put": puts})
        OPEN.call("PUT", "/v1/namespaces/large/config/last", b"v")
        self.origin, names = OPEN.url, self.page.locator("tbody th a")
        for path, name in [
            ("locks?ns=large", "lock-{:05}"),
            ("config?ns=large&prefix=flat/", "key-{:06}"),
            ("config?ns=large&q=KEY-", "flat/key-{:06}"),
        ]:
            self.assertLess(len(self.open(path).body()), 100_000, path)
            expect(names).to_have_text([name.format(number) for number in range(50)])
            self.follow("Next page")
            expect(names).to_have_text([name.format(number) for number in range(50, 100)])
        self.open("config?ns=large")
        expect(names).to_have_text(["flat/", "last"])
        last = f"key-{SETUP['keys'] - 1:06}"
        self.page.get_by_role("searchbox").fill(last)
        self.page.keyboard.press("Enter")
        self.follow(f"flat/{last}")
        self.shows(".tree [aria-current]", last)
        self.open(f"locks?ns=large&after=lock-{SETUP['locks'] - 2:05}")
        expect(names).to_have_count(1)
        expect(self.page.get_by_role("link", name="Next page")).to_have_count(0)

    def test_12_values_are_listed_and_searched_unless_they_are_secret(self):
        self.origin = OPEN.url
        OPEN.put("shop/limits.json", b'{"needle": 1}', "application/json")
        OPEN.put("shop/password", b"needle-old")
        OPEN.put("shop/password", b"needle-new")
        OPEN.call("POST", "secrets", {"prefix": "shop/pass", "secret": True})
        new, old = [version["mod_revision"] for version in OPEN.json("GET", "history/shop/password")["versions"]]
        self.open("config?q=NEEDLE")
        expect(self.page.locator("tbody th a")).to_have_text(["shop/limits.json"])
        self.assertNotIn("needle-", self.open("config?prefix=shop/").text())
        expect(self.page.locator(".excerpt")).to_have_text(['{"needle": 1}', "secret"])
        self.assert_accessible()
        self.assertNotIn("needle-", self.open("edit?key=shop/password").text())
        for path in [
            f"version?key=shop/password&revision={new}",
            f"rollback?key=shop/password&revision={old}",
            "delete?key=shop/password",
            f"prefix-diff?prefix=shop/&revision={new}",
            f"prefix-rollback?prefix=shop/&revision={old}",
            "config?key=shop/password",
        ]:
            self.assertNotIn("needle-", self.open(path).text(), path)
            self.assert_accessible()
            self.follow("Show it")
            self.shows("main", "needle-new")
        self.follow("Edit")
        expect(self.page.get_by_label("Value")).to_have_value("needle-new")

        self.open("edit?key=shop/limits.json")
        self.page.get_by_label("Value").fill("{broken")
        self.press("Review changes")
        self.shows("#syntax", "JSON")
        expect(self.page.get_by_role("button", name="Save", exact=True)).to_have_count(0)

    def test_13_a_prefix_is_rolled_back_only_as_it_was_shown(self):
        OPEN.put("site/a", b"one")
        OPEN.call("POST", "batch?message=launch", {"put": [{"key": f"site/{key}", "value": "two"} for key in "ab"]})
        self.open("config?prefix=site/", OPEN.url)
        self.follow("History")
        self.shows("#history", "site/a and 1 more")
        self.assert_accessible()
        self.page.locator("#history .button").last.click()
        expect(self.page.locator("del")).to_have_text(["two", "two"])
        self.assert_accessible()
        OPEN.put("site/c", b"late")
        self.press("Roll back")
        self.shows("[role=alert]", "nothing was written")
        self.page.reload()
        self.press("Roll back")
        self.shows("h1", "History")
        self.assertEqual([item["value"] for item in OPEN.json("GET", "config?prefix=site/&values=true")["items"]], ["one"])

    def test_14_a_rollout_shows_its_consumers_and_can_be_aborted(self):
        OPEN.put("web/a", b"one")
        first = OPEN.json("POST", "releases", {"prefixes": ["web/"], "message": MARKUP})["revision"]
        OPEN.call("POST", "rollout", {"prefix": "web/", "action": "rollback", "release": "v1"})
        OPEN.call("POST", "releases", {"prefixes": ["web/"]})
        for zone in "ab":
            report = {"id": zone, "name": f"web-{zone}", "prefixes": ["web/"], "labels": {"zone": zone}, "error": MARKUP}
            OPEN.call("POST", "consumers", {**report, "released": True, "received": first, "applied": first})
        OPEN.call("POST", "rollout", {"prefix": "web/", "steps": [{"labels": {"zone": "a"}}, {"percent": 50}]})
        self.open("releases", OPEN.url)
        self.shows("tbody", "v2: step 1")
        self.assert_accessible()
        self.follow("web/")
        expect(self.page.locator("#consumers .badge")).to_have_text(["pending", "not reached"])
        self.assertEqual(self.page.locator("main").text_content().count(MARKUP), 3)
        self.assert_accessible("light")
        self.press("Abort")
        self.shows("#withdrawn", "v2 was withdrawn")

    def test_15_a_page_survives_a_leader_kill_and_the_loss_of_the_quorum_and_of_its_node(self):
        status = ENFORCED.json("GET", "/v1/cluster")
        [leader] = [member["name"] for member in status["members"] if member["id"] == status["leader"]]
        [killed] = [node for node in ENFORCED.nodes if node["name"] == leader]
        serving, other = [node for node in ENFORCED.nodes if node is not killed]
        self.sign_in("owner", "cluster", serving["url"])
        self.shows("#health", "Healthy")
        self.page.evaluate("window.isSamePage = true")
        os.kill(killed["pid"], signal.SIGKILL)
        self.shows(f"#members [data-key={leader}]", "unreachable")
        self.shows("#health", "Degraded")
        expect(self.page.locator("#leader")).not_to_have_text(leader)
        self.assert_accessible("dark")
        os.kill(other["pid"], signal.SIGSTOP)
        self.shows("#banner", "No quorum")
        os.kill(other["pid"], signal.SIGCONT)
        self.shows("#health", "Degraded")
        expect(self.page.locator("#banner")).to_be_empty()
        self.context.set_offline(True)
        self.shows("#banner", "Cannot reach this node")
        self.context.set_offline(False)
        expect(self.page.locator("#banner")).to_be_empty()
        self.assertTrue(self.page.evaluate("window.isSamePage"))


if __name__ == "__main__":
    unittest.main()
