"""The tables of the soak and the ecosystem tests against the real tests, and the choice of what runs."""

import os
import re
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from checks import ROOT
from checks.ecosystem import Group, files, git, load_groups
from checks.nextest import list_tests
from checks.parts import Part, Record, by_urgency, load_parts, load_records, owners, save_record
from checks.soak import commits_since, soak, tested_commit


class TablesTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.names, cls.parts = [str(test) for test in list_tests()], load_parts()

    def test_every_test_belongs_to_a_part(self):
        self.assertGreater(sum(not name.startswith("unit/") for name in self.names), 500)
        self.assertEqual([name for name in self.names if not owners(name, self.parts)], [])

    def test_the_longest_prefix_decides(self):
        self.assertEqual(owners("overload::expensive::a", self.parts), ["expensive"])
        self.assertEqual(owners("progress::disks::a", self.parts), ["raft"])
        self.assertEqual(owners("endurance::power_cuts::a", self.parts), ["power-1", "power-2"])
        self.assertEqual(owners("a_new_module::a", self.parts), [])

    def test_every_kubernetes_suite_belongs_to_a_part(self):
        source = (ROOT / "tests/kubernetes/tests/kubernetes/main.rs").read_text()
        suites = re.findall(r'"(\w+)"', re.search(r"const SUITES:[^=]*=([^;]*)", source)[1])
        commands = " ".join(command for part in self.parts for command in part.commands if "STEPS" not in command)
        self.assertEqual(set(",".join(re.findall(r"SUITES=(\S+)", commands)).split(",")), set(suites))

    def test_the_release_of_the_upgrade_tests_has_fixtures(self):
        commit = re.search(r"^commit=\$\{1:-(\w+)}$", (ROOT / ".ci/tools/get-release").read_text(), re.MULTILINE)[1]
        self.assertTrue((ROOT / "tests/fixtures" / commit / "nodes.tar.gz").exists())

    def test_every_prefix_and_path_names_something(self):
        for entry in [*self.parts, *load_groups().values()]:
            self.assertEqual([prefix for prefix in entry.tests if not any(name.startswith(prefix) for name in self.names)], [])
            self.assertEqual([path for path in entry.paths if not files([path])], [])

    def test_every_test_that_is_left_to_the_soak_runs_there_without_a_condition(self):
        parts = {part.name: part for part in self.parts}
        for test in (test for test in list_tests() if test.tier == "soak"):
            running = [parts[part] for part in owners(str(test), self.parts)]
            self.assertTrue(running, test)
            self.assertFalse([part.name for part in running if part.only_after_changes], test)

    def test_every_name_in_the_filters_of_nextest_is_that_of_ignored_tests(self):
        prefixes = re.findall(r"^    [ |] (\S+)$", (ROOT / ".config/nextest.toml").read_text(), re.MULTILINE)
        self.assertGreater(len(prefixes), 50)
        for prefix in prefixes:
            self.assertEqual({test.tier == "test" for test in list_tests() if test.name.startswith(prefix)}, {False}, prefix)

    def test_every_ecosystem_test_has_a_group_that_runs_it(self):
        tests = [test for test in list_tests() if test.tier == "test-ecosystem"]
        self.assertGreater(len(tests), 100)
        self.assertEqual([test for test in tests if not any(group.has(test) for group in load_groups().values())], [])

    def test_no_part_takes_more_than_15_minutes(self):
        self.assertEqual([part.name for part in self.parts if part.minutes > 15], [])


class ChoiceTest(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def test_the_soak_records_what_fits_and_resumes_with_what_is_overdue(self):
        results = self.folder / "results.tsv"
        results.write_text("part\n")
        old = Record("old", "2026-01-01T00:00Z", "00000000", "1", "1", "passed", "-")
        save_record(old, results)
        entries = [("long", 9, "true"), ("bad", 1, "false"), ("good", 1, 'test "$HOLDFAST_SOAK"'), ("old", 9, "true")]
        parts = [Part(name, minutes, ["."], commands=[command]) for name, minutes, command in entries]
        self.assertFalse(soak(parts, 5, results, lambda part: ([], {})))
        records = load_records(results)
        self.assertEqual({name: record.failures for name, record in records.items()}, {"bad": "false", "good": "-", "old": "-"})
        self.assertEqual([part.name for part in by_urgency(parts, records)], ["bad", "long", "old", "good"])
        self.assertEqual([commits_since(parts[2], records[name]) for name in ("good", "old")], [0, None])

    def test_earlier_results_do_not_mark_the_commit_as_changed(self):
        author = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        git("init", "--quiet", root=self.folder)
        git(*author, "commit", "--quiet", "--allow-empty", "--message=start", root=self.folder)
        commit = git("rev-parse", "--short=8", "HEAD", root=self.folder)
        results = self.folder / "results.tsv"
        results.write_text("part\n")
        self.assertEqual(tested_commit(results, self.folder), commit)
        (self.folder / "source.rs").touch()
        self.assertEqual(tested_commit(results, self.folder), f"{commit}+")

    def test_a_pass_counts_until_a_listed_file_changes(self):
        self.enterContext(mock.patch.dict(os.environ, CARGO_TARGET_DIR=str(self.folder)))
        git("init", "--quiet", root=self.folder)
        group = Group("sample", ["listed*"])
        for name, text, still_counts in [("listed", "a", False), ("other", "a", True), ("listed", "b", False)]:
            group.stamp(self.folder).touch()
            (self.folder / name).write_text(text)
            self.assertEqual(group.stamp(self.folder).exists(), still_counts, (name, text))
