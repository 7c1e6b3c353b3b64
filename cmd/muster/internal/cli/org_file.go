package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/client/sitedir"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

func organizationExport() command {
	return command{
		use:   "export ORGANIZATION",
		short: "Export an organization to one file, to move or copy it",
		run:   exportOrganization,
		raw:   true,
		long: `Export a consistent copy of an organization to one file, including its configuration, files,
settings and group members. Machines, change history, drift, API keys and tokens are not exported.
You must be an administrator of the organization.

Secrets are exported only if you encrypt them with --passphrase-file or --recipient. The file is
created with mode 0600 after it is complete and verified.

The file is an archive with the layout of muster comodit export, and you can unpack it with tar
--zstd -xf. To manage the configuration in Git instead, use muster export.`,
		example: "  muster org export acme --file acme.muster --passphrase-file /run/pass\n" +
			"  muster org export acme --file acme.muster --recipient age1...",
		flags: func(f *pflag.FlagSet) {
			f.StringP("file", "f", "", "`FILE` to write or replace; - writes to standard output")
			f.String("passphrase-file", "",
				"encrypt the secrets with the passphrase in this `FILE`, which needs at least 12 characters")
			f.StringArray("recipient", nil, "encrypt the secrets for this age public `KEY`; may be repeated")
		},
	}
}

// exportOrganization downloads an organization as one archive to the path in --file, which is written only if the
// archive is complete. Secrets are included only if a passphrase or recipients are specified to encrypt them.
func exportOrganization(s *session) (err error) {
	path := s.text("file")
	request := spec.ExportRequest{Recipients: s.list("recipient")}
	if path == "" {
		return usagef("the output file is missing: pass --file FILE")
	}

	if file := s.text("passphrase-file"); file != "" {
		if request.Passphrase, err = readSecret(file); err != nil {
			return err
		}
	}

	omittedSecrets := 0
	err = s.writeOutput(path, func(f *os.File) error {
		progress := s.meter(f, "received")
		err := s.cl.ExportOrganization(s.ctx, s.args[0], request, progress)
		progress.end()
		if err != nil {
			return err
		}

		if omittedSecrets, err = checkArchive(f); err != nil {
			return fmt.Errorf("the file is incomplete, and was deleted: %w", err)
		}

		return nil
	})
	if err != nil {
		return err
	}

	if omittedSecrets > 0 {
		s.note("%d secrets are not in the file: pass --passphrase-file or --recipient to include them", omittedSecrets)
	}

	_, err = fmt.Fprintln(s.w, path)
	return err
}

// checkArchive reads an organization's archive to the end, to verify that it is complete, and then rewinds f. It
// returns the number of secrets that the archive omits.
func checkArchive(f *os.File) (omittedSecrets int, err error) {
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return 0, fmt.Errorf("reading the file: %w", err)
	}

	r, err := archive.NewReader(f)
	if err != nil {
		return 0, err
	}

	defer r.Close()
	for {
		file, err := r.Next()
		if errors.Is(err, io.EOF) {
			_, err = f.Seek(0, io.SeekStart)
			return omittedSecrets, err
		}

		if err != nil {
			return 0, err
		}

		// A sealed archive includes its secrets in encrypted form, so none are omitted.
		if r.Manifest.Sealed || !archive.IsDocument(file.Name) {
			continue
		}

		doc, err := ordered.DecodeObject(file.Content)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", file.Name, err)
		}

		omittedSecrets += len(archive.MaskedFields("", doc))
	}
}

// openArchive opens an organization's archive for import, and verifies that it is complete. If path is a directory, it
// packs the directory into a temporary archive. The caller must call closeFile, which also deletes that archive.
func (s *session) openArchive(path string) (f *os.File, closeFile func(), err error) {
	info, err := os.Stat(path)
	if err == nil && !info.IsDir() {
		f, err = os.Open(path)
		closeFile = func() { _ = f.Close() }
	}

	if err != nil {
		return nil, nil, usageError(fmt.Errorf("reading the file: %w", err))
	}

	// No file was opened, so path is a directory.
	if f == nil {
		tree, err := sitedir.Read(path)
		if err != nil {
			return nil, nil, usageError(err)
		}

		s.noteWarnings(tree.UnusedParts())
		if f, err = os.CreateTemp("", "muster-import-*"); err != nil { // mode 0600
			return nil, nil, fmt.Errorf("packing the directory: %w", err)
		}

		closeFile = func() {
			_ = f.Close()
			_ = os.Remove(f.Name())
		}

		if err := tree.Pack(f); err != nil {
			closeFile()
			return nil, nil, fmt.Errorf("packing the directory: %w", err)
		}
	}

	if _, err := checkArchive(f); err != nil {
		closeFile()
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}

	return f, closeFile, nil
}

