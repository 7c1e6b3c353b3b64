package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// consoleCommands declares the subcommands of "muster machine" that show a machine's serial console and screen.
func consoleCommands() []command {
	return []command{
		{
			use:   "console HOST",
			short: "Print the output of the serial console of a host's machine",
			route: "host.machine.console.show",
			send:  printConsole,
			long: "The leader records the console while a machine is created, started or stopped and while you read it, " +
				"and keeps the\n" +
				"last 256 KiB. Known secrets are masked. After a failed installation you also get the end of the installer's log.",
			example: "  muster machine provision web1 && muster machine console web1 --follow",
			flags:   func(f *pflag.FlagSet) { f.BoolP("follow", "f", false, "keep printing new output") },
		},
		{
			use:     "screen HOST PATH",
			short:   "Write a screenshot of a host's machine to a path, as PNG (- writes standard output)",
			route:   "host.machine.screen.show",
			extra:   1,
			raw:     true,
			send:    download,
			example: "  muster machine screen web1 web1.png -O acme -E Dev",
		},
	}
}

// observeCommands declares the subcommands of "muster machine" that ask a machine's agent for files and sensor values,
// and that manage its monitoring alerts.
func observeCommands() []command {
	return []command{
		{
			use:   "fetch HOST PATH",
			short: "Print a file of the machine, which its agent reads",
			route: "host.instance.files.show",
			extra: 1,
			raw:   true,
			request: func(s *session, op *client.Op) error {
				op.Query.Set("path", s.args[1])
				return nil
			},
			long: "Print a file of the machine of a host. The path is absolute. It needs the group users or admin, " +
				"because files may have\n" +
				"secrets, and is recorded in the audit log. The limit is 8 MiB.",
			example: "  muster machine fetch web1 /etc/nginx/nginx.conf",
		},
		{
			use:   "sensor HOST COLLECTION SENSOR",
			short: "Print the current state that its agent observes",
			route: "host.instance.status.show",
			send:  sensor,
			long: "Print the value of a sensor. The collection hosts has the machine's sensors: cpu, hostname, ip, load, " +
				"macaddress,\n" +
				"memavailable, memtotal, platform, uptime; other collections have the state of their resources.",
			example: "  muster machine sensor web1 hosts uptime\n  muster machine sensor web1 services nginx\n" +
				"  muster machine sensor web1 links current",
		},
		{
			use:   "alerts HOST",
			short: "List the alerts of the machine's monitoring",
			route: "host.instance.alerts.list",
			list:  true,
			columns: columns("TIME", "timestamp", "LEVEL", "level", "COLLECTION", "collection",
				"PROPERTY", "property", "OUTPUT", "output"),
		},
		{
			use:   "clear-alerts HOST",
			short: "Delete the alerts of the machine's monitoring",
			route: "host.instance.alerts.clear",
		},
	}
}

func sensor(s *session, op client.Op) error {
	var doc struct {
		Status map[string]json.RawMessage `json:"status"`
	}
	if err := s.cl.Call(s.ctx, op, &doc); err != nil {
		return err
	}

	return s.printDocument(doc.Status[s.args[2]])
}

// printConsole prints the recorded output of a machine's serial console. With --follow, it keeps polling from its
// cursor until it is interrupted, and retries while the cluster is unavailable.
func printConsole(s *session, op client.Op) error {
	op.Query.Set("wait", "1s") // the recording may begin with this request
	for first := true; ; first = false {
		var out spec.ConsoleOutput
		err := s.cl.Call(s.ctx, op, &out)
		switch {
		case s.on("follow") && s.ctx.Err() != nil:
			return nil //nolint:nilerr // an interrupt is the normal way to stop following
		case !first && (client.IsUnreachable(err) || model.CodeOf(err) == model.Unavailable):
			select {
			case <-time.After(time.Second):
			case <-s.ctx.Done():
			}

			continue
		case err != nil:
			return err
		case s.whole() && (first || out.Text != ""):
			err = s.printDocument(model.ToJSON(out))
		case out.Text == "" && !s.on("follow"):
			s.note("no output was recorded: --follow waits for some")
		default:
			_, err = io.WriteString(s.w, out.Text)
		}

		if err != nil {
			return fmt.Errorf("printing the output: %w", err)
		}

		if !s.on("follow") {
			return nil
		}

		// Long-poll for the output that follows what was just printed.
		op.Query.Set("after", out.Cursor)
		op.Query.Set("wait", "20s")
	}
}
