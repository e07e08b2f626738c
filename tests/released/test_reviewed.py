"""The list of differences must not excuse an unannounced break. Usage: python3 tests/released/test_reviewed.py"""
import sys
import unittest
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent / "support"))
from pyscript import Failed
from reviewed import parse

ADDED = "Added: a field.\n  0123abcd example\n"
CORRECTED = "Corrected: a sum.\n  0123abcd example\n"
CHANGELOG = "# Changes\n\n## 2.0\n\n- A batch is\n  atomic. Send `x` for the old way.\n\n| A load fails. | all | Repeat it |\n\n## 1.0\n\n- Keys expire.\n"


def objection(listed: str, old: str, new: str) -> str:
    return parse(listed, CHANGELOG)["example"].objection(old, new) or ""


class Entries(unittest.TestCase):
    def test_an_addition_keeps_all_old_output(self) -> None:
        old = 'stdout: {"b":1}'
        self.assertEqual(objection(ADDED, old, 'stdout: {"a":0,"b":1,"c":2}\nstderr: a warning'), "")
        for new in ['stdout: {"b":12}', 'stdout: {"a":1}', 'stderr: {"b":1}', ""]:
            self.assertIn("old output is gone", objection(ADDED, old, new))

    def test_a_correction_quotes_what_the_old_program_printed(self) -> None:
        quoted = CORRECTED + "    -stdout: 5"
        self.assertEqual(objection(quoted, "stdout: 5", "stdout: 4"), "")
        self.assertIn("quotes no wrong result", objection(CORRECTED, "stdout: 5", "stdout: 4"))
        self.assertIn("did not print", objection(quoted, "stdout: 3", "stdout: 4"))
        self.assertIn("not quoted", objection(quoted, "stdout: 5\nstdout: a row", "stdout: 4"))

    def test_no_addition_or_correction_excuses_a_new_refusal(self) -> None:
        for refusal in ["status: 1", "stdout: status 2 of a script", "stderr: Error near line 1", 'stdout: {"error":"no"}']:
            for listed in [ADDED, CORRECTED + "    -stdout: 5"]:
                self.assertIn("new refusal", objection(listed, "stdout: 5", f"stdout: 5\n{refusal}"))

    def test_a_break_quotes_the_newest_section_of_the_changelog(self) -> None:
        for quote in ["A batch is atomic.", "- A batch is atomic. Send `x` for the old way.", "Send `x` for the old way.", "A load fails."]:
            self.assertEqual(objection(f"Broken: {quote}\n  0123abcd example", "stdout: 5", "status: 1"), "")
        for quote in ["A batch is fast.", "A batch", "is atomic.", "Keys expire.", "-"]:
            self.assertRaisesRegex(Failed, "CHANGELOG.md", parse, f"Broken: {quote}\n  0123abcd example", CHANGELOG)

    def test_an_entry_needs_a_kind_and_a_reason(self) -> None:
        for start in ["", "It is better so.\n", "Added: \n", ADDED + "\n"]:
            self.assertRaises(Failed, parse, start + "  0123abcd example", CHANGELOG)


if __name__ == "__main__":
    unittest.main()
