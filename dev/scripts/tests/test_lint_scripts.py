"""Plants mistakes in a small repository, and runs dev/scripts/lint_scripts.py on it."""

import subprocess
import tempfile
import unittest
from pathlib import Path

LINT = Path(__file__).resolve().parents[1] / "lint_scripts.py"
EXEMPT = "dev/scripts/lint-exempt.txt"
UNQUOTED = "#!/bin/sh\nrm $1\n"
UNTYPED = "def double(number):\n    return 2 * number\n"
SELF_ASSIGNED = "package p\n\nfunc {}(x int) int {{\n\tx = x\n\treturn x\n}}\n"


class Repository(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.tree = Path(directory.name)
        self.write({"old.py": "import os\n", "old.sh": UNQUOTED})
        self.write({"p/go.mod": "module p\n\ngo 1.19\n", "p/old.go": SELF_ASSIGNED.format("Old")})
        self.write({EXEMPT: "old.py\nold.sh\np/old.go\n"})
        self.git("init -q")
        self.git("add .")

    def git(self, command):
        subprocess.check_call(["git", *command.split()], cwd=self.tree)

    def write(self, files):
        for name, text in files.items():
            (self.tree / name).parent.mkdir(parents=True, exist_ok=True)
            (self.tree / name).write_text(text)

    def check(self, files, *findings):
        """With these new files the lint prints each finding and fails, or passes if there is none."""
        self.write(files)
        done = subprocess.run([LINT], cwd=self.tree, capture_output=True, text=True)
        self.assertEqual(done.returncode, int(bool(findings)), done.stdout + done.stderr)
        for finding in findings:
            self.assertRegex(done.stdout, finding)
        self.assertNotIn("old.", done.stdout)
        for name in files:
            (self.tree / name).unlink()


class Scripts(Repository):
    def test_old_files_are_exempt_and_tests_need_no_annotations(self):
        self.check({"tests/helper.py": UNTYPED, "sourced.sh": 'words=(a b)\necho "${words[@]}"\n'})

    def test_python(self):
        self.check({"tests/unused.py": "import os\n"}, "unused.py:1.*F401")
        self.check({"tests/spaces.py": "x=1\n"}, "spaces.py")
        self.check({"new.py": UNTYPED + '\n\ncount: int = "1"\n'}, "new.py:1.*no-untyped-def", "new.py:5.*assignment")

    def test_scripts_for_debians_python_may_not_use_newer_syntax_even_if_they_are_exempt(self):
        alias = "type Name = str\n"
        self.check({"tests/alias.py": alias})
        self.check({"packaging/tests/alias.py": alias}, "alias.py:1.*Python 3.11")
        self.write({"e2e/conformance/cases/released.py": ""})
        self.git("add .")
        self.write({EXEMPT: "old.py\nold.sh\np/old.go\ncli/tests/conformance/cases/released.py\n"})
        self.check({"e2e/conformance/cases/released.py": alias}, "released.py:1.*Python 3.11")

    def test_shell(self):
        self.check({"tests/a b.sh": UNQUOTED, "tool": UNQUOTED}, "a b.sh:2.*SC2086", "tool:2.*SC2086")


class Go(Repository):
    def test_go(self):
        self.check({"p/new.go": "package p\n"})
        self.check({"p/new.go": "package  p\n"}, "gofmt.*new.go")
        self.check({"p/new.go": SELF_ASSIGNED.format("New")}, "new.go:4.*self-assignment")
        self.check({"p/new.go": "package p\n\nvar X = missing\n"}, "undefined: missing")


if __name__ == "__main__":
    unittest.main()
