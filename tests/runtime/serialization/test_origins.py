"""The same function is recognized as script and as module, and another one is not."""

from unittest.mock import call

import pytest

from raycons.runtime.serialization.origins import MAIN, CodeOrigin, file_of

IMPORTED = CodeOrigin("package.jobs", "train", "/new/package/jobs.py")
SCRIPT = CodeOrigin(MAIN, "train", "/new/package/jobs.py")
NOTEBOOK = CodeOrigin(MAIN, "train", "")


@pytest.mark.parametrize(
    ("origin", "label", "file", "is_same"),
    [
        (IMPORTED, "__main__.train", "/old/package/jobs.py", True),  # the directory has moved
        (IMPORTED, "__main__.train", "/old/package/other.py", False),
        (IMPORTED, "__main__.train", "", True),  # the first releases stored no file
        (IMPORTED, "__main__.Model.train", "/old/package/jobs.py", False),
        (IMPORTED, "jobs.train", "/new/package/jobs.py", True),  # from another directory
        (IMPORTED, "other.train", "/new/package/other.py", False),
        (SCRIPT, "package.jobs.train", "", True),
        (SCRIPT, "jobs.train", "", True),
        (SCRIPT, "other.train", "", False),
        (SCRIPT, "__main__.train", "/old/other.py", True),  # the script has another name now
        (SCRIPT, "__mp_main__.train", "", True),  # in a child process of the first releases
        (NOTEBOOK, "__main__.train", "", True),
        (NOTEBOOK, "package.jobs.train", "/new/package/jobs.py", False),
    ],
)
def test_code_is_recognized(origin: CodeOrigin, label: str, file: str, is_same: bool) -> None:
    assert origin.is_stored_as(label, file) is is_same


def test_a_class_with_an_attribute_that_has_all_attributes_has_a_file() -> None:
    class Priced:
        column = call  # as expressions of data frames do

        def look(self) -> None: ...

    assert file_of(Priced) == __file__
