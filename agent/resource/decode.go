package resource

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// ErrUnavailable is returned by a resource type that cannot work where the agent runs, for example packages if the
// agent is confined to a directory.
var ErrUnavailable = errors.New("not available under --root")

// Values of "ensure" that every resource type supports; some support more.
const (
	Present = "present"
	Absent  = "absent"
)

// ExitError is the error for a program that exited with a nonzero status.
type ExitError struct {
	// Code is the exit status; 128 + signal number when a signal ended the program.
	Code int
	// Stderr is the end of the program's standard error.
	Stderr string
}

// Error returns the exit status and the end of standard error.
func (e *ExitError) Error() string {
	text := strings.TrimSpace(e.Stderr)
	if text == "" {
		return fmt.Sprintf("exited with status %d", e.Code)
	}

	return fmt.Sprintf("exited with status %d: %s", e.Code, text)
}

// Decode strictly decodes want into the struct that into points to, as resourcetype.Unmarshal does.
func Decode(want json.RawMessage, into any) error { return resourcetype.Unmarshal(want, into) }

// Ensure validates the value of the attribute "ensure" and returns it. The empty string means Present. It returns an
// error for a value that is not in known.
func Ensure(word string, known ...string) (string, error) {
	if word == "" {
		return Present, nil
	}

	if !slices.Contains(known, word) {
		return "", fmt.Errorf("ensure %q is not known; use one of %s", word, strings.Join(known, ", "))
	}

	return word, nil
}
