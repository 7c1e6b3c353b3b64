// Command record adds the formats of a new release to test/formats/testdata/releases. Run it in the root of the
// repository, after make build:
//
//	go run ./test/formats/record 0.2.0
//
// It never replaces a release. If a test fails on recorded files, fix the code.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/muster-hq/muster/test/formats"
)

const testdata = "test/formats/testdata"

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: go run ./test/formats/record VERSION")
		os.Exit(2)
	}

	if err := record(filepath.Join(testdata, "releases", os.Args[1])); err != nil {
		fmt.Fprintln(os.Stderr, "record:", err)
		os.Exit(1)
	}
}

func record(dir string) error {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}

	err := errors.Join(recordFields(dir), recordMessages(dir), recordInstallation(dir))
	if err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}

	return nil
}

func recordFields(dir string) error {
	source, err := formats.Load()
	if err != nil {
		return err
	}

	var list strings.Builder
	for _, field := range source.Fields() {
		fmt.Fprintln(&list, field)
	}

	return os.WriteFile(filepath.Join(dir, formats.FieldsFile), []byte(list.String()), 0o644)
}

func recordMessages(dir string) error {
	messages, err := formats.Messages()
	if err != nil {
		return err
	}

	text, err := json.MarshalIndent(messages, "", "  ")
	if err != nil {
		return err
	}

	return os.WriteFile(filepath.Join(dir, formats.MessagesFile), append(text, '\n'), 0o644)
}

func recordInstallation(dir string) error {
	bin, err := filepath.Abs("bin")
	if err != nil {
		return err
	}

	work, err := os.MkdirTemp("", "muster-record")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)

	if err := os.CopyFS(filepath.Join(work, formats.SiteDir), os.DirFS(testdata+"/site")); err != nil {
		return err
	}

	ctx := context.Background()
	installation, err := formats.Start(ctx, bin, work)
	if err != nil {
		return err
	}

	if err := errors.Join(use(ctx, installation), installation.Stop()); err != nil {
		return err
	}

	for _, name := range []string{"home", "n1/log", "n1/data/backups", formats.Host + "/log"} {
		if err := os.RemoveAll(filepath.Join(work, name)); err != nil {
			return err
		}
	}

	return formats.Pack(work, filepath.Join(dir, formats.InstallationFile))
}

// use deploys the site to a host, and saves the credentials and a backup. It leaves a data directory that has both a
// snapshot and later entries in its log.
func use(ctx context.Context, i *formats.Installation) error {
	if err := os.Mkdir(filepath.Join(i.Dir, "home"), 0o700); err != nil {
		return err
	}

	if err := os.Link(i.AdminPasswordFile(), filepath.Join(i.Dir, formats.PasswordFile)); err != nil {
		return err
	}

	if err := write(i, formats.PassphraseFile, "a passphrase for tests\n"); err != nil {
		return err
	}

	// A restore is the quickest way to get a snapshot.
	err := run(ctx, i, "apply site --yes", "backup save home/first.backup", "backup restore home/first.backup --yes")
	if err != nil {
		return err
	}

	for file, command := range map[string]string{
		formats.TokenFile:  "token create --env Prod --label tier=web --token-only",
		formats.APIKeyFile: "api-key create ci --group admin --expires never -o jsonpath={.token}",
	} {
		out, err := i.Run(ctx, command)
		if err != nil {
			return err
		}

		if err := write(i, file, out); err != nil {
			return err
		}
	}

	if err := i.StartHost(ctx, formats.Host); err != nil {
		return err
	}

	if err := sealSecret(ctx, i); err != nil {
		return err
	}

	return run(ctx, i, "apply site --yes", "backup save "+formats.BackupFile,
		"cluster key export "+formats.KeysFile+" --data n1/data --passphrase-file "+formats.PassphraseFile)
}

func run(ctx context.Context, i *formats.Installation, commands ...string) error {
	for _, command := range commands {
		if _, err := i.Run(ctx, command); err != nil {
			return err
		}
	}

	return nil
}

// sealSecret adds a sealed secret to the site, which is possible only after the organization has been created.
func sealSecret(ctx context.Context, i *formats.Installation) error {
	cmd := i.Command(ctx, "secret seal shop_key")
	cmd.Stdin = strings.NewReader(formats.Secret)
	value, err := formats.Output(cmd)
	if err != nil {
		return err
	}

	return write(i, formats.SiteDir+"/settings.yaml", "shop_key: "+value)
}

func write(i *formats.Installation, name, content string) error {
	return os.WriteFile(filepath.Join(i.Dir, name), []byte(content), 0o600)
}
