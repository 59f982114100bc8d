"""Which hosts and origins may ask."""

import pytest
from click.testing import CliRunner

from raycons.cli.dashboard import command
from raycons.dashboard.access import TOKEN_VARIABLE, Access

ACCESS = Access("t" * 16, frozenset({"hub.example"}))


@pytest.mark.parametrize("host", ["localhost:9", "127.0.0.1:8266", "[::1]:80", "Hub.example:443"])
def test_loopback_addresses_and_named_hosts_may_ask(host: str) -> None:
    assert not ACCESS.refuses_host(host)


@pytest.mark.parametrize(
    "host", ["other.example", "localhost.other.example", "127.0.0.1.example", ""]
)
def test_other_hosts_may_not(host: str) -> None:
    assert "--allow-host" in ACCESS.refuses_host(host)


@pytest.mark.parametrize(
    ("headers", "is_allowed"),
    [
        ({}, True),  # a script
        ({"Origin": "http://localhost:9", "Sec-Fetch-Site": "same-origin"}, True),
        ({"Origin": "https://hub.example"}, True),  # a proxy that replaces the host
        ({"Origin": "https://hub.example:444"}, False),
        ({"Origin": "http://localhost:10"}, False),
        ({"Origin": "null"}, False),
        ({"Sec-Fetch-Site": "same-site"}, False),
    ],
)
def test_a_change_must_come_from_the_page(headers: dict[str, str], is_allowed: bool) -> None:
    assert (not ACCESS.refuses_change({"Host": "localhost:9", **headers})) == is_allowed


def test_read_only_refuses_every_change() -> None:
    assert "--read-only" in ACCESS._replace(read_only=True).refuses_change({})


@pytest.mark.parametrize(
    ("arguments", "token", "remedy"),
    [
        (["--host", "0.0.0.0"], "", "--insecure"),
        (["--cert", __file__], "", "cannot load the certificate"),
        ([], "short", "at least 16"),
    ],
)
def test_the_command_refuses_before_it_listens(
    arguments: list[str], token: str, remedy: str
) -> None:
    result = CliRunner().invoke(command, arguments, env={TOKEN_VARIABLE: token})
    assert remedy in str(result.exception)
