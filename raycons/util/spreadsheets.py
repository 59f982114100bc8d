"""Keeps a spreadsheet from running the text of a CSV file as a formula."""

# With their full-width forms, which a spreadsheet for East Asia accepts.
_FORMULA = ("=", "+", "-", "@", "\uff1d", "\uff0b", "\uff0d", "\uff20")
_CONTROL = ("\t", "\r", "\n", "\0")


def escape_formula(text: str) -> str:
    """Prefix text with an apostrophe if it could be a formula, even after a cell is trimmed.

    >>> escape_formula("=1+1"), escape_formula(" @a"), escape_formula("a=1")
    ("'=1+1", "' @a", 'a=1')
    """
    return f"'{text}" if text.startswith(_CONTROL) or text.lstrip().startswith(_FORMULA) else text
