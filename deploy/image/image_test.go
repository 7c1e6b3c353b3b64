package image

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// input writes the files of an image into a new directory.
func input(t *testing.T, mode os.FileMode) Config {
	t.Helper()
	dir := t.TempDir()
	agent := t.TempDir()
	for path, text := range map[string]string{
		dir + "/muster":       "program",
		dir + "/cas":          "-----BEGIN CERTIFICATE-----\n",
		agent + "/SHA256SUMS": "sums",
		agent + "/agent.deb":  "package",
	} {
		if err := os.WriteFile(path, []byte(text), mode); err != nil {
			t.Fatal(err)
		}
	}

	return Config{
		Version: "1.2.0+3",
		Arch:    "arm64",
		Muster:  dir + "/muster",
		CAs:     dir + "/cas",
		Agent:   agent,
		Created: time.Unix(1700000000, 0),
	}
}

func build(t *testing.T, c Config) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := Write(&b, c); err != nil {
		t.Fatal(err)
	}

	return b.Bytes()
}

func TestSameContentGivesSameArchive(t *testing.T) {
	other := input(t, 0o755)
	other.Created = other.Created.In(time.FixedZone("east", 3600))
	if !bytes.Equal(build(t, input(t, 0o600)), build(t, other)) {
		t.Error("the archive depends on the paths, modes or times of its input")
	}
}

func TestUserOwnsOnlyTheDataDirectory(t *testing.T) {
	archive := build(t, input(t, 0o600))
	for _, want := range []string{
		`"RepoTags":["muster:1.2.0_3"]`,
		`"User":"65532:65532"`,
		`"architecture":"arm64"`,
		"usr/share/muster/agent/agent.deb",
	} {
		if !bytes.Contains(archive, []byte(want)) {
			t.Errorf("the archive lacks %s", want)
		}
	}

	outer := tar.NewReader(bytes.NewReader(archive))
	for name := ""; filepath.Ext(name) != ".tar"; {
		h, err := outer.Next()
		if err != nil {
			t.Fatal(err)
		}

		name = h.Name
	}

	var owned []string
	for layer := tar.NewReader(outer); ; {
		h, err := layer.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}

		if h.Uid == user {
			owned = append(owned, h.Name)
		} else if h.Mode&0o004 == 0 {
			t.Errorf("the user cannot read %s", h.Name)
		}
	}

	if got := strings.Join(owned, " "); got != "var/lib/muster/" {
		t.Errorf("the user owns %q", got)
	}
}

func TestIncompleteInputIsRefused(t *testing.T) {
	for want, spoil := range map[string]func(*Config){
		"read the program":             func(c *Config) { c.Muster += ".missing" },
		"agent's packages are missing": func(c *Config) { c.Agent = t.TempDir() },
		"has no certificate":           func(c *Config) { c.CAs = c.Muster },
	} {
		c := input(t, 0o600)
		spoil(&c)
		var b bytes.Buffer
		if err := Write(&b, c); err == nil || !strings.Contains(err.Error(), want) || b.Len() > 0 {
			t.Errorf("%s: got %v and %d bytes", want, err, b.Len())
		}
	}
}
