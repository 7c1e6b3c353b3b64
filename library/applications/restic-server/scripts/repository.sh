#!/bin/sh
# Prepares the DIRECTORY to which sshd confines the user OWNER. sshd requires that only root can write to it.
install -d -m 755 "$DIRECTORY"
install -d -m 700 "$DIRECTORY/repository"

# If the disk comes from an earlier server, its files have that server's user IDs.
chown -R -h "$OWNER:" "$DIRECTORY/repository"
