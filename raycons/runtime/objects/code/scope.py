"""Gives a thread the modules, the rules for decimals and the sources of the program's code."""

from __future__ import annotations

from collections.abc import Callable
from decimal import getcontext, setcontext
from typing import TYPE_CHECKING, cast

from raycons.runtime.objects.code import modules
from raycons.runtime.objects.determinism import substitutes
from raycons.runtime.objects.determinism.sources import Sources, active, switch_zone

if TYPE_CHECKING:
    from raycons.runtime.objects.code.member_code import MemberCode


class CodeScope:
    """See `MemberCode.running`. Every entry and query pays for it, so it calls few functions."""

    __slots__ = ("_code", "_only_reads", "_outer", "_prepare", "sources")

    def __init__(
        self, code: MemberCode, only_reads: bool, prepare: Callable[[Sources], None] | None
    ) -> None:
        self._code, self._only_reads, self._prepare = code, only_reads, prepare
        self.sources = None if only_reads else code.sources

    def __enter__(self) -> None:
        code, outer_sources = self._code, active.sources
        sources, rules, outer_rules, zone = code.sources, code.decimal, None, None
        if sources is not None:
            substitutes.install()
            active.sources = self._find_sources
            if sources.zone:
                zone = (switch_zone(sources.zone.decode()),)
        if rules is not None:
            outer_rules = getcontext()
            setcontext(rules.copy() if self._only_reads else rules)
        self._outer = modules.show(code.namespaces), sources, outer_sources, outer_rules, zone

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        namespaces, sources, outer_sources, outer_rules, zone = self._outer
        if outer_rules is not None:
            if not self._only_reads:
                self._code.decimal = getcontext()  # a method may have replaced it
            setcontext(outer_rules)
        if sources is not None:
            active.sources = outer_sources
            if zone is not None:
                switch_zone(*zone)
            substitutes.uninstall()
        modules.hide(namespaces)

    def _find_sources(self) -> Sources:
        if self.sources is None:
            self.sources = cast(Sources, self._code.sources).copy()
            if self._prepare is not None:
                self._prepare(self.sources)
        return self.sources
