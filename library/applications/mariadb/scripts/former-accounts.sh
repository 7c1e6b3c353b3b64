echo "select concat('alter user ', quote(user), '@', quote(host), ' account lock;') $FORMER" | mariadb -Nr | mariadb
