package cli

import (
	"slices"
	"strings"
	"sync/atomic"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/core/site/sitedir"
)

// watchedValue records how a flag is used, so that no value is dropped silently.
type watchedValue struct {
	pflag.Value
	given []string // the different values on the command line
	read  atomic.Bool
}

// Set implements pflag.Value.
func (v *watchedValue) Set(text string) error {
	if !slices.Contains(v.given, text) {
		v.given = append(v.given, text)
	}

	v.read.Store(false)
	return v.Value.Set(text)
}

// String implements pflag.Value. All getters of pflag call it.
func (v *watchedValue) String() string {
	v.read.Store(true)
	return v.Value.String()
}

// isRepeatable reports whether a flag keeps all its values.
func isRepeatable(v pflag.Value) bool {
	_, list := v.(pflag.SliceValue)
	_, query := v.(*queryValue)
	return list || query
}

// watchFlags wraps single-valued flags in watchedValue, to detect repeated and unused values.
func watchFlags(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		if _, list := f.Value.(pflag.SliceValue); list || f.NoOptDefVal != "" { // the help depends on the types of these
			return
		}

		f.Value = (&watchedValue{Value: f.Value})
		if f.DefValue == "0s" {
			f.DefValue = "0" // the help leaves this default out
		}
	})
}

// flagMayBeEmpty is the annotation of a flag whose empty value removes something.
const flagMayBeEmpty = "mayBeEmpty"

// mayBeEmpty allows an empty value for flags.
func mayBeEmpty(f *pflag.FlagSet, names ...string) {
	for _, name := range names {
		_ = f.SetAnnotation(name, flagMayBeEmpty, []string{}) // the flag is there
	}
}

// visitPassedFlags calls visit for each flag on the command line.
func (s *session) visitPassedFlags(visit func(f *pflag.Flag)) {
	s.cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Changed {
			visit(f)
		}
	})
}

// checkInput rejects a command line with an empty value, or with two values for a flag that takes one. An empty value
// usually comes from an unset shell variable, and ignoring it could apply a change to more than the user meant. It also
// starts tracking the use of flags that watchFlags skipped.
func (s *session) checkInput(use string) error {
	var passed []*pflag.Flag
	s.visitPassedFlags(func(f *pflag.Flag) { passed = append(passed, f) })
	for _, f := range passed {
		v, ok := f.Value.(*watchedValue)
		if !ok {
			v = &watchedValue{Value: f.Value, given: []string{f.Value.String()}}
			if list, ok := f.Value.(pflag.SliceValue); ok {
				v.given = list.GetSlice()
			}

			f.Value = v
		}

		if err := s.checkFlag(f, v); err != nil {
			return err
		}
	}

	if s.cmd.Flags().Changed("selector") {
		use = hostWord.ReplaceAllString(use, "")
	}

	for i, word := range syntax.Arguments(use) {
		// Only the argument VALUE may be empty, because the empty string is a valid value for a setting.
		isEmpty := i < len(s.args) && s.args[i] == ""
		if isEmpty && word != "VALUE" {
			return usagef("%s is empty: specify a value", strings.TrimSuffix(word, "..."))
		}
	}

	return nil
}

func (s *session) checkFlag(f *pflag.Flag, v *watchedValue) error {
	_, removes := f.Annotations[flagMayBeEmpty]
	removes = removes && (s.cmd.Name() != "create" || f.Name == "description")
	empty := len(v.given) == 0 || slices.ContainsFunc(v.given, func(text string) bool {
		return strings.TrimSpace(text) == ""
	})
	switch {
	case len(v.given) > 1 && !isRepeatable(v.Value):
		return usagef("--%s was passed more than once, but takes only one value: pass it once", f.Name)
	case f.Name == "check" && !empty && looksLikeAnsibleCheck(v.given[0]):
		return usagef("--check takes the command of a health check, not %q: to preview a change, pass --dry-run",
			v.given[0])
	case !empty || removes:
		return nil
	case f.Name == "selector":
		return usagef("--selector is empty: specify a selector, or '*' for all hosts")
	}

	return usagef("--%s is empty: specify a value, or omit the flag", f.Name)
}

// looksLikeAnsibleCheck reports whether the value of --check is really the next flag or a site. In Ansible, that flag
// has no value and means a dry run, so the user would not expect anything to change.
func looksLikeAnsibleCheck(value string) bool {
	return strings.HasPrefix(value, "-") || sitedir.IsSite(value)
}

// peek returns a flag's value like text, but does not mark the flag as used, so noteUnusedFlags may still warn about
// it.
func (s *session) peek(flag string) string {
	if f := s.cmd.Flags().Lookup(flag); f != nil {
		if v, ok := f.Value.(*watchedValue); ok {
			return v.Value.String()
		}
	}

	return s.text(flag)
}

// noteUnusedFlags warns of each flag that the command has not read. --yes is exempt: scripts give it in case there is a
// question.
func (s *session) noteUnusedFlags() {
	// Only the real request declares an emergency.
	if s.peek("dry-run") == "true" {
		s.text("emergency")
	}

	s.visitPassedFlags(func(f *pflag.Flag) {
		if v, ok := f.Value.(*watchedValue); ok && !v.read.Load() && f.Name != "yes" {
			s.warn("--%s has no effect here", f.Name)
		}
	})
}

// showSecretsFlag adds --show-secrets. Without it, secrets in responses are masked.
func showSecretsFlag(f *pflag.FlagSet) {
	f.Bool("show-secrets", false, "print secrets in plaintext instead of masking them; this is recorded in the audit log")
}
