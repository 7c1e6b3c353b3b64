package cli

import (
	"encoding/json"

	"github.com/muster-hq/muster/api/client"
)

func hostInspectCommand() command {
	return command{
		use:   "inspect HOST PATH [NAME]",
		short: "Print a file of a host, or the current state of one of its resources",
		long: `Ask the host's agent for the file at an absolute PATH. Files may contain secrets, so this requires permission
to read them, and the audit log records it. The limit is 8 MiB.

With a resource type instead of PATH, and the NAME of a resource, print the state that the agent observes. The type
hosts has cpu, hostname, ip, load, macaddress, memavailable, memtotal, platform and uptime.`,
		example: `  muster host inspect web1 /etc/nginx/nginx.conf
  muster host inspect web1 services nginx
  muster host inspect web1 hosts uptime`,
		run: func(s *session) error {
			if len(s.args) == 3 {
				return command{route: "host.instance.status.show", send: printSensor}.call(s)
			}

			return command{
				route: "host.instance.files.show",
				extra: 1,
				raw:   true,
				request: func(s *session, op *client.Op) error {
					op.Query.Set("path", s.args[1])
					return nil
				},
			}.call(s)
		},
	}
}

func printSensor(s *session, op client.Op) error {
	var doc struct {
		Status map[string]json.RawMessage `json:"status"`
	}

	if err := s.cl.Call(s.ctx, op, &doc); err != nil {
		return err
	}

	return s.printDocument(doc.Status[s.args[2]])
}
