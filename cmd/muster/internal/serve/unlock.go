package serve

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/internal/sleep"
)

// defineUnlock registers the settings that encrypt the node's keys.
func (c *config) defineUnlock(s *settings) {
	s.StringVar(&c.UnlockCommand, "unlock-command", "", "shell `command` that prints the secret with which this "+
		"node's keys are encrypted on disk; the node is not ready until the command succeeds (default: no encryption)")
	s.StringVar(&c.PreviousUnlockCommand, "previous-unlock-command", "", "shell `command` that prints the old secret, "+
		"for one start after you change or remove --unlock-command")
	s.check(func() error { return c.checkNoSecretsInData(s) })
}

// checkNoSecretsInData refuses a configuration with --unlock-command in which a copy of the data directory would still
// contain a password or a key in plaintext.
func (c *config) checkNoSecretsInData(s *settings) error {
	if c.UnlockCommand == "" {
		return nil
	}

	var errs []error
	if _, err := os.Stat(c.passwordFile()); err == nil {
		errs = append(errs, fmt.Errorf("--unlock-command does not protect the administrator's password in %s: "+
			"store the password elsewhere, and delete the file", c.passwordFile()))
	}

	mayCreateCluster := !c.isMember() && (c.Join == "" || c.usesJoinSecret())
	if mayCreateCluster && c.AdminPasswordFile == "" {
		errs = append(errs, errNoAdminPasswordFile)
	}

	s.VisitAll(func(f *pflag.Flag) {
		namesSecret := strings.HasSuffix(f.Name, "-file") || f.Name == "http-key"
		if namesSecret && isFileIn(c.Data, f.Value.String()) {
			errs = append(errs, fmt.Errorf("--unlock-command does not protect --%s %s: move it out of the data directory",
				f.Name, f.Value))
		}
	})

	return errors.Join(errs...)
}

var errNoAdminPasswordFile = errors.New("--unlock-command needs --admin-password-file for a new cluster, " +
	"because a generated password would be written to the data directory in plaintext")

// isFileIn reports whether a file exists below a directory, following symbolic links.
func isFileIn(dir, file string) bool {
	dirInfo, err := os.Stat(dir)
	if err != nil || file == "" {
		return false
	}

	path, err := filepath.Abs(file)
	if err != nil {
		return false
	}

	path, err = filepath.EvalSymlinks(path)
	if err != nil {
		return false
	}

	for path != filepath.Dir(path) {
		path = filepath.Dir(path)
		if info, err := os.Stat(path); err == nil && os.SameFile(info, dirInfo) {
			return true
		}
	}

	return false
}

// Pauses between two attempts to unlock the node's keys.
const (
	minUnlockPause = 250 * time.Millisecond
	maxUnlockPause = 30 * time.Second
)

// unlock runs the unlock commands until their secrets fit the node's keys, or until ctx ends. It doesn't give up,
// because the service that a command asks may start later than this node, for example after a power failure.
func (m *server) unlock(ctx context.Context) (pki.Dir, error) {
	for pause := minUnlockPause; ; pause = min(2*pause, maxUnlockPause) {
		keys, err := m.cfg.tryUnlock(ctx)

		// Without a command, nothing would be different the next time.
		if err == nil || errors.Is(err, pki.ErrLocked) || ctx.Err() != nil {
			return keys, err
		}

		m.log.Error("the node's keys are locked; retrying", "error", err, "in", pause.String())
		m.handler.Store(unavailable("this node cannot unlock its keys: see its log"))
		if m.cfg.waiting != nil {
			m.cfg.waiting("Waiting for the unlock command")
		}

		if !sleep.For(ctx, pause) {
			return keys, err
		}
	}
}

// tryUnlock runs the unlock commands once, and returns the directory of the node's keys with their secrets. It changes
// no file.
func (c config) tryUnlock(ctx context.Context) (pki.Dir, error) {
	secret, err := pki.RunUnlockCommand(ctx, c.UnlockCommand)
	if err != nil {
		return pki.Dir{}, fmt.Errorf("--unlock-command: %w", err)
	}

	keys := cluster.KeyDir(c.clusterDir(), secret)

	// The secret is about to encrypt the keys for the first time. If the command's output varies, for example because it
	// includes a timestamp, the keys would be lost at the next start.
	if encrypted, err := keys.Check(); secret != nil && (!encrypted || err != nil) {
		again, err := pki.RunUnlockCommand(ctx, c.UnlockCommand)
		if err != nil {
			return pki.Dir{}, fmt.Errorf("--unlock-command: %w", err)
		}

		if !secret.Equal(again) {
			return pki.Dir{}, errors.New("--unlock-command: its output differs each time: make it print only the secret")
		}
	}

	if keys.Previous, err = pki.RunUnlockCommand(ctx, c.PreviousUnlockCommand); err != nil {
		return pki.Dir{}, fmt.Errorf("--previous-unlock-command: %w", err)
	}

	_, err = keys.Check()
	return keys, err
}
