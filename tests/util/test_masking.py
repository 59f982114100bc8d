"""Secrets are recognized by their place or their variable, and other text stays."""

import pytest

from raycons.util.masking import masked, masked_pickle

SECRET = [
    "smtps://ada@example.org:hunter2@smtp.example.org",
    "redis://:hunter2@cache and postgresql://ada:it's/hunter2@db",
    "https://hunter2hunter2hunter2@example.org/repository.git",
    "cannot reach postgresql://ada:hunter2 ... hunter2@db",
    "got 'postgresql://ada:hunter2...', 'postgr...a:hunter2@db' and 'postgr...hunter2@db/shop'",
    "GET /geocode?q=Oslo&key=hunter2hunter2hunter2",
    "[db]\nuser      = ada\npassword  = correct hunter2\n",
    "db:\n  password: hunter\n",
    repr("password\t=\thunter2"),
    "login failed with password: hunter",
    "Invalid token: hunter2",
    "host=db password=a,hunter2",
    r'{"body": "{\"password\": \"a hunter2\"}"}',
    r"{'password': 'a\' hunter2'}",
    "Login(credentials=('ada', 'hunter2'), password=Secret('hunter2'))",
    "sent Authorization: Token hunter2",
    "-----BEGIN PRIVATE KEY-----\nhunter2hunter2hunter2\n-----END PRIVATE KEY-----",
    '  File "a.py", line 1, in f\n    connect(password="hunter2")\nOSError: token=hunter2\n',
]
HARMLESS = [
    "Invalid token: expired",
    "Unexpected token: '}'",
    "Invalid token: expired yesterday",
    "InvalidPassword: password authentication failed",
    "Missing API key: set it in the settings",
    "Login(user='ada', password=None)",
    "http://example.org:8080/users/ada@example.org?key=name",
    "writing to ada@example.org... bob@example.org",
    "  File \"a.py\", line 1, in f\n    token = fetch(api_key=key)\nKeyError: 'token'\n",
]


@pytest.mark.parametrize("text", SECRET)
def test_a_secret_is_masked_by_its_place(text: str) -> None:
    assert "hunter" not in masked(text)
    assert masked(masked(text)) == masked(text)


@pytest.mark.parametrize("text", HARMLESS)
def test_harmless_text_stays(text: str) -> None:
    assert masked(text) == text


@pytest.mark.parametrize("name", ["MAPS_API_KEY", "HF_TOKEN", "PGPASSWORD", "STRIPE_KEY", "db_pwd"])
def test_the_value_of_a_variable_with_a_secrets_name_is_masked(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert masked("got 4f9c1e77d2") == "got 4f9c1e77d2"
    monkeypatch.setenv(name, "4f9c1e77d2")
    assert masked("got 4f9c1e77d2") == "got ***"
    assert masked_pickle(b"4f9c1e77d2") == b"*" * 10


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("PWD", "/home/ada"),
        ("MAX_TOKENS", "100000"),
        ("USE_TOKEN", "false"),
        ("SORT_KEY", "created_at"),
        ("S3_KEY", "data/input.csv"),
        ("GOOGLE_APPLICATION_CREDENTIALS", "/etc/account.json"),
    ],
)
def test_a_setting_is_no_secret(name: str, value: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(name, value)
    assert masked(f"got {value}") == f"got {value}"


def test_a_weak_password_leaves_the_class_of_an_exception(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REDIS_PASSWORD", "redis")
    assert masked("sent redis") == "sent ***"
    assert masked_pickle(b"redis.exceptions") == b"redis.exceptions"
