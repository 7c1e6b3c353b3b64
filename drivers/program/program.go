// Package program runs an external program as a driver, so that the operator of a cluster can add support for any
// platform.
//
// Each call starts the program with a verb as its argument, writes one JSON request to its standard input, and reads
// one JSON response from its standard output. The protocol is documented in docs/reference/provisioning.md.
package program

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/userdata"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/jsonschema"
	"github.com/muster-hq/muster/internal/limits"
)

// maxProcesses bounds the calls of one program on a node. One organization gets half of them.
const maxProcesses = 32

// description is the response to describe.
type description struct {
	Description string           `json:"description"`
	Parameters  []parameter      `json:"parameters"`
	Power       []drivers.Action `json:"power"`
	Discover    bool             `json:"discover"`
}

type parameter struct {
	Key         string          `json:"key"`
	Description string          `json:"description"`
	Default     json.RawMessage `json:"default"`
	Schema      json.RawMessage `json:"schema"`
	// Connection marks a setting that says where machines are. A machine keeps the value with which it was checked.
	Connection bool `json:"connection"`
}

func (p parameter) secret() bool { return model.ParseSecrecy(p.Schema) != nil }

// Driver is a driver that delegates each call to an external program. It is safe for concurrent use.
type Driver struct {
	// Run makes one call and returns its output. Tests replace it to lose responses.
	Run func(ctx context.Context, verb string, request []byte) ([]byte, error)

	name      string
	about     description
	processes *limits.Shares
}

// Load returns a driver for the program at path, which is named after its file. It runs the program once with the verb
// describe to learn its parameters and features, and returns an error if the file name or the description is invalid.
func Load(ctx context.Context, path string) (*Driver, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}

	// processes limits how many calls of the program run concurrently on this node.
	d := &Driver{name: filepath.Base(path), processes: limits.NewShares(maxProcesses)}
	d.Run = func(ctx context.Context, verb string, request []byte) ([]byte, error) {
		return run(ctx, path, verb, request)
	}
	if !regexp.MustCompile(`^[a-z0-9][a-z0-9_-]*$`).MatchString(d.name) {
		return nil, fmt.Errorf("%s: name the file with lower-case letters, digits, dashes and underscores", path)
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	out, err := d.Run(ctx, "describe", []byte("{}"))
	if err != nil {
		return nil, fmt.Errorf("%s describe: %w", path, err)
	}

	d.about, err = parseDescription(out)
	if err != nil {
		return nil, fmt.Errorf("%s describe: %w", path, err)
	}

	return d, nil
}

// LoadDir loads every program in dir, except hidden files, and returns the drivers by class name. It returns an error
// if the directory or a program is world-writable, because any local user could then run code as the server.
func LoadDir(ctx context.Context, dir string) (map[string]drivers.Driver, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	all := map[string]drivers.Driver{}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}

		path := filepath.Join(dir, e.Name())
		for _, name := range []string{dir, path} {
			if err := checkNotWorldWritable(name); err != nil {
				return nil, err
			}
		}

		d, err := Load(ctx, path)
		if err != nil {
			return nil, err
		}

		// Full adds discovery to the driver if the program supports it.
		all[d.class()] = d.Full()
	}

	return all, nil
}

func checkNotWorldWritable(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}

	if info.Mode()&0o002 != 0 {
		return fmt.Errorf("every user may change %s: run chmod o-w on it", path)
	}

	return nil
}

func allActions() []drivers.Action {
	return []drivers.Action{drivers.Start, drivers.Stop, drivers.Off, drivers.Reboot, drivers.Pause, drivers.Resume}
}

// parseDescription decodes and validates a program's response to the verb describe. Every parameter needs a unique key
// and a default that matches its schema. A missing schema means a string, and a missing default means null.
func parseDescription(out []byte) (about description, err error) {
	if err := decode(out, &about); err != nil {
		return about, err
	}

	if about.Description == "" {
		return about, errors.New(`"description" is missing`)
	}

	for _, a := range about.Power {
		if !slices.Contains(allActions(), a) {
			return about, fmt.Errorf(`"power" has %q: specify some of %v`, a, allActions())
		}
	}

	seen := map[string]bool{"": true} // so that an empty key is rejected too
	for n := range about.Parameters {
		p := &about.Parameters[n]
		if len(p.Schema) == 0 {
			p.Schema = json.RawMessage(`{"type":"string"}`)
		}

		if len(p.Default) == 0 {
			p.Default = json.RawMessage("null")
		}

		if seen[p.Key] {
			return about, fmt.Errorf(`parameter %d: specify a "key" that no other has`, n+1)
		}

		seen[p.Key] = true
		if _, err := p.value(nil); err != nil {
			return about, fmt.Errorf("its default or schema: %w", err)
		}
	}

	return about, nil
}

