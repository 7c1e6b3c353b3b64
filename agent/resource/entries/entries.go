// Package entries provides the resource types whose resources are entries in a file that others edit too: lines,
// blocks, ini, hosts and sshkeys.
package entries

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/redact"
	"github.com/muster-hq/muster/internal/slicesx"
)

// New returns the resource types.
func New(e *textfile.Editor) []resource.Type {
	keys := sshKeys{e}
	return []resource.Type{
		textfile.New(e, lines{e}, textfile.Options{Name: "lines", Access: true}),
		textfile.New(e, blocks{e}, textfile.Options{Name: "blocks", Access: true}),
		textfile.New(e, ini{e}, textfile.Options{Name: "ini", Access: true}),
		hostsType{textfile.New(e, hosts{e}, textfile.Options{Name: "hosts"})},
		keyType{textfile.New(e, keys, textfile.Options{Name: "sshkeys", Triggers: keys.triggers}), keys},
	}
}

// errAmbiguous is returned for an edit whose meaning depends on the program that reads the file.
var errAmbiguous = errors.New("the file was not changed")

// nameLines returns "line 3 of /f" or "lines 3, 9 of /f" for indexes. Errors do not quote lines, which may be secret.
func nameLines(file string, indexes []int) string {
	numbers := slicesx.Map(indexes, func(i int) string { return strconv.Itoa(i + 1) })

	if len(numbers) == 1 {
		return "line " + numbers[0] + " of " + file
	}

	return "lines " + strings.Join(posix.Abbreviate(numbers), ", ") + " of " + file
}

// validator returns a Part.Validate that runs the attribute validate. Its errors hide value, which may be secret.
func validator(e *textfile.Editor, command []string, value string) func(context.Context, string) error {
	if len(command) == 0 {
		return nil
	}

	return func(ctx context.Context, candidate string) error {
		err := e.RunValidator(ctx, command, candidate)

		// Masking a very short value would garble the message.
		if exit, ok := errors.AsType[*resource.ExitError](err); ok && len(value) > 3 {
			exit.Stderr = redact.Text(exit.Stderr, value)
			return fmt.Errorf("%s %w", command[0], exit)
		}

		return err
	}
}

// prepareNew sets the owner and mode with which p's file is created, if that file is missing. It returns an error if
// the file is missing and create is false, or if the owner does not exist.
func prepareNew(ctx context.Context, e *textfile.Editor, p *textfile.Part, create *bool, owner, mode string) error {
	// Nothing is declared, so the file is created with the defaults.
	if create == nil && owner == "" && mode == "" {
		return nil
	}

	if f, err := e.Get(*p); err != nil || f.Exists {
		return err
	}

	if create != nil && !*create {
		return fmt.Errorf("%s does not exist, and create is false", p.Path)
	}

	perm, _ := strconv.ParseUint(mode, 8, 32) // it is valid or empty
	p.Perm = uint32(perm)
	if owner == "" {
		return nil
	}

	user, found, err := e.Machine.LookupUser(ctx, owner)
	if err != nil {
		return err
	}

	if !found {
		return fmt.Errorf("the owner %s does not exist: declare it", owner)
	}

	p.Owner = &user
	return nil
}
