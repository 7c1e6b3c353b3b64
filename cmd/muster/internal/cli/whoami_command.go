package cli

import (
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func whoamiCommand() command {
	return command{
		use:     "whoami",
		short:   "Show your user, server and organization",
		example: "  muster whoami",
		run:     whoami,
	}
}

func whoami(s *session) error {
	account, err := s.cl.GetAccount(s.ctx)
	if err != nil {
		return err
	}

	org, _ := s.organization() // the user may have none, or several
	doc := map[string]any{"user": account.Username, "server": serverOf(s.cl.URL()), "organization": org}
	return s.out.PrintOne(model.ToJSON(doc),
		output.Columns("USER", "user", "SERVER", "server", "ORGANIZATION", "organization"))
}
