{
  echo "create database if not exists \`$DB\`;"
  [ -z "$COLLATION" ] || echo "alter database \`$DB\` collate $COLLATION;"
} | mariadb
