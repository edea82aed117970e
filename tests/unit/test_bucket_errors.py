"""What the errors of a bucket repeat of obstore's text. These tests make no connection."""

import pytest

from quoit.backup.bucket import _explained
from quoit.backup.errors import Refused

URL = "s3://backups"
REQUEST = "Generic S3 error: Error performing GET http://{}127.0.0.1:9000/backups/store in 1ms - "


@pytest.mark.parametrize("password", ["ab/cd", "ab cd", "/ab", "12/ab", "ab@cd/ef", "ab://cd"])
@pytest.mark.parametrize("cause", ["HTTP error: error sending request", "HTTP error: bad reply"])
def test_an_error_names_the_server_without_its_password(password, cause):
    plain, secret = (
        str(_explained(URL, OSError(REQUEST.format(user) + cause)))
        for user in ("", f"name:{password}@")
    )
    assert secret == plain and "127.0.0.1:9000" in secret


def test_an_at_sign_in_the_answer_does_not_hide_a_refusal():
    answer = "status code: 403 Forbidden: <Code>AccessDenied</Code> backup@example.com may not read"
    error = _explained(URL, OSError(REQUEST.format("name:ab/cd@") + answer))
    assert isinstance(error, Refused) and "refuses access (AccessDenied)" in str(error)


def test_an_at_sign_in_a_later_line_does_not_hide_the_server():
    request = REQUEST.format("name:ab/cd@") + "HTTP error: error sending request"
    error = _explained(URL, OSError(f"{request}\n\nDebug source:\nname@elsewhere"))
    assert "127.0.0.1:9000 does not answer" in str(error)
