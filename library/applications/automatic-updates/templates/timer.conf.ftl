# Managed by Muster.
[Timer]
OnCalendar=
OnCalendar=${automatic_updates_calendar}
RandomizedDelaySec=${automatic_updates_random_delay}m
