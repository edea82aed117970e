"""As much of an S3 server as backups need. It has the bucket `backups`, and checks no signatures."""

import threading
from contextlib import contextmanager
from datetime import UTC, datetime
from email.utils import format_datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

ACCESS_KEY = "dummy"


class _Handler(BaseHTTPRequestHandler):
    def answer(self):
        url, objects = urlsplit(self.path), self.server.objects
        bucket, _, name = unquote(url.path)[1:].partition("/")
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.command == "PUT" and self.server.faults:
            self.refuse(*self.server.faults.pop())
        elif f"Credential={ACCESS_KEY}/" not in self.headers["Authorization"]:
            self.refuse(403, "InvalidAccessKeyId")
        elif bucket != "backups":
            self.refuse(404, "NoSuchBucket")
        elif self.command == "PUT":
            if name in objects and self.headers["If-None-Match"] and not self.server.overwrites:
                self.refuse(412, "PreconditionFailed")
            else:
                objects[name] = (body, datetime.now(UTC))
                self.reply(200, b"")
        elif self.command == "POST":
            self.delete(body.decode().partition("<Key>")[2].partition("</Key>")[0])
        elif not name:
            self.list(dict(parse_qsl(url.query)).get("prefix", ""))
        elif name in objects:
            self.reply(200, objects[name][0])
        else:
            self.refuse(404, "NoSuchKey")

    do_GET = do_HEAD = do_POST = do_PUT = answer

    def delete(self, key):
        result = f"<Error><Key>{key}</Key><Code>AccessDenied</Code><Message>No</Message></Error>"
        if self.server.deletes:
            self.server.objects.pop(key, None)
            result = f"<Deleted><Key>{key}</Key></Deleted>"
        self.reply(200, f"<DeleteResult>{result}</DeleteResult>".encode())

    def list(self, prefix):
        found = set()
        for name, (data, written) in self.server.objects.items():
            folder, slash, _ = name.removeprefix(prefix).partition("/")
            if name.startswith(prefix):
                found.add(
                    f"<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"
                    if slash
                    else f"<Contents><Key>{name}</Key><Size>{len(data)}</Size>"
                    f"<LastModified>{written.isoformat()}</LastModified></Contents>"
                )
        self.reply(200, f"<ListBucketResult>{''.join(sorted(found))}</ListBucketResult>".encode())

    def refuse(self, status, code):
        self.reply(status, f"<Error><Code>{code}</Code></Error>".encode())

    def reply(self, status, body):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"1"')
        self.send_header("Last-Modified", format_datetime(datetime.now(UTC), usegmt=True))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextmanager
def serving():
    """A server on a loopback port.

    objects     name -> (bytes, when they were written)
    overwrites  whether it ignores the condition of a write, as some servers do
    deletes     whether the credentials allow deleting
    faults      (status, code) of the errors with which it answers the next writes
    """
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.objects, server.overwrites, server.deletes, server.faults = {}, False, True, []
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
