package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func notificationNoun() noun {
	return noun{
		Type:     typeNamed("notification"),
		word:     "notification",
		argument: "NAME",
		columns:  output.Columns("NAME", "name", "CHANNEL", "channel", "EVENTS", "notifiableViews", "OWNER", "owner"),
		fields: []fieldFlag{
			descriptionField(),
			{name: "paused", field: "paused", help: "send no messages", boolean: true},
		},
		flags: func(f *pflag.FlagSet) {
			f.String("url", "", "post messages to this `URL`, such as a Slack webhook; - reads it from standard input")
			f.StringSlice("email", nil, "send messages to this `ADDRESS`; may be repeated")
			f.StringSlice("code", nil, "confirmation `CODE` that an address in --email has received; may be repeated")
			f.StringSlice("on", nil, "`EVENT` to report, such as offline, drift or failed; may be repeated")
		},
		complete: completeNotification,
	}
}

// completeNotification copies the destination and the events from the flags into a notification's document.
func completeNotification(s *session, doc map[string]any, verb string) error {
	if err := readDestination(s, doc); err != nil {
		return err
	}

	var views []model.NotifiableView
	for _, word := range s.list("on") {
		if err := model.CheckNoticeEvent(word); err != nil {
			return usageError(err)
		}

		views = append(views, model.NotifiableView{ActionType: word, Active: true})
	}

	if views != nil {
		doc["notifiableViews"] = views
	}

	switch {
	case verb != "create" || s.text("file") != "":
		return nil
	case doc["value"] == nil:
		return usagef("a notification needs a destination: pass --url URL or --email ADDRESS")
	case views == nil:
		return usagef("a notification needs an event: pass --on, as in --on offline,drift,failed")
	}

	return nil
}

// readDestination copies --url or --email into a notification's document. The API stores any destination, as ComodIT
// does, so it is validated here.
func readDestination(s *session, doc map[string]any) error {
	url := s.text("url")
	addresses := s.list("email")
	codes := s.list("code")
	if url == "-" {
		input, err := s.readInput(url)
		if err != nil {
			return err
		}

		url = string(input)
	}

	var value any
	var problem string
	switch {
	case url != "" && len(addresses) > 0:
		return usagef("--url and --email cannot be combined: create a notification for each")
	case len(codes) > 0 && len(addresses) == 0:
		return usagef("--code replaces the destination, so pass the addresses with --email too")
	case url != "":
		doc["channel"] = "url"
		value = map[string]any{"webHookUrl": strings.TrimSpace(url)}
		problem = "--url must be an HTTP or HTTPS URL without credentials, such as https://chat.example.org/hooks/abc"
	case len(addresses) > 0:
		doc["channel"] = "email"
		value = map[string]any{"to": addresses, "codes": codes}
		problem = "--email takes up to 20 plain addresses, such as ops@example.org"
	default:
		return nil
	}

	channel := model.NotificationChannel{Value: string(model.ToJSON(value))}
	if _, err := channel.Target(); err != nil {
		return usagef("%s", problem)
	}

	if len(addresses) > len(codes) {
		s.note("Each address must confirm before it receives messages. Send it a code with muster notification test, " +
			"then pass --email and --code to muster notification edit.")
	}

	doc["value"] = channel.Value
	return nil
}

// eventsHelp lists the events for the help of create and edit.
func eventsHelp() string {
	var b strings.Builder
	b.WriteString("Events:")
	for _, event := range model.NoticeEvents() {
		fmt.Fprintf(&b, "\n  %-12s %s", event.Name, event.Help)
		if event.PartOf != "" {
			fmt.Fprintf(&b, " (also part of %s)", event.PartOf)
		}
	}

	b.WriteString("\n\nA reboot that Muster has ordered is reported as offline only if the host doesn't return in time.")
	return b.String()
}

func notificationCommand() command {
	const example = "  muster notification create chat --url https://chat.example.org/hooks/abc --on offline,drift\n" +
		"  muster notification create ops --email ops@example.org --on failed"

	notifications := notificationNoun()
	create := notifications.create()
	create.long = "Send a message to a URL or by email when certain events occur.\n\n" + eventsHelp()
	create.example = example

	edit := notifications.edit()
	edit.long += "\n\n--on replaces all events. " + eventsHelp()
	edit.example = "  muster notification edit chat --on offline,failed\n" +
		"  muster notification edit ops --email ops@example.org --code MFRGGZDFMZTWQ2LK"

	return command{
		use:     "notification",
		short:   "Send notifications by email or to a URL",
		long:    "Send a message to a URL or by email when certain events occur.\n\n" + eventsHelp(),
		plural:  "notifications",
		example: example,
		sub: []command{
			notifications.list(),
			notifications.show(),
			create,
			edit,
			notifications.delete(),
			{
				use:     "deliveries NAME",
				short:   "List the messages that were sent and their results, newest first",
				route:   "notifications.deliveries.list",
				flags:   limitFlag,
				request: requestNewest,
				list:    true,
				columns: output.Columns("TIME", "timestamp", "ID", "id", "EVENT", "kind", "ATTEMPT", "attempt", "STATUS",
					"status", "ERROR", "error", "NEXT", "next"),
			},
			{
				use:   "test NAME",
				short: "Send a test message, and enable a notification that was disabled",
				route: "notifications.run",
				long:  "Send a test message. It goes out within seconds, and muster notification deliveries shows the result.",
			},
		},
	}
}
