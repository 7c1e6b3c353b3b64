"""Creates the view that a version of the schema reads. Older releases keep their views, and it is safe to repeat."""
import sys

import cart  # the virtualenv must be built first
import psycopg2

with psycopg2.connect("") as database, database.cursor() as cursor:
    cursor.execute("create table if not exists records (record text)")
    cursor.execute(f"create or replace view records{int(sys.argv[1])} as select record from records")
