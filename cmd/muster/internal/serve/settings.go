package serve

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/fsm/model/ordered"
)

// settings are the definitions of a configuration. Each setting is a flag, an environment variable (MUSTER_ and the
// flag's name in upper case, with underscores) and a key of the configuration file.
type settings struct {
	*pflag.FlagSet
	checks []func() error
}

// check adds a validation that load runs once all values are set.
func (s *settings) check(valid func() error) { s.checks = append(s.checks, valid) }

// duration defines a duration setting that must be between least and most, inclusive. If most is 0, there is no upper
// limit.
func (s *settings) duration(p *time.Duration, name string, value, least, most time.Duration, help string) {
	s.DurationVar(p, name, value, help)
	s.check(func() error {
		if *p >= least && (most == 0 || *p <= most) {
			return nil
		}

		return fmt.Errorf("--%s %s: specify %s", name, *p, bounds(formatDuration(least), formatDuration(most), most == 0))
	})
}

// number defines an integer setting that must be between least and most, inclusive. If most is 0, there is no upper
// limit.
func (s *settings) number(p *int, name string, value, least, most int, help string) {
	s.IntVar(p, name, value, help)
	s.check(func() error {
		if *p >= least && (most == 0 || *p <= most) {
			return nil
		}

		return fmt.Errorf("--%s %d: specify %s", name, *p, bounds(strconv.Itoa(least), strconv.Itoa(most), most == 0))
	})
}

func bounds(least, most string, open bool) string {
	if open {
		return least + " or more"
	}

	return least + " to " + most
}

// formatDuration formats a duration without trailing zero units: 24h.
func formatDuration(d time.Duration) string {
	if d >= time.Hour {
		return fmt.Sprintf("%gh", d.Hours())
	}

	return d.String()
}

// address defines an address to listen on.
func (s *settings) address(p *string, name, value, help string) {
	s.StringVar(p, name, value, help)
	s.check(func() error {
		if isAddress(*p) {
			return nil
		}

		return fmt.Errorf("--%s %q is not an address with a port, like :8000, 10.0.0.1:8000 or [::1]:8000", name, *p)
	})
}

// load fills in the settings that weren't passed as flags, from the environment or else from the configuration file,
// which may be "". It reports all unparsable values and unknown keys together. If there are none, it runs the
// registered validations.
func (s *settings) load(file string) error {
	values, err := readSettings(file)
	if err != nil {
		return err
	}

	var errs []error

	// Each known setting is deleted from values, so that only unknown keys remain afterwards.
	s.VisitAll(func(f *pflag.Flag) {
		if f.Changed || f.Name == "help" || f.Name == "config" {
			delete(values, f.Name)
			return
		}

		variable := envVarName(f.Name)
		source := "configuration " + file
		node, found := values[f.Name]
		delete(values, f.Name)
		value := node.Value
		if found {
			source = fmt.Sprintf("%s, line %d", source, node.Line)
		}

		if v, set := os.LookupEnv(variable); set {
			source = variable
			value = v
			found = true
		}

		if found {
			if err := f.Value.Set(value); err != nil {
				errs = append(errs, fmt.Errorf("%s: %q is not a valid value for --%s: %w", source, value, f.Name, err))
			}
		}
	})

	for name, node := range values {
		errs = append(errs,
			fmt.Errorf("configuration %s, line %d: there is no setting %q; "+
				"the keys are the names of the flags in muster server --help", file, node.Line, name))
	}

	if len(errs) > 0 {
		return errors.Join(errs...)
	}

	return s.validate()
}

func envVarName(name string) string {
	return "MUSTER_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

// reread returns the value that load would give a setting now. It changes nothing.
func (s *settings) reread(file, name string) (string, error) {
	f := s.Lookup(name)
	if _, set := os.LookupEnv(envVarName(name)); set || f.Changed {
		return f.Value.String(), nil
	}

	values, err := readSettings(file)
	if node, ok := values[name]; ok {
		return node.Value, nil
	}

	return f.DefValue, err
}

// validate runs all checks.
func (s *settings) validate() error {
	var errs []error
	for _, valid := range s.checks {
		errs = append(errs, valid())
	}

	return errors.Join(errs...)
}

// readSettings reads a configuration file: one YAML object of scalars. For the file "" it returns nil.
func readSettings(file string) (map[string]yaml.Node, error) {
	if file == "" {
		return nil, nil
	}

	f, err := os.Open(file)
	if err != nil {
		return nil, fmt.Errorf("read the configuration: %w", err)
	}
	defer f.Close() //nolint:errcheck // read only
	return decodeSettings(f, file)
}

func decodeSettings(r io.Reader, file string) (map[string]yaml.Node, error) {
	values := map[string]yaml.Node{}
	if err := ordered.UnmarshalYAML(r, &values); err != nil {
		return nil, fmt.Errorf("configuration %s: %w", file, err)
	}

	for name, node := range values {
		if node.Kind != yaml.ScalarNode {
			return nil, fmt.Errorf("configuration %s, line %d: specify one value for %q", file, node.Line, name)
		}
	}

	return values, nil
}

// isAddress reports whether s is host:port with a valid port; the host may be empty.
func isAddress(s string) bool {
	_, port, err := net.SplitHostPort(s)
	if err != nil {
		return false
	}

	n, err := strconv.Atoi(port)
	return err == nil && n >= 0 && n <= 65535
}

// isRoot reports whether text is an http or https URL without credentials, query or fragment.
func isRoot(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "" &&
		u.User == nil && u.RawQuery == "" && u.Fragment == ""
}
