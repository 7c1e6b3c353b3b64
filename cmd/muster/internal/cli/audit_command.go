package cli

import (
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

func auditCommand() command {

	return command{
		use:   "audit",
		short: "Find out who did what, and export the audit log",
		example: "  muster audit --since 24h\n" +
			"  muster audit export > audit.jsonl",
		sub: []command{
			{
				use:     "list",
				short:   "List who did what and from which address, with the old and new values",
				route:   "audit.list",
				level:   auditLevel,
				list:    true,
				in:      []string{"env", "host"},
				columns: output.Columns("TIME", "timestamp", "ACTOR", "username", "MESSAGE", "message"),
				flags: func(f *pflag.FlagSet) {
					auditFlags(f)
					limitFlag(f)
				},
				request: func(s *session, op *client.Op) error {
					_ = auditFilter(s, op) // it never fails
					return requestNewest(s, op)
				},
				long: `List the audit log, newest first. It records every change, every time someone reads a secret in
plaintext, and every refused request. To see the old and new values of each object, with secrets
masked, pass -o yaml.

The command covers the organization unless you pass --env or --host. A host's log also includes
requests that affected it indirectly, such as a setting on its environment or a command for a
selector. You can read the log of a deleted host too.

Cluster administrators can pass --cluster to see what happened outside organizations, including
failed logins.`,
				example: `  muster audit list --since 24h
  muster audit list --host Prod/web1 --since yesterday
  muster audit list --kind setting --text nginx_connections -o yaml
  muster audit list --secrets`,
			},
			{
				use:     "export",
				short:   "Print the audit log as JSON lines",
				route:   "audit.export",
				raw:     true,
				flags:   auditFlags,
				request: auditFilter,
				level:   auditLevel,
				long: `Print the audit log as JSON lines, oldest first. To continue an interrupted export, pass the cursor
from its last line to --cursor.`,
				send: func(s *session, op client.Op) error { return s.cl.Stream(s.ctx, op, nil, 0, s.out.W) },
			},
			auditVerifyCommand(),
			auditKeyCommand(),
		},
	}
}

// auditLevel is like flagLevel, but returns the level of the whole cluster for --cluster.
func auditLevel(s *session) (string, error) {
	if !s.on("cluster") {
		return flagLevel(s)
	}

	if others := s.given("org", "env", "host"); len(others) > 0 {
		return "", usagef("--cluster cannot be combined with --%s: pass only one of them", others[0])
	}

	return "site", nil
}

func auditFlags(f *pflag.FlagSet) {
	f.String("since", "",
		"show only records after this `TIME`, such as yesterday, today, 2026-01-31, 24h or 7d")
	f.String("until", "", "show only records before this `TIME`, such as today, 2026-01-31 or 24h")
	f.String("actor", "", "show only the actions of this `USER`, or of an API key written as \"key NAME\"")
	f.String("kind", "", "show only changes to this `TYPE` of object, such as host, setting or application")
	f.String("action", "", "show only this `OPERATION` or prefix, such as settings.update or settings")
	f.String("object", "", "show only actions on this `PATH` or below it, such as environments/Dev")
	f.String("text", "", "show only records that contain this `TEXT`, ignoring case")
	f.String("cursor", "", "continue after the record with this `CURSOR`")
	f.Bool("secrets", false, "show only actions that revealed secrets in plaintext")
	f.Bool("refused", false, "show only refused requests and failed logins")
	f.Bool("cluster", false, "show what happened outside organizations, such as failed logins; for cluster administrators")
}

// auditFilter adds the flags of auditFlags to an operation.
func auditFilter(s *session, op *client.Op) error {
	for _, name := range []string{"since", "until", "actor", "kind", "action", "object", "text", "cursor"} {
		if value := s.text(name); value != "" {
			op.Query.Set(name, value)
		}
	}

	setPeriod(op)

	if s.on("secrets") {
		op.Query.Set("read", "true")
	}

	if s.on("refused") {
		op.Query.Set("refused", "true")
	}

	return nil
}
