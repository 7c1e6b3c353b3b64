package system

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const noTrustStore = "no known trust store exists"

// relinkSettle is how long update-ca-certificates --fresh may need to make its links again.
const relinkSettle = 30 * time.Second

// trustStore is the layout of a family of distributions.
type trustStore struct {
	name    string
	signs   []string // paths that exist with this layout
	anchors string   // the directory of local certificates
	update  string   // the command that makes the bundle
	bundle  string
}

func trustStores() []trustStore {
	const local, bundle = "/usr/local/share/ca-certificates", "/etc/ssl/certs/ca-certificates.crt"
	return []trustStore{
		{"redhat", []string{"/etc/pki/ca-trust/source", "/usr/bin/update-ca-trust"},
			"/etc/pki/ca-trust/source/anchors", "update-ca-trust extract", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem"},
		{"arch", []string{"/etc/ca-certificates/trust-source", "/usr/bin/update-ca-trust"},
			"/etc/ca-certificates/trust-source/anchors", "update-ca-trust extract",
			"/etc/ca-certificates/extracted/tls-ca-bundle.pem"},
		{"suse", []string{"/etc/pki/trust", "/var/lib/ca-certificates"},
			"/etc/pki/trust/anchors", "update-ca-certificates", "/var/lib/ca-certificates/ca-bundle.pem"},
		{"alpine", []string{
			"/etc/alpine-release",
			"/usr/sbin/update-ca-certificates",
		}, local, "update-ca-certificates", bundle},
		{"debian", []string{
			"/etc/ca-certificates.conf",
			"/usr/sbin/update-ca-certificates",
		}, local, "update-ca-certificates", bundle},
	}
}

// debianLink returns the link by which Debian offers a certificate to programs that do not read the bundle.
func debianLink(id string) string { return "/etc/ssl/certs/muster-" + fileName(id) + ".pem" }

func trustTriggers(id string) []string {
	names := []string{debianLink(id)}
	for _, s := range trustStores() {
		names = append(names, s.bundle)
	}

	return names
}

// detectTrustStore returns nil if the machine has none.
func detectTrustStore() (*trustStore, error) {
stores:
	for _, s := range trustStores() {
		for _, sign := range s.signs {
			if found, err := exists(sign); err != nil {
				return nil, err
			} else if !found {
				continue stores
			}
		}

		return &s, nil
	}

	return nil, nil
}

// Provider implements resource.Detector.
func (certificateType) Provider(context.Context) resource.Provider {
	s, err := detectTrustStore()
	if err != nil {
		return resource.Provider{Reason: err.Error()}
	}

	if s == nil {
		return resource.Provider{Reason: noTrustStore}
	}

	return resource.Provider{Name: s.name, Reason: strings.Join(s.signs, " and ") + " exist"}
}

func (s *trustStore) anchor(id string) textfile.Part {
	return textfile.Part{Path: path.Join(s.anchors, "muster-"+fileName(id)+".crt")}
}

func (s *trustStore) trusts(certificate []byte) (bool, error) {
	data, err := os.ReadFile(s.bundle)
	for block, rest := pem.Decode(data); block != nil && err == nil; block, rest = pem.Decode(rest) {
		if bytes.Equal(block.Bytes, certificate) {
			return true, nil
		}
	}

	return false, sys.UnlessMissing(err)
}

type certificates struct{ machine }

// pendingUpdate returns a note that exists from just before a certificate changes until the bundle is rebuilt. After an
// interruption, nothing else would show that a deleted certificate is still trusted.
func pendingUpdate(id string) textfile.Part {
	return textfile.Part{Path: "certificate-" + fileName(id), Private: true}
}

func (k certificates) Parts(_ context.Context, id string, _ *resourcetype.Certificate) ([]textfile.Part, error) {
	s, err := detectTrustStore()
	if s == nil {
		return nil, err
	}

	return []textfile.Part{s.anchor(id)}, nil
}

// Current implements textfile.Live. It returns a nonempty string while the bundle still has to be rebuilt.
func (k certificates) Current(_ context.Context, id string) (string, error) {
	f, err := k.Get(pendingUpdate(id))
	return string(f.Data), err
}

// Revert implements textfile.Live, and is also how Plan applies a change. It calls writeFile to change the certificate,
// and rebuilds the machine's trust bundle. The pendingUpdate note exists meanwhile, so that an interruption shows up as
// a difference.
//
// A note is a private file of the agent.
func (k certificates) Revert(ctx context.Context, id, _ string, writeFile func() error) error {
	store, err := detectTrustStore()

	// The machine has no trust store, or detecting it failed.
	if store == nil {
		return err
	}

	old, err := k.notePending(ctx, store, id)
	if err != nil {
		return err
	}

	if err := writeFile(); err != nil {
		return err
	}

	if store.name == "debian" { // its tool computes hashes and runs hooks only for new links, and leaves dangling ones
		if err := k.Put(ctx, textfile.Part{Path: debianLink(id)}, textfile.File{}); err != nil {
			return err
		}
	}

	if err := k.rebuildBundle(ctx, store, id, old); err != nil {
		return err
	}

	unlinked, err := store.lacksLink(id)
	if unlinked { // a dangling or deleted link HASH.0 would hide another authority with the same subject
		err = k.run(ctx, "openssl", "rehash", path.Dir(debianLink(id)))
	}

	if err != nil {
		return err
	}

	// Writing the zero File deletes the note.
	return k.Put(ctx, pendingUpdate(id), textfile.File{})
}

// notePending writes the pendingUpdate note, and returns the certificate that is about to be replaced, or "". The note
// keeps that certificate, so that a later attempt can still verify its removal.
func (k certificates) notePending(ctx context.Context, store *trustStore, id string) (string, error) {
	note, noteErr := k.Get(pendingUpdate(id))
	anchor, anchorErr := k.Get(store.anchor(id))
	if err := errors.Join(noteErr, anchorErr); err != nil {
		return "", err
	}

	old := cmp.Or(firstCertificate(note.Data), firstCertificate(anchor.Data))
	return old, k.Put(ctx, pendingUpdate(id), textfile.Regular("pending\n"+old, 0o600))
}

// rebuildBundle runs the distribution's tool, and verifies that it has dropped the certificate old if that was removed.
// The certificate may stay in a rewritten bundle, because another file can provide it too.
func (k certificates) rebuildBundle(ctx context.Context, store *trustStore, id, old string) error {
	before, _ := os.Stat(store.bundle) // nil if there is no bundle yet
	if err := k.run(ctx, strings.Fields(store.update)...); err != nil {
		return err
	}

	after, err := os.Stat(store.bundle)
	if err != nil || before == nil || !os.SameFile(before, after) || !before.ModTime().Equal(after.ModTime()) {
		return sys.UnlessMissing(err)
	}

	// Debian's tool keeps the old bundle if the new one would be empty.
	if store.name == "debian" && !hasDebianAuthorities(store.anchors) {
		return k.Put(ctx, textfile.Part{Path: store.bundle}, textfile.Regular("", 0o644))
	}

	anchor, err := k.Get(store.anchor(id))
	if err != nil || old == "" || firstCertificate(anchor.Data) == old {
		return err
	}

	block, _ := pem.Decode([]byte(old)) // firstCertificate has encoded it
	if trusted, err := store.trusts(block.Bytes); err != nil || !trusted {
		return err
	}

	return fmt.Errorf("%s still has the certificate, because %s did not rewrite it: check that tool",
		store.bundle, store.update)
}

// hasDebianAuthorities reports whether update-ca-certificates has any certificate to put in the bundle. local is the
// directory of the local certificates. If in doubt, it returns true.
func hasDebianAuthorities(local string) bool {
	selection, err := os.ReadFile("/etc/ca-certificates.conf")
	found := err != nil
	for line := range strings.Lines(string(selection)) {
		// Comments and deselected certificates, which start with # and !, name no file.
		info, err := os.Stat("/usr/share/ca-certificates/" + strings.TrimSpace(line))
		found = found || (err == nil && !info.IsDir())
	}

	err = filepath.WalkDir(local+"/", func(name string, entry fs.DirEntry, err error) error {
		found = found || (err == nil && (strings.HasSuffix(name, ".crt") || entry.Type() == fs.ModeSymlink))
		return err
	})

	return found || sys.UnlessMissing(err) != nil
}

func (s *trustStore) lacksLink(id string) (bool, error) {
	if s.name != "debian" {
		return false, nil
	}

	found, err := exists(debianLink(id))
	return !found && err == nil, err
}

func (k certificates) Read(_ context.Context, id string) (resource.State, error) {
	s, err := detectTrustStore()
	if s == nil {
		return resource.State{"present": false}, err
	}

	f, err := k.Get(s.anchor(id))
	return resource.State{"present": f.Exists, "content": firstCertificate(f.Data)}, err
}

// firstCertificate returns the first block of a file if it is a certificate, without the text or keys around it.
func firstCertificate(data []byte) string {
	if block, _ := pem.Decode(data); block != nil && block.Type == "CERTIFICATE" {
		return string(pem.EncodeToMemory(block))
	}

	return ""
}

// Verify implements textfile.Verifier. If package x509 rejects the certificate, OpenSSL must accept it. Debian's tool
// copies anything into the bundle, and one unreadable certificate makes the whole bundle unusable.
func (k certificates) Verify(ctx context.Context, a *resourcetype.Certificate) error {
	block, _ := pem.Decode([]byte(a.Content))
	if a.Ensure == resource.Absent {
		return nil
	}

	if _, err := x509.ParseCertificate(block.Bytes); err == nil {
		return nil
	}

	if _, err := k.Run(ctx, sys.Command{
		Argv:  []string{"openssl", "x509", "-noout"},
		Stdin: pem.EncodeToMemory(block),
	}); err != nil {
		return fmt.Errorf("content is an unusual certificate, which openssl must accept: %w", err)
	}

	return nil
}

// Plan implements textfile.Kind. It returns how a CA certificate differs from its desired state, and a function that
// removes the difference. The certificate is in the desired state if its file has the declared content and the
// machine's trust bundle includes it. If the distribution's tool does not add it to the bundle, the returned function
// restores the previous file and fails.
func (k certificates) Plan(
	ctx context.Context, id string, want *resourcetype.Certificate,
) (resource.Diff, func() error, error) {
	store, err := detectTrustStore()
	if store == nil {
		return textfile.Presence(want.Ensure, false), func() error {
			return errors.New(noTrustStore + ": add the package ca-certificates")
		}, err
	}

	// Revert changes the file and rebuilds the bundle. The zero File deletes the certificate.
	write := func(f textfile.File) error {
		return k.Revert(ctx, id, "", func() error { return k.Put(ctx, store.anchor(id), f) })
	}
	f, fileErr := k.Get(store.anchor(id))

	// pending is not empty if an earlier change was interrupted before the bundle was rebuilt.
	pending, err := k.Current(ctx, id)
	if err = cmp.Or(fileErr, err); err != nil || want.Ensure == resource.Absent {
		return textfile.Presence(want.Ensure, f.Exists || pending != ""), func() error { return write(textfile.File{}) }, err
	}

	// The attributes were validated, so the content has a PEM block.
	block, _ := pem.Decode([]byte(want.Content))
	wanted := rootFile(firstCertificate([]byte(want.Content)), 0o644)
	trusted, err := store.trusts(block.Bytes)
	unlinked, linkErr := store.lacksLink(id)
	diff := textfile.Presence(want.Ensure, f.Exists)
	switch observed := firstCertificate(f.Data); {
	case !f.Exists:
	case observed != string(wanted.Data):
		diff.Add("content", want.Content, textfile.Clip(observed))
	case !trusted || pending != "":
		diff = textfile.Ineffective(store.bundle + " is not up to date")
	case unlinked:
		diff = textfile.Ineffective(debianLink(id) + " is missing")
		diff.Settle = relinkSettle
	default:
		diff = compareFile(store.anchor(id), f, wanted)
	}

	return diff, func() error {
		if err := write(wanted); err != nil {
			return err
		}

		if trusted, err := store.trusts(block.Bytes); err != nil || trusted {
			return err
		}

		return errors.Join(fmt.Errorf("%s left the certificate out of %s: it must be an authority, and not be distrusted",
			store.update, store.bundle), write(f))
	}, cmp.Or(err, linkErr)
}