func organizationImport() command {
	return command{
		use:   "import FILE",
		short: "Create an organization from an exported file or directory",
		route: "organizations.import",
		extra: 1,
		run:   importOrganization,
		long: `Create an organization from a file that muster org export wrote on this cluster or another one. FILE
can also be an unpacked export, or a directory that muster comodit export wrote. You must be a
cluster administrator.

The organization is invisible until the import is complete, and is deleted if the import fails. It
gets new IDs and access keys. Group members are matched by user name, and unknown names become
invitations. The command lists any secrets that are missing from the file or can't be decrypted, so
that you can set them again.`,
		example: "  muster org import acme.muster --passphrase-file /run/pass\n" +
			"  muster org import acme.muster --name acme-copy\n  muster org import ./acme",
		flags: func(f *pflag.FlagSet) {
			f.String("name", "", "`NAME` of the new organization (default: the name in the file)")
			f.String("passphrase-file", "", "decrypt the secrets with the passphrase in this `FILE`")
			f.String("identity-file", "", "decrypt the secrets with the age private key in this `FILE`")
		},
	}
}

// importOrganization creates an organization from an archive or a directory. The secrets in it are decrypted with
// --passphrase-file or --identity-file. It reports the secrets that were not imported and the objects that were paused.
func importOrganization(s *session) (err error) {
	passphraseFile := s.text("passphrase-file")
	identityFile := s.text("identity-file")
	key := ""
	if passphraseFile != "" && identityFile != "" {
		return usagef("pass --passphrase-file or --identity-file, not both")
	}

	// At most one of the two is set.
	if keyFile := passphraseFile + identityFile; keyFile != "" {
		if key, err = readSecret(keyFile); err != nil {
			return err
		}
	}

	if identityFile != "" {
		key = identityOf(key)
	}

	f, closeFile, err := s.openArchive(s.args[0])
	if err != nil {
		return err
	}

	defer closeFile()

	info, err := f.Stat()
	if err != nil {
		return fmt.Errorf("reading the file: %w", err)
	}

	progress := s.meter(io.Discard, "sent")
	result, err := s.cl.ImportOrganization(s.ctx, io.TeeReader(f, progress), info.Size(),
		client.WithName(s.text("name")), client.Unseal(key))
	progress.end()
	if err != nil {
		return err
	}

	if s.whole() {
		return s.printValue(result)
	}

	doc, err := json.Marshal(result)
	if err != nil {
		return fmt.Errorf("printing: %w", err)
	}

	if result.LeftOutCount > 0 {
		s.note("%d secrets were omitted (this count may include a quota); set them again:", result.LeftOutCount)
		for _, name := range slices.Sorted(slices.Values(result.LeftOut)) {
			s.note("  %s", name)
		}
	}

	s.notePaused(result.Paused)
	return s.printOne(doc, columns("NAME", "organization", "UUID", "uuid", "LEFT OUT", "leftOutCount"))
}

// notePaused says which objects of a copied organization are paused, and how to start them.
func (s *session) notePaused(paths []string) {
	if len(paths) > 0 {
		s.note("paused, so that the copy does not act like the original: %s", oneLine(strings.Join(paths, ", ")))
		s.note("to start them, pass --paused=false to muster workflow edit or muster notification edit; for a webhook, " +
			"run: echo 'paused: false' | muster api PUT organizations/{org}/webhooks/NAME -f -")
	}
}

// identityOf returns the key in a file of age-keygen, without the comments.
func identityOf(text string) string {
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "AGE-SECRET-KEY-") {
			return line
		}
	}

	return text
}
