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

// parseWithConfig parses args, then sets the flags that they leave out from the configuration file. The keys of the
// file are the flags of the run command; those that set does not define are ignored.
func parseWithConfig(set *flag.FlagSet, args []string, stderr io.Writer) error {
	file := set.String("config", defaultConfig,
		"YAML `FILE` whose keys are the flags of muster-agent run; flags win over it")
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

// decodeConfig validates a configuration file and returns the values of its keys.
func decodeConfig(data []byte) (map[string][]string, error) {
	var nodes map[string]yaml.Node
	if err := ordered.UnmarshalYAML(bytes.NewReader(data), &nodes); err != nil {
		return nil, fmt.Errorf(`write lines like "bus: amqps://HOST:5671": %w`, err)
	}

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

		items := []*yaml.Node{&node}
		switch f.Value.(type) {
		case *list, *allow.List, *networks:
			if node.Kind == yaml.SequenceNode {
				items = node.Content
			}
		}

		if len(items) == 0 { // the default would apply, which allows everything
			return nil, fmt.Errorf("line %d: %s is an empty list; give a value, such as inventory for allow, or delete the line",
				node.Line, name)
		}

		for _, item := range items {
			if item.Kind != yaml.ScalarNode || item.Tag == "!!null" {
				return nil, fmt.Errorf("line %d: give one value for %s", item.Line, name)
			}

			if err := f.Value.Set(item.Value); err != nil {
				return nil, fmt.Errorf("line %d: %q is no value for %s: %w", item.Line, item.Value, name, err)
			}

			values[name] = append(values[name], item.Value)
		}
	}

	return values, nil
}
