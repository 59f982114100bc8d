"""Writes a picture as SVG, PNG or PDF.

Saved pictures use only what rsvg, CairoSVG and resvg all understand: a fixed size, and flat CSS
rules without variables, `light-dark`, `paint-order` or the `font` shorthand.
"""

import base64
import os
from collections.abc import Callable, Mapping
from importlib.util import find_spec
from pathlib import Path

from raycons.errors import BadArgument
from raycons.util.formatting import listed

PICTURE_FORMATS = (".svg", ".png", ".pdf")
PNG_SCALE = 2  # device pixels per pixel of the SVG


def save_picture(svg: str, path: str | os.PathLike[str]) -> None:
    """Write the picture in the format that the file's extension names.

    Raises BadArgument for an unknown or unavailable format, and OSError if writing fails.
    """
    file = Path(path)
    check_file_name(file)
    extension = file.suffix.lower()
    file.write_bytes(svg.encode() if extension == ".svg" else _convert(svg, extension))


def save_as[T](
    subject: T,
    path: str | os.PathLike[str],
    draw: Callable[[T], str],
    texts: Mapping[str, Callable[[T], str]],
) -> None:
    """Like `save_picture` with `draw(subject)`. `texts` has further formats, by their extension."""
    file = Path(path)
    check_file_name(file, *texts)
    if write := texts.get(file.suffix.lower()):
        file.write_text(write(subject), encoding="utf-8")
    else:
        save_picture(draw(subject), file)


def data_uri(svg: str) -> str:
    """A picture as the source of an image, in which it keeps its own style."""
    return f"data:image/svg+xml;base64,{base64.b64encode(svg.encode()).decode()}"


def check_file_name(file: Path, *others: str) -> None:
    """Raise BadArgument unless the extension is that of a picture, or one of the `others`.

    Also calls `check_working_directory`.
    """
    known = (*PICTURE_FORMATS, *others)
    if file.suffix.lower() not in known:
        raise BadArgument(f"{file.name}: the file name must end in {listed(known, 'or')}")
    if file.suffix.lower() in (".png", ".pdf") and find_spec("vl_convert") is None:
        raise BadArgument(f"{file.name}: PNG and PDF need pip install 'raycons[pictures]'")
    check_working_directory(file)


def check_working_directory(file: Path) -> None:
    """Raise FileNotFoundError if the path is relative to a directory that has been deleted."""
    try:
        file.absolute()
    except FileNotFoundError:
        raise FileNotFoundError(
            f"cannot save {file}: the working directory has been deleted. To save it elsewhere, "
            "pass an absolute path. In a Ray job, this happens if nodes on one host share a "
            "temporary folder, so start each with its own `ray start --temp-dir FOLDER`"
        ) from None


def _convert(svg: str, extension: str) -> bytes:
    import vl_convert  # needs no system library, and includes a font

    if extension == ".png":
        return vl_convert.svg_to_png(svg, scale=PNG_SCALE)
    return vl_convert.svg_to_pdf(svg)
