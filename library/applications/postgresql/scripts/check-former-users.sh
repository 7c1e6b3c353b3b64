found=$(echo "select rolname $FORMER" | psql -XAt -v ON_ERROR_STOP=1 -v names="$NAMES")
[ -z "$found" ] || { echo "these can still log in:" $found; exit 1; }
