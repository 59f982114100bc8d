"""Writes files in a transaction, as an example of a store other than PostgreSQL.

    with raycons.transaction("prod", orders=orders_db, files=Files("/srv/letters")) as t:
        t.orders.execute("INSERT INTO orders VALUES (47, 'lamp')")
        t.files.texts["47.txt"] = "Thank you for your order."

A method that gets no response should raise `raycons.Away`, and raycons calls it again. With the
blocking API, the methods run on an event loop in another thread.
"""

import json
import time
from pathlib import Path

from raycons import Participant, Prepared


class Files(Participant):
    """The files in a folder that the resolver's host can also access."""

    def __init__(self, folder: str) -> None:
        self.address = f"files:{folder}"  # the same in every process
        self.folder = Path(folder)
        self.texts: dict[str, str] = {}

    def __reduce__(self) -> tuple:
        """The resolver gets a copy."""
        return Files, (str(self.folder),)

    async def prepare(self, name: str) -> None:
        """Store the changes. An exception here rolls everything back."""
        (self.folder / f"{name}.prepared").write_text(json.dumps(self.texts))
        self.texts = {}

    async def commit(self, name: str) -> None:
        """Apply the stored changes, unless an earlier call has done so."""
        prepared = self.folder / f"{name}.prepared"
        if prepared.exists():
            for file, text in json.loads(prepared.read_text()).items():
                (self.folder / file).write_text(text)
            prepared.unlink()

    async def roll_back(self, name: str) -> None:
        """Drop the changes, also those in memory, because `transact` reuses this object."""
        self.texts = {}
        (self.folder / f"{name}.prepared").unlink(missing_ok=True)

    async def prepared(self) -> list[Prepared]:
        """The transactions that wait for a decision."""
        found = self.folder.glob("*.prepared")
        return [Prepared(each.stem, time.time() - each.stat().st_mtime) for each in found]
