package accounts

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// lockTimeout is how long a tool is repeated while another program holds a lock of the account files.
	lockTimeout = 10 * time.Minute
	lockRetry   = 300 * time.Millisecond
)

// Runner is the part of the machine that Run uses.
type Runner interface {
	Run(ctx context.Context, c sys.Command) (sys.Result, error)
	Locked(name string) bool
}

// Run runs a tool that changes accounts, and returns an error with its output if it fails. The tools give up if another
// program holds a lock on the account files, so Run retries for up to lockTimeout.
func Run(ctx context.Context, m Runner, stdin []byte, argv ...string) error {
	deadline := time.Now().Add(lockTimeout)
	for wasFree := false; ; {
		// A killed tool would leave its lock behind.
		r, err := m.Run(ctx, sys.Command{Argv: argv, Stdin: stdin, OutlivesAgent: true})
		if err != nil || r.ExitCode == 0 {
			return err
		}

		err = fmt.Errorf("%s failed (status %d): %s", argv[0], r.ExitCode, strings.TrimSpace(r.Stderr))

		// The shadow tools report a lock as "cannot lock". BusyBox locks by creating a file such as /etc/passwd+.
		if !strings.Contains(r.Stderr, "cannot lock") && !strings.Contains(r.Stderr, "+': File exists") {
			return err
		}

		// The lock may have been released just now, so retry once. If there is no lock twice in a row, the cause is something
		// else, such as a full disk.
		lock := findLock(m)
		if lock == "" && wasFree {
			return err
		}

		wasFree = lock == ""
		if time.Now().After(deadline) {
			return fmt.Errorf("%w; remove %s if no program uses it", err, lock)
		}

		if !sleep.For(ctx, lockRetry) {
			return fmt.Errorf("%w; stopped waiting: %w", err, context.Cause(ctx))
		}
	}
}

// findLock returns a lock of the shadow tools, the C library or BusyBox that is held, or "".
func findLock(m Runner) string {
	for _, file := range []string{"passwd", "shadow", "group", "gshadow", "sub[ug]id"} {
		for _, suffix := range []string{".lock", "+"} {
			if names, _ := filepath.Glob("/etc/" + file + suffix); len(names) > 0 { // the pattern is valid
				return names[0]
			}
		}
	}

	if m.Locked("/etc/.pwd.lock") {
		return "/etc/.pwd.lock"
	}

	return ""
}
