"""The webhook URL is validated at startup and never displayed."""

import pytest

from ringrift.settings.profile import load_settings
from ringrift.settings.schema import SettingsError, redact_settings

VARIABLE = "RINGRIFT_ALERTS_WEBHOOK_URL"


@pytest.mark.parametrize(
    "url",
    [
        "hooks.example/s3cret",
        "ftp://hooks.example/s3cret",
        "https:///s3cret",
        "https://hooks.example:s3cret/",
        "https://hooks.example:0/s3cret",
        "https://[s3cret/",
        "https://hooks..example/s3cret",
        "https://hooks.example/s3cret x",
        "https://hooks.example/s3cret\x1b",
        "https://hooks.example/s3cret" + "x" * 2000,
        " ",
    ],
    ids=lambda url: repr(url[:40]),
)
def test_invalid_url_is_rejected_without_repeating_it(url: str) -> None:
    with pytest.raises(SettingsError, match=VARIABLE) as caught:
        load_settings("laptop", {VARIABLE: url})
    assert "s3cret" not in str(caught.value)


def test_valid_url_is_hidden() -> None:
    settings = load_settings("laptop", {VARIABLE: "https://user:s3cret@[::1]:8443/s3cret\n"})
    assert "s3cret" not in f"{settings} {redact_settings(settings)}"
    assert redact_settings(settings)["alerts.webhook_url"] == "***"
    assert redact_settings(load_settings("laptop", {}))["alerts.webhook_url"] == ""
