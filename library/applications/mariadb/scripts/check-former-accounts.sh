found=$(echo "select concat(user, '@', host) $FORMER" | mariadb -N)
[ -z "$found" ] || { echo "not on the list, and not locked:" $found; exit 1; }
