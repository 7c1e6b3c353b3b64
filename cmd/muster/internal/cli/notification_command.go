package cli

func notificationNoun() noun {
	return noun{
		Type:     typeNamed("notification"),
		word:     "channel",
		argument: "CHANNEL",
		columns:  columns("NAME", "name", "CHANNEL", "channel", "EVENTS", "notifiableViews", "OWNER", "owner"),
		fields: []fieldFlag{
			descriptionField(),
			{name: "channel", field: "channel", help: "kind of channel"},
			{name: "paused", field: "paused", help: "send no notifications", boolean: true},
		},
	}
}

func notificationCommand() command {
	channels := notificationNoun()
	return command{
		use:     "notification",
		short:   "Send notifications by email or to a URL",
		plural:  "notifications",
		example: "  muster notification create ops -f ops.yaml\n  muster notification test ops",
		sub: append(channels.verbs(),
			deliveries(channels, "List what was sent to a channel, with the results, newest first"),
			command{
				use:   "test CHANNEL",
				short: "Send a test message to a channel, and enable one that was disabled",
				route: "notifications.run",
				long:  "The leader sends it within seconds; muster notification deliveries shows the result.",
			},
			webhookCommand()),
	}
}

func webhookCommand() command {
	webhooks := noun{
		Type:     typeNamed("webhook"),
		word:     "webhook",
		argument: "WEBHOOK",
		columns: columns("NAME", "name", "METHOD", "method", "SERVER", "serverName", "PATH", "path", "OWNER", "owner",
			"DESCRIPTION", "description"),
		fields: []fieldFlag{
			descriptionField(),
			{
				name:  "event",
				field: "events",
				help:  "kind of events to send: host.created, host.*, *; may be repeated",
				list:  true,
			},
			{name: "hostname", field: "serverName", help: "name of the server that receives the events"},
			{name: "path", field: "path", help: "path at that server"},
			{name: "paused", field: "paused", help: "send no events", boolean: true},
		},
	}

	return command{
		use:    "webhook",
		short:  "Send events to other servers as they happen",
		hidden: true,
		sub: append(webhooks.verbs(),
			deliveries(webhooks, "List what was sent to a webhook, with its responses, newest first"),
			command{
				use:     "run WEBHOOK",
				short:   "Call a webhook now, and show the status and properties of its response",
				route:   "webhooks.run",
				columns: columns("STATUS", "returnCode", "PROPERTIES", "properties"),
			}),
	}
}

// deliveries returns a command that lists the deliveries of a webhook or a channel.
func deliveries(n noun, short string) command {
	return command{
		use:     "deliveries " + n.argument,
		short:   short,
		route:   n.Route + ".deliveries.list",
		flags:   limitFlag,
		request: requestNewest,
		list:    true,
		columns: columns("TIME", "timestamp", "ID", "id", "EVENT", "kind", "ATTEMPT", "attempt", "STATUS",
			"status", "ERROR", "error", "NEXT", "next"),
	}
}
