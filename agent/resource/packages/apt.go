package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/sys"
)

const (
	queryTries = 10
	retryPause = 300 * time.Millisecond
	// exactNames keeps apt from reading an unknown name as a regular expression.
	exactNames = "-oAPT::Cmd::Pattern-Only=true"
)

// query returns the output of apt-cache or apt-mark. It retries while dpkg is replacing the files that they read ("out of sync").
func (c *Collection) query(ctx context.Context, argv ...string) (string, error) {
	for try := 1; ; try++ {
		r, err := c.sys.Run(ctx, sys.Command{Argv: argv, Limit: listLimit})
		if err != nil || r.ExitCode == 0 || strings.Contains(r.Stderr, "E: No packages found") {
			return r.Stdout, err
		}
		if try == queryTries || !strings.Contains(r.Stderr, "out of sync") {
			return "", fmt.Errorf("%s %s failed: %s", argv[0], argv[1], apt.ErrorText(r))
		}
		select {
		case <-ctx.Done():
			return "", fmt.Errorf("%s %s: %w", argv[0], argv[1], ctx.Err())
		case <-time.After(retryPause):
		}
	}
}

// candidate returns the version that apt would install, or "".
func (c *Collection) candidate(ctx context.Context, name string) (string, error) {
	text, err := c.query(ctx, "apt-cache", "policy", exactNames, "--", name)
	return parseCandidate(text, name), err
}

// parseCandidate ignores an answer about another package: apt falls back to foreign architectures.
func parseCandidate(text, name string) string {
	if !strings.HasPrefix(text, name+":\n") {
		return ""
	}
	_, rest, _ := strings.Cut(text, "Candidate:")
	if words := strings.Fields(rest); len(words) > 0 && words[0] != "(none)" {
		return words[0]
	}
	return ""
}

// providers returns the packages of the same architecture that provide a virtual package.
func (c *Collection) providers(ctx context.Context, name string) ([]string, error) {
	text, err := c.query(ctx, "apt-cache", "showpkg", exactNames, "--", name)
	return parseProviders(text, name), err
}

func parseProviders(text, name string) []string {
	if !strings.HasPrefix(text, "Package: "+name+"\n") {
		return nil
	}
	_, wantedArch, _ := strings.Cut(name, ":")
	_, rest, _ := strings.Cut(text, "\nReverse Provides:")
	var names []string
	for line := range strings.Lines(rest) {
		provider, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		if _, arch, _ := strings.Cut(provider, ":"); provider != "" && arch == wantedArch {
			names = append(names, provider)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// notAvailableError says that the package index lacks a package or a version, or names a file that cannot be fetched.
type notAvailableError struct{ text string }

// Error implements error.
func (e *notAvailableError) Error() string { return e.text }

// findAvailable returns the package to install for a name: that package, or the only provider of a virtual one. It returns an error unless
// the package index has it, in the given version if any.
func (c *Collection) findAvailable(ctx context.Context, name, version string) (string, error) {
	missing := &notAvailableError{"it does not exist in the machine's package sources; check the name and the architecture, or add the repository that has it"}
	if version != "" {
		text, err := c.query(ctx, "apt-cache", "madison", exactNames, "--", name)
		switch have := parseMadison(text, name); {
		case err != nil || slices.Contains(have, version):
			return name, err
		case len(have) > 0:
			missing.text = fmt.Sprintf("the machine's package sources do not have version %s; they have %s", version, strings.Join(have, ", "))
		}
		return "", missing
	}
	if newest, err := c.candidate(ctx, name); err != nil || newest != "" {
		return name, err
	}
	providers, err := c.providers(ctx, name)
	switch {
	case err != nil:
		return "", err
	case len(providers) == 0:
		return "", missing
	case len(providers) > 1:
		return "", fmt.Errorf("it is a virtual package; name one of its providers instead: %s", strings.Join(providers, ", "))
	}
	return providers[0], nil
}

// parseMadison returns the versions of a package from lines "name | version | source".
func parseMadison(text, name string) []string {
	var have []string
	for line := range strings.Lines(text) {
		f := strings.Split(line, "|")
		if len(f) < 3 || strings.TrimSpace(f[0]) != name {
			continue
		}
		if v := strings.TrimSpace(f[1]); !slices.Contains(have, v) {
			have = append(have, v)
		}
	}
	return have
}

// waitForLock waits until no package manager runs, such as one that the agent started before its restart. apt-get would wait, too, but
// then act on a machine that differs from the simulated one.
func (c *Collection) waitForLock(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.lockWait)
	defer cancel()
	for apt.Busy(c.sys) {
		select {
		case <-ctx.Done():
			return fmt.Errorf("another package manager holds the lock of dpkg; try again when it has ended: %w", ctx.Err())
		case <-time.After(retryPause):
		}
	}
	return nil
}

// change makes a package as wanted. It completes a dpkg run that was interrupted.
func (c *Collection) change(ctx context.Context, id string, w Want) error {
	args, err := c.plan(ctx, id, w)
	if err != nil {
		return err
	}
	argv := append(apt.Get(c.lockWait), args...)
	r, err := apt.Run(ctx, c.sys, argv...)
	if err != nil {
		return err
	}
	if r.ExitCode != 0 && strings.Contains(r.Stderr, "dpkg was interrupted") {
		if err := c.configurePending(ctx); err != nil {
			return err
		}
		if r, err = apt.Run(ctx, c.sys, argv...); err != nil {
			return err
		}
	}
	switch {
	case r.ExitCode == 0:
		return nil
	case strings.Contains(r.Stderr, "E: Failed to fetch"):
		return &notAvailableError{"apt-get failed: " + apt.ErrorText(r)}
	}
	return fmt.Errorf("apt-get failed: %s", apt.ErrorText(r))
}

// configurePending completes what dpkg has begun. A package that fails is not an error, since it may be the one to remove or reinstall.
func (c *Collection) configurePending(ctx context.Context) error {
	_, err := apt.Run(ctx, c.sys, "dpkg", "--force-confdef", "--force-confold", "--configure", "-a")
	return err
}

// changeOrUpdate is change, repeated with a new package index if the index seems outdated. A source that cannot be updated matters only
// if no other source has the package.
func (c *Collection) changeOrUpdate(ctx context.Context, id string, w Want) error {
	err := c.change(ctx, id, w)
	if !notAvailable(err) {
		return err
	}
	updateErr := apt.Update(ctx, c.sys, c.lockWait, "-o", "APT::Update::Error-Mode=any")
	if err = c.change(ctx, id, w); notAvailable(err) && updateErr != nil {
		return fmt.Errorf("%w; fetching the list of packages failed too: %w", err, updateErr)
	}
	return err
}

func notAvailable(err error) bool {
	var missing *notAvailableError
	return errors.As(err, &missing)
}
