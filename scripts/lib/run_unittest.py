"""Runs the tests in a directory like `python3 -m unittest discover`, and records the skipped ones.

    python3 run_unittest.py DIR FILE PATTERN

It appends a line to FILE for each skip: the test, a tab, and the reason.
"""

import sys
import unittest


def main(directory: str, skips: str, pattern: str) -> int:
    result = unittest.main(module=None, argv=["unittest", "discover", directory, pattern], exit=False).result
    with open(skips, "a", encoding="utf-8") as file:
        for test, reason in result.skipped:
            print(test.id(), " ".join(reason.split()), sep="\t", file=file)
    if result.testsRun == 0 and not result.skipped:
        print(f"{directory} contains no tests", file=sys.stderr)
        return 1
    return 0 if result.wasSuccessful() else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
