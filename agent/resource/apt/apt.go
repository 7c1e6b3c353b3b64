// Package apt runs Debian's package tools on behalf of the packages and repos resource types.
package apt

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/sleep"
)

// Runner runs programs on the machine.
type Runner interface {
	Run(ctx context.Context, c sys.Command) (sys.Result, error)
}

// grace is the time between SIGTERM and SIGKILL.
const grace = 20 * time.Second

// Run runs apt-get or dpkg without prompts.
func Run(ctx context.Context, r Runner, argv ...string) (sys.Result, error) {
	return r.Run(ctx, sys.Command{
		Argv: argv,
		Env: []string{"DEBIAN_FRONTEND=noninteractive", "DEBIAN_PRIORITY=critical",
			"APT_LISTCHANGES_FRONTEND=none", "NEEDRESTART_SUSPEND=1", "UCF_FORCE_CONFFOLD=1", "HOME=/root"},
		Grace: grace,
		// A killed dpkg leaves packages half configured. If the agent dies, it continues, and the next call
		// waits for its lock.
		OutlivesAgent: true,
	})
}

// NoStatusCache is an option that makes apt read the installed packages from dpkg instead of from its own cache. That
// cache misses a change if dpkg's database keeps its size and is modified within the same second.
const NoStatusCache = "-oDir::Cache::pkgcache="

// Get returns the first arguments of an apt-get command. lockWait is how long it waits for another dpkg.
func Get(lockWait time.Duration) []string {
	// Without a pseudo-terminal, dpkg writes its errors to standard error.
	return []string{
		"apt-get", "-y", "-q", NoStatusCache, "-o", "Dpkg::Use-Pty=0", "-o",
		fmt.Sprintf("DPkg::Lock::Timeout=%d", int(lockWait.Seconds())),
		"-o", "Dpkg::Options::=--force-confdef", "-o", "Dpkg::Options::=--force-confold",
		"-o", "APT::Get::AutomaticRemove=false",
	}
}

const updatePause = 300 * time.Millisecond

// Update runs apt-get update with additional options. It waits up to lockWait for another update, since apt
// itself waits only for dpkg's lock.
func Update(ctx context.Context, r Runner, lockWait time.Duration, options ...string) error {
	argv := append(append(Get(lockWait), options...), "update")
	deadline := time.Now().Add(lockWait)
	for {
		res, err := Run(ctx, r, argv...)
		if err != nil || res.ExitCode == 0 {
			return err
		}

		if !strings.Contains(res.Stderr, "Could not get lock") || time.Now().After(deadline) {
			return fmt.Errorf("apt-get update failed: %s", ErrorText(res))
		}

		if !sleep.For(ctx, updatePause) {
			return fmt.Errorf("wait for another apt-get update: %w", ctx.Err())
		}
	}
}

// IsAboutSignature reports whether a message of apt says why a signature was rejected. apt 2 verifies signatures with
// gpgv, and apt 3 with sqv.
func IsAboutSignature(text string) bool {
	return strings.Contains(text, "GPG error") || strings.Contains(text, "signature verification failed")
}

// ErrorText summarizes why an apt command failed, in one line. It combines the first unmet dependencies, which apt
// prints on standard output, with the last lines of standard error. Warnings are omitted unless they are about
// signatures.
func ErrorText(r sys.Result) string {
	const maxLines = 6
	var unmet, messages []string
	for line := range strings.Lines(r.Stdout) {
		line = strings.TrimSpace(line)
		if strings.Contains(line, "Depends: ") || strings.Contains(line, "Conflicts: ") ||
			strings.Contains(line, "Breaks: ") {
			unmet = append(unmet, line)
		}
	}

	for line := range strings.Lines(r.Stderr) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "W: ") && !IsAboutSignature(line) {
			continue
		}

		if line != "" && !slices.Contains(messages, line) {
			messages = append(messages, line)
		}
	}

	// Standard error says nothing useful, so fall back to the end of standard output.
	if len(messages) == 0 {
		messages = strings.Split(strings.TrimSpace(r.Stdout), "\n")
	}

	messages = append(unmet[:min(len(unmet), maxLines)], messages[max(0, len(messages)-maxLines):]...)
	return cmp.Or(strings.Join(messages, "; "), fmt.Sprintf("status %d without output", r.ExitCode))
}
