package cli

import (
	"encoding/json"

	"github.com/muster-hq/muster/api/client"
)

func hostInspectCommand() command {
	return command{
		use:   "inspect HOST PATH [NAME]",
		short: "Print a file from a host, or the current state of one resource",
		long: `Print the file at an absolute PATH on a host, up to 8 MiB. Files can contain secrets, so this
requires the shell permission and is recorded in the audit log.

To print the current state of a resource instead, specify its type as PATH, followed by its NAME.
The type hosts provides cpu, hostname, ip, load, macaddress, memavailable, memtotal, platform and
uptime. The state of a playbook lists which of its tasks are watched, checked periodically or not
checked.`,
		example: `  muster host inspect web1 /etc/nginx/nginx.conf
  muster host inspect web1 services nginx
  muster host inspect web1 playbooks site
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

	return s.out.PrintDocument(doc.Status[s.args[2]])
}
