package cli

import (
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

func searchCommand() command {
	return command{
		use:     "search WORD...",
		short:   "Find hosts, applications, settings, files and other objects by name",
		run:     inOrganization(searchObjects),
		example: "  muster search nginx\n  muster search 10.57.189",
		flags:   func(f *pflag.FlagSet) { f.Int("limit", 20, "maximum `NUMBER` of results to list, best match first") },
	}
}

func searchObjects(s *session, org string) error {
	limit, _ := s.cmd.Flags().GetInt("limit") // the flag exists
	found, err := s.cl.Search(s.ctx, org, client.WithQ(strings.Join(s.args, " ")), client.WithLimit(limit))
	if err != nil {
		return err
	}

	if err := s.printList(output.Documents(found.Items),
		output.Columns("NAME", "name", "TYPE", "type", "IN", "detail", "PATH", "path")); err != nil {
		return err
	}

	if found.Total > found.Count {
		s.note("showing %d of %d results: add more words, or raise --limit", found.Count, found.Total)
	}

	return nil
}
