"""A client of the admin port that behaves like the console in a browser."""

import base64
import http.client
import json

from tests.real.nodes import PATIENCE_S, until


class Browser:
    """Keeps cookies, and sends the headers of a page of the same origin. A header of None is left out."""

    def __init__(self, address):
        self.address = address
        self.cookies = {}

    def send(self, method, path, body=None, **more):
        """The status and the JSON of the response. `self.headers` has its headers."""
        headers = {"Cookie": "; ".join(map("=".join, self.cookies.items())), "Quoit-Console": "1"}
        if method != "GET":
            headers |= {"Origin": f"http://{self.address}", "Content-Type": "application/json"}
        headers |= {name.replace("_", "-"): value for name, value in more.items()}
        connection = http.client.HTTPConnection(self.address, timeout=PATIENCE_S)
        try:
            sent = {name: value for name, value in headers.items() if value}
            connection.request(method, path, None if body is None else json.dumps(body), sent)
            response = connection.getresponse()
            data, self.headers = response.read(), response.headers
        finally:
            connection.close()
        for cookie in self.headers.get_all("Set-Cookie", []):
            name, _, value = cookie.partition(";")[0].partition("=")
            self.cookies[name] = value
        is_json = self.headers.get_content_type() == "application/json"
        return response.status, json.loads(data) if is_json else data

    def sure(self, method, path, body=None):
        """The JSON of a request that has to succeed. It is repeated while there is no leader."""

        def attempt():
            found = self.send(method, path, body)
            return found if found[0] not in (421, 503) else None

        status, answer = until(attempt, f"an answer to {path}")
        assert status < 300, answer
        return answer

    def get(self, path):
        return self.sure("GET", path)

    def status(self, path, **headers):
        return self.send("GET", path, **headers)[0]

    def log_in(self, user, password):
        return self.send("POST", "/v1/session", {"user": user, "password": password})[0]


def path_of(key):
    return "/v1/keys/" + base64.urlsafe_b64encode(key).decode()
