package dispatch

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Binaries provides the agent binaries that upgrades install. It reads them from a directory on this node, because they
// are not part of the replicated state. It is safe for concurrent use.
type Binaries struct {
	dir string

	mu     sync.Mutex
	hashed map[string]hashedFile // by architecture
}

type hashedFile struct {
	fs.FileInfo
	digest string
}

// NewBinaries returns the binaries in dir, which has the files VERSION and muster-agent-linux-ARCHITECTURE.
func NewBinaries(dir string) *Binaries { return &Binaries{dir: dir, hashed: map[string]hashedFile{}} }

// Find implements orchestrate.FindAgentBinary.
func (b *Binaries) Find(architecture string) (version, digest string, err error) {
	f, h, err := b.open(architecture)
	if err != nil {
		return "", "", model.Errorf(model.Conflict, "this node has no agent for the host's processor %q: "+
			"install the server's package on all nodes, or name the directory of the binaries with --agent-packages",
			architecture)
	}
	defer f.Close()

	text, err := os.ReadFile(filepath.Join(b.dir, "VERSION"))
	words := strings.Fields(string(text))
	if err != nil || len(words) != 1 {
		return "", "", model.Errorf(model.Conflict,
			"the version of this node's agent is unknown: write it to the file VERSION in the directory of --agent-packages")
	}

	return words[0], h.digest, nil
}

// open opens the agent binary for a processor architecture and returns it with its SHA-256 digest. The digest is cached
// until the file is replaced or its size or modification time changes. The caller must close the file.
func (b *Binaries) open(architecture string) (*os.File, hashedFile, error) {
	// The architecture comes from the machine, so it must not be able to name another path.
	if strings.ContainsAny(architecture, `/\.`) {
		return nil, hashedFile{}, fs.ErrNotExist
	}

	f, err := os.Open(filepath.Join(b.dir, "muster-agent-linux-"+architecture))
	if err != nil {
		return nil, hashedFile{}, err
	}

	info, err := f.Stat()
	if err != nil {
		return nil, hashedFile{}, errors.Join(err, f.Close())
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	cached, ok := b.hashed[architecture]
	if !ok || !os.SameFile(cached.FileInfo, info) || cached.Size() != info.Size() ||
		!cached.ModTime().Equal(info.ModTime()) {
		sum := sha256.New()
		if _, err := io.Copy(sum, f); err != nil {
			return nil, hashedFile{}, errors.Join(err, f.Close())
		}

		cached = hashedFile{info, hex.EncodeToString(sum.Sum(nil))}
		b.hashed[architecture] = cached
	}

	return f, cached, nil
}

// part returns the bytes of an upgrade's binary that start at offset, as many as fit into one message. It fails if this
// node's file does not have the digest that the upgrade requires.
func (b *Binaries) part(u wire.Upgrade, offset int64) (wire.Content, error) {
	f, h, err := b.open(u.Architecture)
	if err != nil {
		return wire.Content{}, err
	}
	defer f.Close()

	if h.digest != u.Digest {
		return wire.Content{}, fmt.Errorf("%s has the digest %s instead of %s", f.Name(), h.digest, u.Digest)
	}

	if offset < 0 || offset >= h.Size() { // the agent's part is damaged
		offset = 0
	}

	data := make([]byte, min(h.Size()-offset, wire.MaxContents))
	_, err = f.ReadAt(data, offset)
	return wire.Content{Digest: u.Digest, Offset: offset, Size: h.Size(), Data: data}, err
}

// answerUpgrade handles an agent's request for the binary that upgrades it. change is the list of steps that the agent
// is carrying out, and missing is what it asks for. answerUpgrade puts the next part of the binary into response, or
// tells the agent there to give up if this node does not have that binary. It returns false, and leaves response alone,
// if the request is for anything else.
func (d *Dispatcher) answerUpgrade(
	r state.Reader, change *model.Change, missing []wire.Missing, response *wire.Contents,
) bool {
	// An upgrade is a change with a single step, which needs a single file. A catalog is a list of steps.
	if len(missing) != 1 || len(change.Catalogs) != 1 || change.Catalogs[0].Tasks != 1 {
		return false
	}

	for _, task := range lookup.WithTasks(r, change).Tasks {
		upgrade, err := wire.ParseUpgrade(task.Args)
		if wire.Verb(task.Verb) != wire.VerbUpgrade || err != nil || upgrade.Digest != missing[0].Digest {
			continue
		}

		if part, err := d.binaries.part(upgrade, missing[0].Offset); err == nil {
			response.Contents = []wire.Content{part}
		} else {
			d.log.Debug("the binary of an upgrade is not available", "agent", response.Agent, "error", err)
			response.Closed = "the leading node does not have this binary of version " + upgrade.Version +
				": install the same agent packages on all nodes, then order the upgrade again"
		}

		return true
	}

	return false
}
