package resource

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
)

// ErrUnavailable is returned by a collection that cannot work where the agent runs, for example packages if the
// agent is confined to a directory.
var ErrUnavailable = errors.New("not available under --root")

// Values of "ensure" that every collection supports; some support more.
const (
	Present = "present"
	Absent  = "absent"
)

// ExitError says that an action's program ended with a status other than 0.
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
		return fmt.Sprintf("ended with status %d", e.Code)
	}
	return fmt.Sprintf("ended with status %d: %s", e.Code, text)
}

// Decode strictly decodes want into the struct that into points to. An attribute that is not exactly the name
// of a json tag is an error, which lists the known ones. An empty want and a null attribute mean "not stated".
func Decode(want json.RawMessage, into any) error {
	if len(bytes.TrimSpace(want)) == 0 {
		return nil
	}
	// One pass is enough for valid attributes without null. The rest handles null and explains mistakes.
	if !bytes.Contains(want, []byte("null")) && jsonv2.Unmarshal(want, into, jsonv2.RejectUnknownMembers(true)) == nil {
		return nil
	}
	var given map[string]json.RawMessage
	if err := json.Unmarshal(want, &given); err != nil || given == nil {
		if err == nil {
			err = errors.New("it is null")
		}
		return fmt.Errorf("the wanted attributes are not a JSON object: %w", err)
	}
	known := attributes(reflect.TypeOf(into).Elem())
	for name, value := range given {
		if !slices.Contains(known, name) {
			return fmt.Errorf("unknown attribute %q; known are %s", name, strings.Join(known, ", "))
		}
		if string(value) == "null" {
			delete(given, name)
		}
	}
	clean, err := json.Marshal(given)
	if err != nil {
		return fmt.Errorf("the wanted attributes: %w", err)
	}
	if err := json.Unmarshal(clean, into); err != nil {
		var wrong *json.UnmarshalTypeError
		if errors.As(err, &wrong) {
			return fmt.Errorf("attribute %q cannot be a %s", wrong.Field, wrong.Value)
		}
		return fmt.Errorf("the wanted attributes: %w", err)
	}
	return nil
}

func attributes(t reflect.Type) []string {
	var names []string
	for i := range t.NumField() {
		if name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ","); name != "" && name != "-" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Ensure validates the value of attribute "ensure"; "" means Present.
func Ensure(word string, known ...string) (string, error) {
	if word == "" {
		return Present, nil
	}
	if !slices.Contains(known, word) {
		return "", fmt.Errorf("ensure %q is not known; use one of %s", word, strings.Join(known, ", "))
	}
	return word, nil
}