// value returns the parameter's value from settings, or its default if the setting is empty. It converts the value to
// the JSON type of the parameter's schema, because users may set numbers and booleans as strings, and strings as
// numbers. A value that violates the schema is a final error.
func (p parameter) value(settings map[string]json.RawMessage) (json.RawMessage, error) {
	var checker jsonschema.Checker
	schema, err := checker.Compile(p.Schema)
	if err != nil {
		return nil, drivers.Invalid(p.Key, "%v", err)
	}

	if drivers.Text(settings, p.Key) == "" {
		settings = map[string]json.RawMessage{p.Key: p.Default}
	}

	value := settings[p.Key]
	text := drivers.Text(settings, p.Key)
	if err := checker.Check(schema, value); err != nil {
		return nil, drivers.Invalid(p.Key, "%v", err)
	}

	var declared struct{ Type string }
	_ = json.Unmarshal(p.Schema, &declared) // a value with several types stays as it is
	switch {
	case declared.Type == "string" && string(value) != "null" && value[0] != '"':
		return model.ToJSON(text), nil
	case (declared.Type == "integer" || declared.Type == "number" || declared.Type == "boolean") &&
		json.Valid([]byte(text)):
		return json.RawMessage(text), nil
	}

	return value, nil
}

func (d *Driver) class() string { return drivers.ProgramPrefix + d.name }

// Full returns the driver to register. It also implements drivers.Discoverer and drivers.Deleter if the program
// supports discovery.
func (d *Driver) Full() drivers.Driver {
	if d.about.Discover {
		return discoverer{d}
	}

	return d
}

// Describe implements drivers.Driver. Connection settings and secrets may be set only on the platform or its
// organization, so that a host's settings cannot redirect the credentials.
func (d *Driver) Describe() drivers.Description {
	about := drivers.Description{
		Name:         d.name,
		Text:         d.about.Description,
		EnrollWithin: 15 * time.Minute,
		StopWithin:   15 * time.Minute,
		ListEvery:    5 * time.Minute,
		Lacks: slices.DeleteFunc(allActions(), func(a drivers.Action) bool {
			return slices.Contains(d.about.Power, a)
		}),
	}

	for _, p := range d.about.Parameters {
		if p.Connection || p.secret() {
			about.PlatformOnly = append(about.PlatformOnly, p.Key)
		}

		if !p.secret() {
			about.AtCreate = append(about.AtCreate, p.Key)
		}
	}

	return about
}

// Defaults implements drivers.Defaulter.
func (d *Driver) Defaults() drivers.Defaults {
	defaults := drivers.Defaults{Files: userdata.PlatformFiles()}
	for _, p := range d.about.Parameters {
		defaults.Parameters = append(defaults.Parameters, model.Parameter{
			Key:         p.Key,
			Name:        p.Key,
			Description: p.Description,
			Value:       p.Default,
			Schema:      p.Schema,
		})
	}

	return defaults
}

// handle identifies a machine by its key and by the connection settings with which it was created.
type handle struct {
	Key      string                     `json:"key"`
	Settings map[string]json.RawMessage `json:"settings"`
}

// settings returns the values of the program's parameters for a call, and the machine's handle. The program receives no
// other settings. Connection settings in an existing handle take precedence, so that a machine is still found after
// they change.
//
// If creates is true, every invalid value is an error. Otherwise only invalid connection settings and secrets are, and
// other values fall back to their defaults, so that a bad setting cannot keep a machine from being destroyed.
func (d *Driver) settings(c drivers.Call, creates bool) (values map[string]json.RawMessage, _ handle, err error) {
	var stored handle
	_ = json.Unmarshal([]byte(c.Handle), &stored) // a new machine has none
	effective := map[string]json.RawMessage{}
	maps.Copy(effective, c.Settings)
	maps.Copy(effective, stored.Settings)
	values = map[string]json.RawMessage{}
	h := handle{Key: c.Key, Settings: map[string]json.RawMessage{}}
	for _, p := range d.about.Parameters {
		value, valueErr := p.value(effective)
		if valueErr != nil && (creates || p.Connection || p.secret()) {
			err = errors.Join(err, valueErr)
		}

		values[p.Key] = value
		if valueErr != nil {
			values[p.Key] = p.Default
		}

		// The handle is not secret, so it must not hold credentials.
		if p.Connection && !p.secret() {
			h.Settings[p.Key] = values[p.Key]
		}
	}

	return values, h, err
}

func (h handle) String() string { return string(model.ToJSON(h)) }
