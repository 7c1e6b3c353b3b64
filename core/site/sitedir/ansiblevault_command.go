package sitedir

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Vault decrypts with ansible-vault, and remembers the results. Muster itself never reads the password.
type Vault struct {
	ctx        context.Context
	dir        string
	mayPrompt  bool
	plaintexts map[string][]byte // by resourcetype.VaultKey
}

// NewVault returns a Vault that finds passwords in the way that the projects in the site's directory dir do. If
// mayPrompt is set, ansible-vault may ask for a password on the terminal.
func NewVault(ctx context.Context, dir string, mayPrompt bool) *Vault {
	return &Vault{ctx: ctx, dir: dir, mayPrompt: mayPrompt, plaintexts: map[string][]byte{}}
}

// plaintext returns the plaintext of c. Starting ansible-vault is slow, so the same run also decrypts the ciphertexts
// in upcoming that belong to the same project. upcoming must include c.
func (v *Vault) plaintext(c ciphertext, upcoming []ciphertext) ([]byte, error) {
	if plaintext, ok := v.plaintexts[resourcetype.VaultKey(c.text)]; ok {
		return plaintext, nil
	}

	// ansible-vault can only print one file, so it decrypts copies in place. Keep them in memory if possible.
	scratch, err := os.MkdirTemp("/dev/shm", "muster-vault-")
	if err != nil {
		if scratch, err = os.MkdirTemp("", "muster-vault-"); err != nil {
			return nil, err
		}
	}

	defer os.RemoveAll(scratch)

	project := treeTop().FindString(c.file)
	var copies []string
	sources := map[string]string{}
	for _, other := range upcoming {
		key := resourcetype.VaultKey(other.text)
		name := filepath.Join(scratch, key)
		_, isKnown := v.plaintexts[key]
		if isKnown || sources[name] != "" || treeTop().FindString(other.file) != project {
			continue
		}

		if err := os.WriteFile(name, other.text, 0o600); err != nil {
			return nil, err
		}

		copies = append(copies, name)
		sources[name] = other.file
	}

	dir := filepath.Join(v.dir, project)
	failure := v.run(dir, copies)
	for _, name := range copies {
		plaintext, err := os.ReadFile(name)
		if err != nil {
			return nil, err
		}

		// ansible-vault stops at the first file that it cannot decrypt.
		key := filepath.Base(name)
		if resourcetype.VaultKey(plaintext) == key {
			return nil, fmt.Errorf("cannot decrypt %s: %s", sources[name], failureReason(dir, failure))
		}

		if failure == nil { // otherwise the file may be incomplete
			v.plaintexts[key] = plaintext
		}
	}

	return v.plaintexts[resourcetype.VaultKey(c.text)], failure
}

// run decrypts files in place, with the configuration of the project in dir.
func (v *Vault) run(dir string, files []string) error {
	cmd := exec.CommandContext(v.ctx, "ansible-vault", append([]string{"decrypt"}, files...)...)
	cmd.Dir = dir
	cmd.WaitDelay = time.Second

	// An interrupt lets a prompt restore the terminal. The variables keep new files out of the project's tree.
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.Env = append(cmd.Environ(), "ANSIBLE_LOG_PATH="+os.DevNull, "PYTHONDONTWRITEBYTECODE=1")
	if !v.mayPrompt {
		cmd.SysProcAttr = withoutTerminal()
	}

	_, err := cmd.Output()
	return err
}

var missingPasswordFile = pattern.Lazy(`(?s)password\s+file\s.*\swas\s+not\s+found`)

// failureReason explains why ansible-vault has failed in dir. It never quotes the output, which may include whatever a
// password script has printed.
func failureReason(dir string, err error) string {
	const remedy = "set ANSIBLE_VAULT_PASSWORD_FILE to the absolute path of a file with the password"
	failed, hasRun := errors.AsType[*exec.ExitError](err)
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return "ansible-vault is not installed on this machine: install ansible-core"
	case !hasRun:
		return fmt.Sprint("ansible-vault did not run: ", err)
	case bytes.Contains(failed.Stderr, []byte("EOFError")):
		return "there is no Vault password, and no terminal to ask for it: " + remedy
	case missingPasswordFile().Match(failed.Stderr):
		return "the Vault password file does not exist: create the file that ansible.cfg names, or " + remedy
	case bytes.Contains(failed.Stderr, []byte("Decryption failed")):
		return "the Vault password is wrong, or the file needs another vault ID: check the password, or list several in " +
			"ANSIBLE_VAULT_IDENTITY_LIST"
	}

	return "ansible-vault has failed: to see why, run ansible-vault view on the file in " + dir
}
