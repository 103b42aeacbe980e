"""Secrets are removed from text, and ordinary diagnostics are left alone."""

import time

import pytest

from ringrift.wire.redaction import REDACTED, LineRedactor, Redactor, find_secrets

SECRET = "Zq81xKfP0vLm3NbT7yWc5RdA9hJe2UgS"
KEY_LINES = ["MIGHAgEAMBMGByqGSM49" + SECRET + "AwEHBG0wawIB", "dGFpbA=="]
KEY = "\n".join(["-----BEGIN PRIVATE KEY-----", *KEY_LINES, "-----END PRIVATE KEY-----"])


@pytest.mark.parametrize(
    "template",
    [
        "ringrift join rr1.{}",
        "socks5://user:{}@proxy.example:1080",
        "https://user:p@{}@host.example/path",
        "https://hooks.slack.com/services/T0/B0/{}",
        "https://chat.example/api/webhooks/12/{}",
        "https://bucket.example/file?X-Amz-Signature={}&part=1",
        "\x1b[31msk-{}\x1b[0m",
        "tailscale up tskey-auth-{}",
        "hf_{}",
        "Authorization: Bearer {}",
        "{{'authorization': 'Basic {}'}}",
        "AWS_SECRET_ACCESS_KEY={}",
        "aws_secret_access_key = {}",
        "error: DB_PASS={}",
        "environ({{'VAST_API_KEY': 'two words {}', 'HOME': '/home/a'}})",
        '{{\\"password\\": \\"{}\\"}}',
        "X-Api-Key: {}",
        "run --api-key {} --verbose",
        "RINGRIFT_ALERTS_WEBHOOK_URL=https://alerts.example/{}",
    ],
)
def test_secret_is_recognized_by_format_or_name(template: str) -> None:
    redacted = Redactor().redact(template.format(SECRET))
    assert SECRET not in redacted and REDACTED in redacted
    assert Redactor().redact(redacted) == redacted


@pytest.mark.parametrize(
    "text",
    [
        "KeyError: 'learning_rate'",
        "invalid join token: copy the whole token, which starts with rr1.",
        "background loop credentials failed: certificate expires in 3 days",
        "    token = read_token(arguments)",
        'File "/src/ringrift/wire/tokens.py", line 12, in create_token',
        "disk-pressure-threshold-was-exceeded on https://gpu-3:8775",
        "TOKENIZERS_PARALLELISM=false PWD=/home/a SSH_AUTH_SOCK=/run/agent",
        "0123456789abcdef" * 4,
    ],
)
def test_ordinary_text_is_unchanged(text: str) -> None:
    assert Redactor().redact(text) == text


@pytest.mark.parametrize("text", [KEY, repr(KEY), " ".join(KEY.split()), KEY[:-30], KEY_LINES[0]])
def test_private_key_is_redacted_in_any_layout(text: str) -> None:
    assert SECRET not in Redactor().redact(text)


def test_private_key_is_redacted_line_by_line() -> None:
    stream = LineRedactor(Redactor())
    lines = [*KEY.splitlines(), "done", KEY.splitlines()[0], "Traceback (most recent call last):"]
    output = [stream.redact(line) for line in lines]
    assert not set(KEY_LINES) & set(output)
    assert (output[-3], output[-1]) == (lines[-3], lines[-1])


def test_known_values_are_redacted_in_their_encodings() -> None:
    environment = {
        "DB_PASSWORD": 'odd "pass\\word"',
        "https_proxy": "http://user:open%20sesame@proxy.example:3128",
        "SHORT_TOKEN": "no",
        "TOKEN_FILE": "/run/token",
        "HOME": "/home/someone",
    }
    redactor = Redactor()
    redactor.add_secrets(find_secrets(environment))
    for form in (
        'odd \\"pass\\\\word\\"',
        "open sesame",
        "open%20sesame",
        "dXNlcjpvcGVuIHNlc2FtZQ==",
    ):
        assert redactor.redact(form) == REDACTED
    assert redactor.redact("no /run/token /home/someone") == "no /run/token /home/someone"


def test_structured_values_are_redacted() -> None:
    value = {"api_key": "abc", "count": 3, "nested": [ValueError(f"hf_{SECRET}")], "token": None}
    assert Redactor().redact_value(value) == {
        "api_key": REDACTED,
        "count": 3,
        "nested": [f"ValueError('{REDACTED}')"],
        "token": None,
    }


@pytest.mark.extended
@pytest.mark.parametrize(
    "unit",
    ["a", " ", "://", "token=", 'token:"', "token:(", "eyJ", "http://a/", "bearer ", KEY[:28]],
)
def test_repetitive_input_takes_linear_time(unit: str) -> None:
    def measure_s(length: int) -> float:
        stream = LineRedactor(Redactor())
        stream.redact(KEY[:27])
        started = time.process_time()
        stream.redact("token " + unit * (length // len(unit)) + "!")
        return time.process_time() - started

    # Quadratic time would make the ratio 32. Shorter times are too noisy to compare.
    whole_s = measure_s(64_000)
    assert whole_s < 0.5 or whole_s < 4 * sum(measure_s(2_000) for _ in range(32))


def test_secret_added_after_text_was_cached_is_redacted():
    redactor, text = Redactor(), "connecting with opensesame"
    assert redactor.redact(text) == text
    redactor.add_secrets(["opensesame"])
    assert redactor.redact(text) == f"connecting with {REDACTED}"


def test_secret_that_is_an_ordinary_word_is_not_revealed_by_its_replacement() -> None:
    redactor = Redactor()
    redactor.add_secrets(["ringrift", "python", "s3cret-value"])
    public = {"ringrift": "0.2.0", "python": "3.11", "packages": ["ringrift==0.2.0"]}
    assert redactor.redact_value(public) == public
    private = {"s3cret-value": "it is python", "error": "POSTGRES_PASSWORD=ringrift"}
    assert redactor.redact_value(private) == {
        REDACTED: f"it is {REDACTED}",
        "error": f"POSTGRES_PASSWORD={REDACTED}",
    }
