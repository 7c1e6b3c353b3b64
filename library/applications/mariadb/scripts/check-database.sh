#!/bin/sh
# Checks that the database DB exists and has its COLLATION.
echo "select 1 from information_schema.schemata
  where binary schema_name = '$DB' and ('$COLLATION' in ('', default_collation_name)
  or replace('$COLLATION', 'utf8_', 'utf8mb3_') = default_collation_name)" | mariadb -N | grep -q 1 ||
  { echo "the database $DB is missing or has another collation"; exit 1; }
