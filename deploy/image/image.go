// Package image writes Muster's container image. It needs no container runtime, and the same input gives the same
// bytes.
package image

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// user is the user and group that runs the node and owns its data directory.
const user = 65532

// Config says what an image is built from.
type Config struct {
	Version string    // of Muster; see Name
	Arch    string    // of Muster, as in GOARCH
	Muster  string    // path of the program, built for Linux
	Agent   string    // directory with the agent's packages, as deploy/build-packages writes it
	CAs     string    // file with the trusted CAs; "" selects this machine's bundle
	Created time.Time // of the image and all its files
}

// Name returns the name of the image of a version. Characters that a tag cannot have become underscores.
func Name(version string) string {
	return "muster:" + regexp.MustCompile(`[^\w.-]`).ReplaceAllString(version, "_")
}

// entry is a file of a tar archive, or a directory if its name ends in a slash.
type entry struct {
	name    string
	mode    int64
	owner   int
	content []byte
}

// Write writes the image to w as an archive for docker load, podman load and ctr images import. The archive contains a
// manifest, the image's configuration, and a single layer, and the last two are named by their digests.
func Write(w io.Writer, c Config) error {
	files, err := c.files()
	if err != nil {
		return err
	}

	var layer bytes.Buffer
	if err := writeTar(&layer, files, c.Created); err != nil {
		return err
	}

	digest := fmt.Sprintf("%x", sha256.Sum256(layer.Bytes()))
	config, err := json.Marshal(c.describe(digest))
	if err != nil {
		return err
	}

	configName := fmt.Sprintf("%x.json", sha256.Sum256(config))
	layerName := digest + ".tar"
	manifest, err := json.Marshal([]any{map[string]any{
		"Config":   configName,
		"RepoTags": []string{Name(c.Version)},
		"Layers":   []string{layerName},
	}})
	if err != nil {
		return err
	}

	// Each entry is a name, a mode, the owner's user ID and the content.
	return writeTar(w, []entry{
		{"manifest.json", 0o644, 0, manifest},
		{configName, 0o644, 0, config},
		{layerName, 0o644, 0, layer.Bytes()},
	}, c.Created)
}

// describe returns the OCI configuration of an image with one layer.
func (c Config) describe(layerDigest string) map[string]any {
	created := c.Created.UTC().Format(time.RFC3339)
	none := struct{}{}
	return map[string]any{
		"os":           "linux",
		"architecture": c.Arch,
		"created":      created,
		"config": map[string]any{
			"User":         fmt.Sprintf("%d:%d", user, user),
			"Entrypoint":   []string{"/usr/bin/muster"},
			"Cmd":          []string{"server"},
			"Env":          []string{"PATH=/usr/bin"},
			"WorkingDir":   "/",
			"Volumes":      map[string]any{"/var/lib/muster": none},
			"ExposedPorts": map[string]any{"8000/tcp": none, "5671/tcp": none},
			"Labels": map[string]string{
				"org.opencontainers.image.title":   "Muster",
				"org.opencontainers.image.version": c.Version,
			},
		},
		"rootfs":  map[string]any{"type": "layers", "diff_ids": []string{"sha256:" + layerDigest}},
		"history": []any{map[string]string{"created": created, "created_by": "deploy/image/build"}},
	}
}

// files returns the image's root file system: the muster binary, the trusted CAs, the agent's packages, and an
// unprivileged account with its data directory. Each directory precedes its contents.
func (c Config) files() ([]entry, error) {
	program, err := os.ReadFile(c.Muster)
	if err != nil {
		return nil, fmt.Errorf("read the program: %w", err)
	}

	cas, err := c.readCAs()
	if err != nil {
		return nil, err
	}

	if _, err := os.Stat(filepath.Join(c.Agent, "SHA256SUMS")); err != nil {
		return nil, fmt.Errorf("the agent's packages are missing, which make packages writes to dist/agent: %w", err)
	}

	var all []entry
	for dir := range strings.FieldsSeq(
		"etc/ etc/ssl/ etc/ssl/certs/ usr/ usr/bin/ usr/share/ usr/share/muster/ usr/share/muster/agent/ var/ var/lib/") {
		all = append(all, entry{name: dir, mode: 0o755})
	}

	all = append(all,
		entry{name: "tmp/", mode: 0o1777},
		entry{name: "var/lib/muster/", mode: 0o700, owner: user}, // a new volume inherits owner and mode
		entry{"etc/passwd", 0o644, 0, fmt.Appendf(nil, "muster:x:%d:%d::/var/lib/muster:/sbin/nologin\n", user, user)},
		entry{"etc/group", 0o644, 0, fmt.Appendf(nil, "muster:x:%d:\n", user)},
		entry{"etc/ssl/certs/ca-certificates.crt", 0o644, 0, cas},
		entry{"usr/bin/muster", 0o755, 0, program},
	)
	packages, err := os.ReadDir(c.Agent)
	if err != nil {
		return nil, fmt.Errorf("list the agent's packages: %w", err)
	}

	for _, p := range packages {
		content, err := os.ReadFile(filepath.Join(c.Agent, p.Name()))
		if err != nil {
			return nil, fmt.Errorf("read the agent's packages: %w", err)
		}

		all = append(all, entry{"usr/share/muster/agent/" + p.Name(), 0o644, 0, content})
	}

	return all, nil
}

// readCAs returns the PEM bundle at c.CAs or, if that is empty, the first usable bundle in the standard locations on
// this machine.
func (c Config) readCAs() ([]byte, error) {
	paths := []string{
		"/etc/ssl/certs/ca-certificates.crt",
		"/etc/pki/tls/certs/ca-bundle.crt",
		"/etc/ssl/ca-bundle.pem",
		"/etc/ssl/cert.pem",
	}

	if c.CAs != "" {
		paths = []string{c.CAs}
	}

	var errs []error
	for _, path := range paths {
		text, err := os.ReadFile(path)
		switch {
		case err != nil:
			errs = append(errs, err)
		case !bytes.Contains(text, []byte("-----BEGIN CERTIFICATE-----")):
			errs = append(errs, fmt.Errorf("%s has no certificate in PEM", path))
		default:
			return text, nil
		}
	}

	return nil, fmt.Errorf("read the trusted CAs: %w", errors.Join(errs...))
}

// writeTar writes entries to w as a tar archive. Every entry has the same modification time, which keeps the output
// reproducible.
func writeTar(w io.Writer, entries []entry, modified time.Time) error {
	archive := tar.NewWriter(w)
	for _, e := range entries {
		// The writer takes a name that ends in a slash for a directory.
		header := &tar.Header{
			Name:    e.name,
			Mode:    e.mode,
			Uid:     e.owner,
			Gid:     e.owner,
			Size:    int64(len(e.content)),
			ModTime: modified,
		}

		if err := archive.WriteHeader(header); err != nil {
			return fmt.Errorf("write %s: %w", e.name, err)
		}

		if _, err := archive.Write(e.content); err != nil {
			return fmt.Errorf("write %s: %w", e.name, err)
		}
	}

	return archive.Close()
}
