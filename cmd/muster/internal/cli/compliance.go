package cli

import (
	"encoding/json"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

func complianceCommand() command {
	return command{use: "compliance", short: "Compliance errors of a host: where it differs from its description", in: []string{"host"},
		example: "  muster compliance list --host web1\n  muster compliance show applications/nginx/files/nginx.conf --host web1\n" +
			"  muster host update-file web1 nginx nginx.conf --dry-run\n  muster host update-file web1 nginx nginx.conf --wait",
		sub: []command{
			{use: "status", short: "Show whether the host is in sync, or why not", route: "host.sync.show", long: syncHelp, columns: columns("SYNC", "sync", "REASON", "reason")},
			{use: "list", short: "List what has drifted, cannot be checked or is not applied", route: "host.compliance.list", long: diffHelp, run: listCompliance,
				flags: func(f *pflag.FlagSet) {
					f.Bool("diff", false, "also print the diffs of files")
					f.StringP("query", "q", "", "instead of --host: list the drift of the hosts of a selector, as muster drift does")
				}},
			{use: "show ID", short: "Show what differs at one resource, with the diff of a file", long: diffHelp, run: showDrift},
			{use: "delete [ID]", short: "Delete one, or all", flags: func(f *pflag.FlagSet) { f.Bool("all", false, "all of the host") }, run: func(s *session) error {
				if s.on("all") == (len(s.args) == 1) {
					return usagef("give either the ID of one, or --all")
				}
				op := client.Op{Name: "host.compliance.clear"}
				err := s.fill(&op, nil)
				if len(s.args) == 1 {
					op, err = s.complianceError("host.compliance.delete")
				}
				if err != nil {
					return err
				}
				if len(s.args) == 0 {
					return command{}.print(s, op)
				}
				if err = s.cl.Call(s.ctx, op, nil); err == nil {
					org, host := objectOf(routeNamed("hosts.show", ""), op.Params, "")
					s.note("%s", oneLine(org+"deleted the compliance error "+s.args[0]+" of "+host))
				}
				return err
			}},
			{use: "fix [ID]", short: "Reapply what has drifted, or one drifted resource", route: "host.drift.reapply", extra: 1, waits: waitsForHost,
				example: "  muster compliance fix --host web1 --wait\n  muster compliance fix applications/web/files/site -q env:Prod --batch 10%",
				request: func(s *session, op *client.Op) error { op.Query.Set("resource", strings.Join(s.args, "")); return nil }},
			{use: "rebuild", short: "Send the whole description to the agent again", route: "host.compliance.rebuild", waits: waitsForHost},
		}}
}

// complianceError returns an operation for the error that the argument names: applications/APPLICATION/COLLECTION/NAME. The name
// may have slashes.
func (s *session) complianceError(route string) (client.Op, error) {
	op, parts := client.Op{Name: route}, strings.SplitN(strings.Trim(s.args[0], "/"), "/", 4)
	if len(parts) != 4 || parts[0] != "applications" {
		return op, usagef("a compliance error is named applications/APPLICATION/COLLECTION/NAME, not %q", s.args[0])
	}
	return op, s.fill(&op, parts[1:])
}

// noteWaiting says if the host gets no changes at the moment, since the list may then be outdated.
func (s *session) noteWaiting(host map[string]string) error {
	var doc json.RawMessage
	err := s.cl.Call(s.ctx, client.Op{Name: "host.instance.show", Params: host}, &doc)
	if model.CodeOf(err) == model.NotFound { // the host has no machine
		return nil
	}
	if why := field(parse(doc), "waiting"); err == nil && why != "" {
		s.note("the host gets no changes: %s", why)
	}
	return err
}
