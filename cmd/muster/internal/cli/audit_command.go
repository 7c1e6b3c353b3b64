package cli

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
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
				short:   "List who did what, from which address, with the values before and after",
				route:   "audit.list",
				level:   auditLevel,
				list:    true,
				in:      []string{"env", "host"},
				columns: columns("TIME", "timestamp", "ACTOR", "username", "MESSAGE", "message"),
				flags: func(f *pflag.FlagSet) {
					auditFlags(f)
					limitFlag(f)
				},
				request: func(s *session, op *client.Op) error {
					_ = auditFilter(s, op) // it never fails
					return requestNewest(s, op)
				},
				long: `List the audit log, newest first: every change, every read of secrets in plaintext, and every refusal.
It shows a host, an environment or an organization. With --cluster, cluster administrators see what happened outside of
organizations, including failed logins. -o yaml shows each object's fields before and after, with secrets masked.

For a host, it also shows the requests that named something else and had an effect on the host, such as a setting of
its environment or a command on a selection. The host may have been deleted.`,
				example: "  muster audit list --host web1 --env Prod --since yesterday\n" +
					"  muster audit list --since 24h\n  muster audit list --kind setting --text port -o yaml\n" +
					"  muster audit list --secrets\n  muster audit export > audit.jsonl",
			},
			{
				use:     "export",
				short:   "Write all stored records as JSON lines",
				route:   "audit.export",
				raw:     true,
				flags:   auditFlags,
				request: auditFilter,
				level:   auditLevel,
				long: "Write all records as JSON lines, oldest first. If it is interrupted, continue with --cursor and the " +
					"cursor of\n" +
					"the last line.",
				send: func(s *session, op client.Op) error { return s.cl.Stream(s.ctx, op, nil, 0, s.w) },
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
		return "", usagef("--cluster and --%s name two levels: specify one", others[0])
	}

	return "site", nil
}

func auditFlags(f *pflag.FlagSet) {
	f.String("since", "",
		"only after this time: yesterday, today, a day like 2026-01-31, a time, or how long ago like 24h or 7d")
	f.String("until", "", "only before this time, in the same formats")
	f.String("actor", "", `only actions of this user, or of "key NAME"`)
	f.String("kind", "", "only changes of this type of object: host, setting, application, ...")
	f.String("action", "", "only this operation, or operations with this prefix: settings, settings.update")
	f.String("object", "", "only actions on this path or below it: environments/Dev")
	f.String("text", "", "only records that contain this string, ignoring case")
	f.String("cursor", "", "continue after this cursor of a record")
	f.Bool("secrets", false, "only actions that showed secrets in plaintext")
	f.Bool("refused", false, "only refused requests and failed logins")
	f.Bool("cluster", false, "what happened outside of organizations, such as failed logins; for cluster administrators")
}

// auditFilter adds the flags of auditFlags to an operation.
func auditFilter(s *session, op *client.Op) error {
	for _, name := range []string{"since", "until"} {
		if value := s.text(name); value != "" {
			op.Query.Set(name, normalizeTime(value, time.Now()))
		}
	}

	for _, name := range []string{"actor", "kind", "action", "object", "text", "cursor"} {
		if value := s.text(name); value != "" {
			op.Query.Set(name, value)
		}
	}

	if s.on("secrets") {
		op.Query.Set("read", "true")
	}

	if s.on("refused") {
		op.Query.Set("refused", "true")
	}

	return nil
}
