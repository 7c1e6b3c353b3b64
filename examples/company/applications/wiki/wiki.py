"""A stand-in for your own application: POST adds a line to its only page, and GET shows the page."""
import contextlib
import http.server
import sys

import psycopg2

VERSION = "v1"


def query(statement, *values):
    with contextlib.closing(psycopg2.connect(connect_timeout=5)) as database, database, database.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.respond(line for (line,) in query("select line from page"))

    def do_POST(self):
        query("insert into page values (%s)", self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.respond([])

    def respond(self, lines):
        self.send_response(200)
        self.end_headers()
        self.wfile.write("\n".join([f"wiki {VERSION}", *lines, ""]).encode())


query("create table if not exists page (line text)")
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
