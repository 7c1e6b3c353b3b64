"""Counts POST requests in the database of the user who runs it."""
import contextlib
import http.server
import sys

import cart  # only the virtualenv has it
import psycopg2


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with contextlib.closing(psycopg2.connect("")) as database, database, database.cursor() as cursor:
            cursor.execute("create table if not exists posts ()")
            if self.command == "POST":
                cursor.execute("insert into posts default values")
            cursor.execute("select current_database() || ' has ' || count(*) from posts")
            answer = cursor.fetchone()[0]

        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"{answer}\n".encode())

    do_POST = do_GET


http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
