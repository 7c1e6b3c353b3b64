package repos

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/resourcetype/aptsource"
)

// keyring is a dialect that trusts keys for all its repositories, so that the agent must import and delete them.
type keyring interface {
	// keysIn returns the names of the keys in a file.
	keysIn(ctx context.Context, file string) ([]string, error)
	// trusted returns the names of the machine's keys.
	trusted(ctx context.Context) ([]string, error)
	trust(ctx context.Context, file string, keys []string) error
	distrust(ctx context.Context, key string) error
}

func (e entries) keyDigest(s aptsource.Source) (string, error) {
	sum := sha256.New()
	for _, file := range s.KeyFiles() {
		text, err := pkgmgr.ReadFile(e.sys, file)
		if err != nil {
			return "", err
		}

		sum.Write([]byte(text))
	}

	return hex.EncodeToString(sum.Sum(nil)), nil
}

// importKeys makes the machine trust the keys of a source, and returns the comment lines that record this in its entry.
// ours lists the keys that the agent imported earlier. added lists the keys that are new to the machine. It is valid
// even after an error, so that the caller can delete them again.
func (e entries) importKeys(
	ctx context.Context, s aptsource.Source, ours []string,
) (comments string, added []string, err error) {
	ring, ok := e.dialect.(keyring)
	if !ok || len(s.KeyFiles()) == 0 {
		return "", nil, nil
	}

	trusted, err := ring.trusted(ctx)
	if err != nil {
		return "", nil, err
	}

	// A key that the machine trusted on its own is not recorded as imported, so the agent never deletes it.
	isTrusted := func(key string) bool { return slices.Contains(trusted, key) }
	isMachineKey := func(key string) bool { return isTrusted(key) && !slices.Contains(ours, key) }

	var imported []string
	for _, file := range s.KeyFiles() {
		keys, err := ring.keysIn(ctx, file)
		if err != nil {
			return "", added, fmt.Errorf("read the key in %s: %w", file, err)
		}

		added = append(added, slices.DeleteFunc(slices.Clone(keys), isTrusted)...)
		imported = append(imported, slices.DeleteFunc(slices.Clone(keys), isMachineKey)...)
		if err := ring.trust(ctx, file, keys); err != nil {
			return "", added, fmt.Errorf("import the key in %s: %w", file, err)
		}
	}

	digest, err := e.keyDigest(s)
	lines := []string{
		noteSignedBy + s.Option(aptsource.SignedBy),
		noteDigest + digest,
		noteImported + strings.Join(imported, " "),
	}

	return strings.Join(lines, "\n") + "\n", added, err
}

func (e entries) deleteKeys(ctx context.Context, keys []string) error {
	ring, ok := e.dialect.(keyring)
	if !ok || len(keys) == 0 {
		return nil
	}

	if err := pkgmgr.Wait(ctx, e.sys, e.manager, e.lockWait); err != nil {
		return err
	}

	trusted, err := ring.trusted(ctx)
	for _, key := range trusted {
		if slices.Contains(keys, key) {
			err = errors.Join(err, ring.distrust(ctx, key))
		}
	}

	return err
}

var primaryKey = regexp.MustCompile(`(?m)^pub:.*\n(?:rvk:.*\n)*fpr:+([0-9A-F]{40,}):`)

// fingerprints returns the primary keys that gpg lists.
func fingerprints(ctx context.Context, s System, args ...string) (keys []string, err error) {
	r, err := pkgmgr.Query(ctx, s,
		append([]string{"gpg", "--batch", "--no-options", "--with-colons", "--trust-model=always"}, args...)...)
	for _, match := range primaryKey.FindAllStringSubmatch(r.Stdout, -1) {
		keys = append(keys, match[1])
	}

	return keys, err
}

// keysIn returns short ids, by which rpm names keys.
func (z zypper) keysIn(ctx context.Context, file string) ([]string, error) {
	keys, err := fingerprints(ctx, z.sys, "--no-keyring", "--show-keys", file)
	for i, key := range keys {
		keys[i] = strings.ToLower(key[len(key)-8:])
	}

	return keys, err
}

func (z zypper) trusted(ctx context.Context) ([]string, error) {
	r, err := pkgmgr.Query(ctx, z.sys, "rpm", "-qa", "--qf", `%{VERSION}\n`, "gpg-pubkey")
	return strings.Fields(r.Stdout), err
}

func (z zypper) trust(ctx context.Context, file string, _ []string) error {
	_, err := pkgmgr.Change(ctx, z.sys, "rpm", "--import", file)
	return err
}

func (z zypper) distrust(ctx context.Context, key string) error {
	_, err := pkgmgr.Change(ctx, z.sys, "rpm", "--erase", "--allmatches", "gpg-pubkey-"+key)
	return err
}

func (p pacman) keysIn(ctx context.Context, file string) ([]string, error) {
	return fingerprints(ctx, p.sys, "--no-keyring", "--show-keys", file)
}

func (p pacman) trusted(ctx context.Context) ([]string, error) {
	r, err := pkgmgr.Query(ctx, p.sys, "pacman-conf", "GPGDir")
	if err != nil {
		return nil, err
	}

	keys, err := fingerprints(ctx, p.sys, "--homedir", strings.TrimSpace(r.Stdout), "--list-keys")
	if err != nil {
		return nil, fmt.Errorf("list the keys of pacman; if it has no keyring, run pacman-key --init: %w", err)
	}

	return keys, nil
}

func (p pacman) trust(ctx context.Context, file string, keys []string) error {
	if _, err := pkgmgr.Change(ctx, p.sys, "pacman-key", "--add", file); err != nil {
		return err
	}

	_, err := pkgmgr.Change(ctx, p.sys, append([]string{"pacman-key", "--lsign-key"}, keys...)...)
	return err
}

func (p pacman) distrust(ctx context.Context, key string) error {
	_, err := pkgmgr.Change(ctx, p.sys, "pacman-key", "--delete", key)
	return err
}

// apkKeys has a file for each key. A signature names that file.
const apkKeys = "/etc/apk/keys"

// keysIn returns the file's base name, by which apk identifies a key.
//
//nolint:unparam // it implements keyring
func (apk) keysIn(_ context.Context, file string) ([]string, error) {
	return []string{path.Base(file)}, nil
}

func (a apk) trusted(context.Context) ([]string, error) {
	if err := a.sys.MkdirAll(apkKeys); err != nil {
		return nil, err
	}

	return a.sys.ReadDir(apkKeys)
}

func (a apk) trust(_ context.Context, file string, keys []string) error {
	name := path.Join(apkKeys, keys[0])
	key, err := pkgmgr.ReadFile(a.sys, file)
	old, oldErr := pkgmgr.ReadFile(a.sys, name)
	switch {
	case err != nil || oldErr != nil || key == old:
		return errors.Join(err, oldErr)
	case old != "":
		return fmt.Errorf("%s is another key; a new key needs a new file name", name)
	}

	return a.sys.WriteFile(name, []byte(key), readable)
}

func (a apk) distrust(_ context.Context, key string) error {
	return removeFile(a.sys, path.Join(apkKeys, key))
}
