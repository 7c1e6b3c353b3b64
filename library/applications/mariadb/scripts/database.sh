#!/bin/sh
# Creates the database DB, and sets its COLLATION.
{
  echo "create database if not exists \`$DB\`;"
  [ -z "$COLLATION" ] || echo "alter database \`$DB\` collate $COLLATION;"
} | mariadb
