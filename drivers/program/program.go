// Package program makes a driver of a program that the site's operator has installed. Each call runs it with one JSON
// request on standard input, and reads one response. docs/how-to/drivers.md has the protocol.
package program

import (
	"cmp"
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

// Driver is a program as driver. It is safe for concurrent use.
type Driver struct {
	// Run makes one call and returns its output. Tests replace it to lose responses.
	Run func(ctx context.Context, verb string, request []byte) ([]byte, error)

	name      string
	about     description
	processes *limits.Shares
}

// Load asks a program for its description.
func Load(ctx context.Context, path string) (*Driver, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}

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
	if err == nil {
		d.about, err = parseDescription(out)
	}

	if err != nil {
		return nil, fmt.Errorf("%s describe: %w", path, err)
	}

	return d, nil
}

// LoadDir returns the drivers of all programs in a directory by class. It refuses what every user may change.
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
			if info, err := os.Stat(name); err != nil || info.Mode()&0o002 != 0 {
				return nil, cmp.Or(err, fmt.Errorf("every user may change %s: run chmod o-w on it", name))
			}
		}

		d, err := Load(ctx, path)
		if err != nil {
			return nil, err
		}

		all[d.class()] = d.Full()
	}

	return all, nil
}

func allActions() []drivers.Action {
	return []drivers.Action{drivers.Start, drivers.Stop, drivers.Off, drivers.Reboot, drivers.Pause, drivers.Resume}
}

func parseDescription(out []byte) (about description, err error) {
	if err := decode(out, &about); err != nil {
		return about, err
	}

	if about.Description == "" {
		return about, errors.New(`"description" is missing`)
	}

	for _, a := range about.Power {
		if !slices.Contains(allActions(), a) {
			return about, fmt.Errorf(`"power" has %q: give some of %v`, a, allActions())
		}
	}

	seen := map[string]bool{"": true}
	for n := range about.Parameters {
		p := &about.Parameters[n]
		if len(p.Schema) == 0 {
			p.Schema = json.RawMessage(`{"type":"string"}`)
		}

		if len(p.Default) == 0 {
			p.Default = json.RawMessage("null")
		}

		if seen[p.Key] {
			return about, fmt.Errorf(`parameter %d: give it a "key" that no other has`, n+1)
		}

		seen[p.Key] = true
		if _, err := p.value(nil); err != nil {
			return about, fmt.Errorf("its default or schema: %w", err)
		}
	}

	return about, nil
}

// value returns the setting of a parameter or its default, in the type of its schema: numbers and booleans may be set
// as strings.
func (p parameter) value(settings map[string]json.RawMessage) (json.RawMessage, error) {
	schema, err := jsonschema.Compile(p.Schema)
	if err != nil {
		return nil, drivers.Invalid(p.Key, "%v", err)
	}

	if drivers.Text(settings, p.Key) == "" {
		settings = map[string]json.RawMessage{p.Key: p.Default}
	}

	value := settings[p.Key]
	text := drivers.Text(settings, p.Key)
	if err := new(jsonschema.Checker).Check(schema, value); err != nil {
		return nil, drivers.Invalid(p.Key, "%v", err)
	}

	var of struct{ Type string }
	_ = json.Unmarshal(p.Schema, &of) // a value with several types stays as it is
	switch {
	case of.Type == "string" && string(value) != "null" && value[0] != '"':
		return model.ToJSON(text), nil
	case (of.Type == "integer" || of.Type == "number" || of.Type == "boolean") && json.Valid([]byte(text)):
		return json.RawMessage(text), nil
	}

	return value, nil
}

func (d *Driver) class() string { return drivers.ProgramPrefix + d.name }

// Full returns the driver with the optional interfaces that its program has.
func (d *Driver) Full() drivers.Driver {
	if d.about.Discover {
		return discoverer{d}
	}

	return d
}

// Describe implements drivers.Driver.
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

// handle is a machine's key with the settings that say where it is.
type handle struct {
	Key      string                     `json:"key"`
	Settings map[string]json.RawMessage `json:"settings"`
}

// settings returns the values of the parameters for a call, and the handle of its machine. A program gets no other
// setting. Only a new machine needs valid values: for other calls a wrong one is replaced by its default, unless it
// says where the machine is.
func (d *Driver) settings(c drivers.Call, creates bool) (values map[string]json.RawMessage, _ handle, err error) {
	var kept handle
	_ = json.Unmarshal([]byte(c.Handle), &kept) // a new machine has none
	given := map[string]json.RawMessage{}
	maps.Copy(given, c.Settings)
	maps.Copy(given, kept.Settings)
	values = map[string]json.RawMessage{}
	h := handle{Key: c.Key, Settings: map[string]json.RawMessage{}}
	for _, p := range d.about.Parameters {
		value, invalid := p.value(given)
		if invalid != nil && (creates || p.Connection || p.secret()) {
			err = errors.Join(err, invalid)
		}

		values[p.Key] = value
		if invalid != nil {
			values[p.Key] = p.Default
		}

		if p.Connection && !p.secret() {
			h.Settings[p.Key] = values[p.Key]
		}
	}

	return values, h, err
}

func (h handle) String() string { return string(model.ToJSON(h)) }
