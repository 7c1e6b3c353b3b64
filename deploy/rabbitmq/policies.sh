#!/bin/sh -e
rabbitmqctl set_policy -p / --apply-to queues enroll '^enroll\.' '{"expires": 60000, "max-length": 16, "max-length-bytes": 1048576}'
rabbitmqctl set_policy -p / --apply-to queues agents '^agent\.' '{"max-length-bytes": 67108864}'
rabbitmqctl set_policy -p / --apply-to queues shared '^muster\.' '{"max-length-bytes": 1073741824}'
