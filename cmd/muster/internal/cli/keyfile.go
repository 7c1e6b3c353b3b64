package cli

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/seal"
)

// passphraseFlags adds the flags for a passphrase, which comes from a file or a file descriptor.
func passphraseFlags(f *pflag.FlagSet, help string) {
	f.String("passphrase-file", "", "`FILE` that contains the passphrase "+help)
	f.Int("passphrase-fd", -1, "read the passphrase from the open file descriptor with this `NUMBER`")
}

func keyFileFlags(f *pflag.FlagSet, help string) {
	f.String("key-file", "", "`FILE` written by muster cluster key export"+help)
	passphraseFlags(f, "of the key file, if it is encrypted")
}

// hasPassphrase reports whether a flag names a passphrase.
func (s *session) hasPassphrase() bool {
	return s.text("passphrase-file") != "" || s.cmd.Flags().Changed("passphrase-fd")
}

// passphrase reads a passphrase from --passphrase-file or --passphrase-fd, or else asks for it on the terminal. If
// isNew is set, it asks twice to catch typos.
func (s *session) passphrase(isNew bool) (string, error) {
	path := s.text("passphrase-file")
	fd, err := s.cmd.Flags().GetInt("passphrase-fd")
	switch {
	case err != nil:
		return "", err
	case path != "" && fd >= 0:
		return "", usagef("pass --passphrase-file or --passphrase-fd, not both")
	case path != "":
		return readSecret(path)
	case fd >= 0:
		f := os.NewFile(uintptr(fd), "passphrase")
		if f == nil {
			return "", usagef("--passphrase-fd %d is not an open file descriptor", fd)
		}

		// Read from the descriptor without printing a prompt.
		pass, err := askSecret(s.ctx, io.LimitReader(f, 4096), io.Discard, "")
		if err = errors.Join(err, f.Close()); err != nil {
			return "", usageError(fmt.Errorf("reading the passphrase from descriptor %d: %w", fd, err))
		}

		if pass == "" {
			return "", usagef("there is no passphrase on descriptor %d", fd)
		}

		return pass, nil
	case !output.IsTerminal(s.cmd.InOrStdin()):
		return "", usagef("a passphrase is needed: pass --passphrase-file or --passphrase-fd, or run the command in a " +
			"terminal to type it")
	}

	pass, err := askSecret(s.ctx, s.cmd.InOrStdin(), s.cmd.ErrOrStderr(), "Passphrase")
	if err != nil || !isNew {
		return pass, err
	}

	again, err := askSecret(s.ctx, s.cmd.InOrStdin(), s.cmd.ErrOrStderr(), "Repeat the passphrase")
	if err != nil {
		return "", err
	}

	if again != pass {
		return "", usagef("the passphrases do not match: nothing was written")
	}

	return pass, nil
}

// keyFile reads a file of cluster keys, which may be encrypted with a passphrase. It returns nil for the path "".
func (s *session) keyFile(path string) (*seal.Keyring, error) {
	if path == "" {
		if s.hasPassphrase() {
			return nil, usagef("a passphrase is used only to decrypt a key file: pass --key-file, too")
		}

		return nil, nil
	}

	text, err := os.ReadFile(path)
	if err != nil {
		return nil, usageError(fmt.Errorf("reading the file of cluster keys: %w", err))
	}

	var ring *seal.Keyring
	switch {
	case seal.IsEncrypted(text):
		var pass string
		if pass, err = s.passphrase(false); err != nil {
			return nil, err
		}

		ring, err = seal.DecryptKeyring(text, pass)
	case s.hasPassphrase():
		return nil, usagef("%s is not encrypted: omit the passphrase", path)
	default:
		ring, err = seal.ParseKeyring(text)
	}

	if err != nil {
		return nil, usageError(fmt.Errorf("%s: %w", path, err))
	}

	return ring, nil
}
