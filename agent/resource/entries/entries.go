// Package entries has the collections whose resources are entries in a file that others edit too: lines, ini, hosts and sshkeys.
package entries

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
)

// New returns the collections.
func New(e *textfile.Editor) []resource.Collection {
	return []resource.Collection{
		textfile.New(e, lines{e}, textfile.Options{Name: "lines"}),
		textfile.New(e, ini{e}, textfile.Options{Name: "ini"}),
		textfile.New(e, hosts{e}, textfile.Options{Name: "hosts"}),
		textfile.New(e, sshKeys{e}, textfile.Options{Name: "sshkeys", Triggers: func(string) []string { return []string{"/etc/passwd"} }}),
	}
}

// validator returns a Part.Validate that runs the attribute validate. Its errors hide value, which may be secret.
func validator(e *textfile.Editor, command []string, value string) func(context.Context, string) error {
	if len(command) == 0 {
		return nil
	}
	return func(ctx context.Context, candidate string) error {
		argv := []string{command[0]}
		for _, argument := range command[1:] {
			argv = append(argv, strings.ReplaceAll(argument, "%s", candidate))
		}
		_, err := e.Run(ctx, sys.Command{Argv: argv, Verify: true})
		if exit, ok := errors.AsType[*resource.ExitError](err); ok && len(value) > 3 { // a shorter one would garble the message
			exit.Stderr = strings.ReplaceAll(exit.Stderr, value, "***")
			return fmt.Errorf("%s %w", argv[0], exit)
		}
		return err
	}
}

// checkCreate returns an error if the file of a part is missing, and the attribute create is false.
func checkCreate(e *textfile.Editor, p textfile.Part, create *bool) error {
	if create == nil || *create {
		return nil
	}
	f, err := e.Get(p)
	if err == nil && !f.Exists {
		return fmt.Errorf("%s does not exist, and create is false", p.Path)
	}
	return err
}
