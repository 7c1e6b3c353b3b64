package services

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/sys"
)

const journalTimeout = 5 * time.Second

// lastLines returns a unit's last journal lines since the given time, formatted for appending to an error. Lines are
// not shortened, because the server can mask a secret only if it is complete.
func (b *bus) lastLines(ctx context.Context, unit string, since time.Time) string {
	ctx, cancel := context.WithTimeout(ctx, journalTimeout)
	defer cancel()

	// Without it, the last lines may be missing.
	_, _ = b.machine.Run(ctx, sys.Command{Argv: []string{"journalctl", "--sync"}})
	argv := []string{
		"journalctl", "--quiet", "--no-pager", "--output=cat", "--lines=12", "--unit=" + unit,
		fmt.Sprintf("--since=@%d", since.Unix()),
	}

	r, err := b.machine.Run(ctx, sys.Command{Argv: argv})
	if text := strings.TrimSpace(r.Stdout); err == nil && text != "" {
		return "; the end of its journal:\n" + text
	}

	return "; its journal has no new lines"
}
