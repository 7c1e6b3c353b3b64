"""The company's product. POST stores a record, and GET lists the records. Each response starts with the version."""
import contextlib
import http.server
import os
import pathlib
import sys
import threading

import cart  # only the virtualenv has it
import psycopg2

# The files describe the release. They are read once, so a process that wasn't restarted shows its old version.
VERSION = pathlib.Path("VERSION").read_text()
TABLE = "records" + pathlib.Path("SCHEMA").read_text()
CRASHING_DOMAINS = pathlib.Path("CRASHES").read_text().split()


def query(statement, *values):
    with contextlib.closing(psycopg2.connect(connect_timeout=5)) as database, database, database.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(record for (record,) in query(f"select record from {TABLE}"))

    def do_POST(self):
        query(f"insert into {TABLE} values (%s)", self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.respond([])

    def respond(self, lines):
        self.send_response(200)
        self.end_headers()
        self.wfile.write("\n".join([f"shop {VERSION}", *lines, ""]).encode())


if os.environ["DOMAIN"] in CRASHING_DOMAINS:
    threading.Timer(3, os._exit, [1]).start()

http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
