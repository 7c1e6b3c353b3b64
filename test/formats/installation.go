package formats

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// The files of a release, and the files in its installation.
const (
	FieldsFile       = "fields.txt"
	MessagesFile     = "messages.json"
	InstallationFile = "installation.tar.gz"

	APIKeyFile     = "api-key"
	BackupFile     = "muster.backup"
	KeysFile       = "muster.keys"
	PassphraseFile = "passphrase"
	PasswordFile   = "admin-password"
	SiteDir        = "site"
	TokenFile      = "enroll-token"
)

// Host is the name of the recorded host, and Secret the value that the recorded site has sealed.
const (
	Host   = "web1"
	Secret = "a sealed test secret"
)

// Installation is a node with simulated hosts, all of whose files are in one directory.
type Installation struct {
	*site.Site
	Dir string
	bin string
}

// Start starts a node with the programs in bin. It continues with the data in dir, if there is any. The caller must
// call Stop.
func Start(ctx context.Context, bin, dir string) (*Installation, error) {
	s, err := site.Start(ctx, site.Config{Bin: bin, Dir: dir, Nodes: 1})
	return &Installation{Site: s, Dir: dir, bin: bin}, err
}

// Root returns the directory with a host's files.
func (i *Installation) Root(host string) string { return filepath.Join(i.Dir, host, "root") }

// StartHost starts the agent of a simulated host, and waits until the host has reported to this node and is in sync.
func (i *Installation) StartHost(ctx context.Context, host string) error {
	agent, err := i.StartAgent(site.AgentConfig{
		Host:      host,
		TokenFile: filepath.Join(i.Dir, TokenFile),
		Root:      i.Root(host),
		Args:      []string{"--simulate"},
	})
	if err != nil {
		return err
	}

	// The recorded state also says that the host is online, so ask the agent something.
	if err := i.WaitFor(ctx, "simulated", "host inspect "+host+" /etc/os-release"); err != nil {
		return fmt.Errorf("%w\n%s", err, agent.Tail())
	}

	return i.WaitFor(ctx, "in-sync", "host show "+host)
}

// Command returns a command of muster that runs in Dir as the first administrator. Spaces separate the arguments.
func (i *Installation) Command(ctx context.Context, arguments string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(i.bin, "muster"), strings.Fields(arguments)...)
	cmd.Dir = i.Dir
	cmd.Env = []string{
		"HOME=" + filepath.Join(i.Dir, "home"), "MUSTER_SERVER=" + i.Nodes[0].API(), "MUSTER_ORG=acme",
		"MUSTER_USER=admin", "MUSTER_PASSWORD_FILE=" + PasswordFile,
	}
	return cmd
}

// Run runs a Command, and returns its standard output. The error contains all of its output.
func (i *Installation) Run(ctx context.Context, arguments string) (string, error) {
	return Output(i.Command(ctx, arguments))
}

// Output is like Run, for a command that the caller has adjusted.
func Output(cmd *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("muster %s: %w\n%s%s", strings.Join(cmd.Args[1:], " "), err, out, &stderr)
	}

	return string(out), err
}

// WaitFor repeats a command for up to a minute, until it prints want.
func (i *Installation) WaitFor(ctx context.Context, want, arguments string) error {
	return poll.Wait(ctx, "muster "+arguments+" to print "+want, time.Minute, func(ctx context.Context) (bool, error) {
		out, err := i.Run(ctx, arguments)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("it printed:\n%s", out)
		}

		return err == nil, err
	})
}

// Pack writes the files in dir to an archive, with their modes.
func Pack(dir, archive string) error {
	var b bytes.Buffer
	compressor := gzip.NewWriter(&b)
	w := tar.NewWriter(compressor)
	if err := errors.Join(w.AddFS(os.DirFS(dir)), w.Close(), compressor.Close()); err != nil {
		return err
	}

	return os.WriteFile(archive, b.Bytes(), 0o644)
}

// Unpack reverses Pack.
func Unpack(archive, dir string) error {
	data, err := os.ReadFile(archive)
	if err != nil {
		return err
	}

	decompressor, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return err
	}

	r := tar.NewReader(decompressor)
	for {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}

		if err != nil {
			return err
		}

		if err := extract(r, header, filepath.Join(dir, header.Name)); err != nil {
			return err
		}
	}
}

func extract(r io.Reader, header *tar.Header, path string) error {
	content, err := io.ReadAll(r)
	if err != nil {
		return err
	}

	if header.Typeflag == tar.TypeDir {
		err = os.Mkdir(path, 0o700)
	} else {
		err = os.WriteFile(path, content, 0o600)
	}

	if err != nil {
		return err
	}

	// The umask doesn't apply to Chmod.
	return os.Chmod(path, header.FileInfo().Mode())
}
