package main

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/internal/allow"
)

// defaultConfig is the configuration file of an installed agent.
const defaultConfig = "/etc/muster-agent/agent.yaml"

// parseWithConfig parses args, and then fills in the remaining flags from the configuration file, so the command line
// takes precedence. The file's keys are the flags of the run command, and keys that set does not define are ignored. A
// missing file is an error only if --config names it.
func parseWithConfig(set *flag.FlagSet, args []string, stderr io.Writer) error {
	file := set.String("config", defaultConfig,
		"YAML `FILE` whose keys are the flags of muster-agent run; flags take precedence over the file")
	if err := parse(set, args, stderr); err != nil {
		return err
	}

	given := map[string]bool{}
	set.Visit(func(f *flag.Flag) { given[f.Name] = true })
	data, err := os.ReadFile(*file)
	if errors.Is(err, fs.ErrNotExist) && !given["config"] {
		return nil
	}

	if err != nil {
		return fmt.Errorf("read the configuration: %w", err)
	}

	values, err := decodeConfig(data)
	if err != nil {
		return usageError(fmt.Sprintf("%s: %v", *file, err))
	}

	// By default, the token is next to the configuration file.
	if values["token-file"] == nil {
		values["token-file"] = []string{filepath.Join(filepath.Dir(*file), "token")}
	}

	for name, list := range values {
		if given[name] || set.Lookup(name) == nil {
			continue
		}

		for _, value := range list {
			if err := set.Set(name, value); err != nil {
				return usageError(fmt.Sprintf("%s: %s: %v", *file, name, err))
			}
		}
	}

	return nil
}

// decodeConfig validates a YAML configuration file against the flags of the run command. It returns each key's values,
// in the form that flag.Value.Set accepts. Errors include the line number.
func decodeConfig(data []byte) (map[string][]string, error) {
	var nodes map[string]yaml.Node
	if err := ordered.UnmarshalYAML(bytes.NewReader(data), &nodes); err != nil {
		return nil, fmt.Errorf(`write lines like "bus: amqps://HOST:5671": %w`, err)
	}

	// These flags exist only to validate the keys and values.
	known := flag.NewFlagSet("", flag.ContinueOnError)
	new(runFlags).define(known)

	values := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		node := nodes[name]
		f := known.Lookup(name)
		if f == nil {
			return nil, fmt.Errorf("line %d: there is no setting %q; the keys are the flags in muster-agent run --help",
				node.Line, name)
		}

		decoded, err := decodeFlagValues(f, &node)
		if err != nil {
			return nil, err
		}

		values[name] = decoded
	}

	return values, nil
}

// decodeFlagValues returns the values that node holds for the flag f, and validates them by setting f. Only repeatable
// flags accept a YAML list.
func decodeFlagValues(f *flag.Flag, node *yaml.Node) ([]string, error) {
	items := []*yaml.Node{node}
	switch f.Value.(type) {
	case *list, *allow.List, *networks:
		if node.Kind == yaml.SequenceNode {
			items = node.Content
		}
	}

	// An empty list looks like "allow nothing", but it would leave the default in place, which allows everything.
	if len(items) == 0 {
		return nil, fmt.Errorf("line %d: %s is an empty list; add a value, such as inventory for allow, or delete the line",
			node.Line, f.Name)
	}

	var values []string
	for _, item := range items {
		if item.Kind != yaml.ScalarNode || item.Tag == "!!null" {
			return nil, fmt.Errorf("line %d: specify one value for %s", item.Line, f.Name)
		}

		if err := f.Value.Set(item.Value); err != nil {
			return nil, fmt.Errorf("line %d: %q is not a valid value for %s: %w", item.Line, item.Value, f.Name, err)
		}

		values = append(values, item.Value)
	}

	return values, nil
}
