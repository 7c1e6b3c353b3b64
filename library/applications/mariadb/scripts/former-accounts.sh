#!/bin/sh
# Locks the accounts that are no longer listed.
echo "select concat('alter user ', quote(user), '@', quote(host), ' account lock;') $FORMER" | mariadb -Nr | mariadb
