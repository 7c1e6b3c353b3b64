package cli

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

func statusCommand() command {
	return command{
		use:     "status " + selectorArgument,
		short:   "Count hosts by status, or by any other key",
		example: "  muster status\n  muster status app:web --by package.openssl\n  muster status --since 24h -o csv",
		run:     countHosts,
		flags: func(f *pflag.FlagSet) {
			selectorFlag(f)
			f.String("by", "state", "a `KEY` of selectors, like env, app, os, reason or label.tier")
		},
		variants: []command{{
			when:    "since",
			use:     "status",
			route:   "fleet.history",
			list:    true,
			columns: append(columns("TIME", "time"), statusColumns()...),
			flags: func(f *pflag.FlagSet) {
				f.String("since", "", "list the counts for each quarter of an hour since this `TIME`, like 24h or 7d")
			},
		}},
	}
}

func countHosts(s *session) error {
	op, err := s.fleetOperation("fleet.hosts.list", s.givenSelector())
	if err != nil {
		return err
	}

	op.Query.Set("group", s.text("by"))
	op.Query.Set("limit", "1")
	var list spec.HostList
	if err := s.cl.Call(s.ctx, op, &list); err != nil {
		return err
	}

	s.noteWarnings(list.Warnings)
	cols := columns(strings.ToUpper(s.text("by")), "value", "HOSTS", "count")
	if s.form != formTable {
		cols = append(cols, statusColumns()...)
	}

	return s.printList(documentsOf(list.Groups), append(cols, columns("SUCH AS", "hosts")...))
}

func statusColumns() (cols []column) {
	for _, status := range model.HostStatuses() {
		cols = append(cols, column{Title: strings.ToUpper(string(status)), Field: "states." + string(status)})
	}

	return cols
}
