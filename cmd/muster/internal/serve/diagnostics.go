package serve

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"runtime/pprof"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/redact"
)

// memberQuery is what a node asks another directly, as JSON: a file of a debug bundle, whether it can use the
// external broker, a backup before an upgrade is finalized, or else its spec.LogLevel.
type memberQuery struct {
	File   string        `json:"file,omitempty"`
	Broker bool          `json:"broker,omitempty"`
	Backup bool          `json:"backup,omitempty"`
	Level  string        `json:"level,omitempty"` // to set first
	For    time.Duration `json:"for,omitempty"`   // of the level, or of a CPU profile
}

const (
	memberTimeout    = 8 * time.Second // of a query, besides the time of a CPU profile
	maxResponseBytes = 1000 << 10      // bytes, which fit into a response between nodes
	maxBundleFile    = 16 << 20        // bytes of a file when it is not compressed
	cpuProfile       = "cpu.pprof"
)

// handleMemberQuery implements cluster.Config.HandleMemberQuery. It answers a JSON-encoded memberQuery from another
// node.
func (m *server) handleMemberQuery(ctx context.Context, query []byte) ([]byte, error) {
	var q memberQuery
	if err := json.Unmarshal(query, &q); err != nil {
		return nil, fmt.Errorf("invalid query: %w", err)
	}

	if q.Backup {
		return m.saveUpgradeBackup(ctx)
	}

	if q.Broker {
		return nil, m.cfg.checkBroker(ctx)
	}

	if m.cfg.logs == nil {
		return nil, errors.New("this node does not control its log")
	}

	if q.File != "" {
		var file bytes.Buffer
		if err := m.writeBundleFile(ctx, &file, q); err != nil {
			return nil, err
		}

		return compressFile(q.File, file.Bytes())
	}

	if q.Level != "" {
		if err := m.cfg.logs.setFor(q.Level, q.For); err != nil {
			return nil, err
		}
	}

	return json.Marshal(m.cfg.logs.status())
}

// bundleFiles returns the names of a node's files in a debug bundle.
func bundleFiles() []string {
	return []string{
		"settings.json", "log.jsonl", "warnings.jsonl", "metrics.txt", "goroutines.txt", "heap.pprof", cpuProfile,
	}
}

// writeBundleFile writes the debug bundle file named q.File to w. Secrets in settings and logs are masked. Profiles
// contain call stacks and counts, but no arguments or memory contents. A CPU profile blocks for q.For.
func (m *server) writeBundleFile(ctx context.Context, w *bytes.Buffer, q memberQuery) error {
	switch q.File {
	case "settings.json":
		w.Write(indentedJSON(m.cfg.redactedSettings()))
	case "log.jsonl":
		all, _ := m.cfg.logs.recent.get()
		w.Write(maskSecrets(all))
	case "warnings.jsonl":
		_, problems := m.cfg.logs.recent.get()
		w.Write(maskSecrets(problems))
	case "metrics.txt":
		text, err := m.metrics.text()
		w.Write(text)
		return err
	case "goroutines.txt":
		// Level 1 prints text without the functions' arguments, which level 2 would include.
		return pprof.Lookup("goroutine").WriteTo(w, 1)
	case "heap.pprof":
		return pprof.Lookup("heap").WriteTo(w, 0)
	case cpuProfile:
		if err := pprof.StartCPUProfile(w); err != nil {
			return err
		}

		defer pprof.StopCPUProfile()
		select {
		case <-time.After(q.For):
		case <-ctx.Done():
			return ctx.Err()
		case <-m.run.Done():
		}
	default:
		return fmt.Errorf("this version has no file %.40q", q.File)
	}

	return nil
}

func indentedJSON(v any) []byte {
	var b bytes.Buffer
	_ = json.Indent(&b, model.ToJSON(v), "", "  ") // it is valid
	return append(b.Bytes(), '\n')
}

// compressFile gzips a bundle file so that it fits into a response between nodes. If a log is too large, it drops the
// older half of the lines until the log fits. Any other file that is too large is an error.
func compressFile(name string, file []byte) ([]byte, error) {
	for {
		var out bytes.Buffer
		z := gzip.NewWriter(&out)
		_, err := z.Write(file)
		if err = errors.Join(err, z.Close()); err != nil || out.Len() <= maxResponseBytes {
			return out.Bytes(), err
		}

		if !strings.HasSuffix(name, ".jsonl") {
			return nil, fmt.Errorf("it is too large: %d bytes", len(file))
		}

		_, file, _ = bytes.Cut(file[len(file)/2:], []byte("\n"))
	}
}

// redactedSettings returns all settings by name, and the version, for a debug bundle. Secrets are kept in files, so
// only the credentials and queries in URLs need to be masked, and the unlock commands, which may contain anything.
func (c config) redactedSettings() map[string]string {
	var bound config
	s := &settings{FlagSet: pflag.NewFlagSet("", pflag.ContinueOnError)}
	bound.define(s)
	bound = c // the flags point into it
	credentials := regexp.MustCompile(`://.*@`)
	all := map[string]string{"version": c.version}
	s.VisitAll(func(f *pflag.Flag) {
		value := credentials.ReplaceAllString(f.Value.String(), "://(secret)@")
		if base, _, ok := strings.Cut(value, "?"); ok && strings.Contains(base, "://") {
			value = base + "?(secret)"
		}

		if strings.HasSuffix(f.Name, "unlock-command") && value != "" {
			value = "(secret)"
		}

		all[f.Name] = value
	})

	return all
}

// maskSecrets masks likely secrets in JSON text: strings with secret names, URLs with credentials, and the path and
// query of all other URLs.
func maskSecrets(text []byte) []byte {
	text = redact.Log(text, "(secret)")
	text = regexp.MustCompile(`://[^\s"\\]*@[^\s"\\]*`).ReplaceAll(text, []byte("://(secret)"))
	return regexp.MustCompile(`(://[^\s"\\/?]*)[/?][^\s"\\]+`).ReplaceAll(text, []byte("${1}/..."))
}

// askAll calls ask for all members concurrently, and returns the results in the members' order.
func askAll[T any](n *cluster.Node, ask func(m cluster.Member) T) []T {
	members := n.KnownMembers()
	all := make([]T, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() { all[i] = ask(m) })
	}

	wg.Wait()
	return all
}

func (c clusterAPI) ask(ctx context.Context, m cluster.Member, q memberQuery) ([]byte, error) {
	timeout := memberTimeout
	if q.File == cpuProfile {
		timeout += q.For
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return c.n.QueryMember(ctx, m, model.ToJSON(q))
}

// LogLevels returns the log level of each node.
func (c clusterAPI) LogLevels(ctx context.Context) []spec.LogLevel { return c.SetLogLevel(ctx, "", 0) }

// SetLogLevel changes the log level of each node for a time. The level "" changes nothing.
func (c clusterAPI) SetLogLevel(ctx context.Context, level string, d time.Duration) []spec.LogLevel {
	return askAll(c.n, func(m cluster.Member) (out spec.LogLevel) {
		answer, err := c.ask(ctx, m, memberQuery{Level: level, For: d})
		if err != nil {
			return spec.LogLevel{Node: m.Name, Error: err.Error()}
		}

		if err := json.Unmarshal(answer, &out); err != nil {
			out.Error = err.Error()
		}

		out.Node = m.Name
		return out
	})
}

// nodeFiles is a node's part of a debug bundle.
type nodeFiles struct {
	spec.BundleNode
	content map[string][]byte // by name
}

// collect fetches one member's files for a debug bundle. profile is the duration of the CPU profile, or 0 for none.
// Failures are recorded in the result. If the very first file fails, the member is marked as missing, and no time is
// spent on the others.
func (c clusterAPI) collect(ctx context.Context, m cluster.Member, profile time.Duration) nodeFiles {
	out := nodeFiles{spec.BundleNode{Name: m.Name}, map[string][]byte{}}
	for _, name := range bundleFiles() {
		if name == cpuProfile && profile == 0 {
			continue
		}

		file, err := c.fetchFile(ctx, m, memberQuery{File: name, For: profile})
		switch {
		case err == nil:
			out.content[name] = file
			out.Files++
		case out.Files == 0:
			out.Missing = true
			out.Errors = []string{err.Error()}
			return out
		default:
			out.Errors = append(out.Errors, name+": "+err.Error())
		}
	}

	return out
}

func (c clusterAPI) fetchFile(ctx context.Context, m cluster.Member, query memberQuery) ([]byte, error) {
	file, err := c.ask(ctx, m, query)
	if err != nil {
		return nil, err
	}

	return decompressFile(file)
}

func decompressFile(compressed []byte) ([]byte, error) {
	z, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}

	return io.ReadAll(io.LimitReader(z, maxBundleFile))
}

// saveBundles calls saveBundle at each SIGUSR1, until the server stops.
func (m *server) saveBundles() {
	for {
		select {
		case <-m.cfg.bundles:
			m.saveBundle()
		case <-m.run.Done():
			return
		}
	}
}

// saveBundle writes a debug bundle to the data directory. It lets an operator get a bundle when the node can't check
// credentials, for example without a leader.
func (m *server) saveBundle() {
	m.mu.Lock()
	c := m.core
	m.mu.Unlock()
	if c == nil {
		return
	}

	path := filepath.Join(m.cfg.Data, "bundle.tar.gz")
	if err := (clusterAPI{m, c.cluster}).writeBundleFile(m.run, path); err != nil {
		m.log.Error("SIGUSR1: no debug bundle was written", "error", err)
		return
	}

	m.log.Warn("SIGUSR1: wrote a debug bundle", "file", path)
}

func (c clusterAPI) writeBundleFile(ctx context.Context, path string) error {
	var bundle bytes.Buffer
	if err := c.WriteBundle(ctx, &bundle, 5*time.Second); err != nil {
		return err
	}

	return atomicfile.Write(path, bundle.Bytes())
}

// WriteBundle writes a debug bundle to w: a tar.gz archive with the cluster's status and each node's settings, logs,
// metrics and profiles. profile is the duration of the CPU profiles, or 0 for none. Nothing is written until every node
// has responded or timed out. Unreachable nodes are noted in index.json.
func (c clusterAPI) WriteBundle(ctx context.Context, w io.Writer, profile time.Duration) (err error) {
	status, err := c.Status(ctx)
	if err != nil {
		return err
	}

	now := time.Now()
	nodes := askAll(c.n, func(m cluster.Member) nodeFiles { return c.collect(ctx, m, profile) })
	index := spec.BundleIndex{Time: timeText(now)}
	for _, n := range nodes {
		index.Nodes = append(index.Nodes, n.BundleNode)
	}

	z := gzip.NewWriter(w)
	archive := tar.NewWriter(z)
	defer func() { err = errors.Join(err, archive.Close(), z.Close()) }()

	add := func(name string, content []byte) error {
		err := archive.WriteHeader(&tar.Header{
			Name:    "muster-bundle/" + name,
			Mode:    0o600,
			Size:    int64(len(content)),
			ModTime: now.Truncate(time.Second),
		})
		if err != nil {
			return err
		}

		_, err = archive.Write(content)
		return err
	}

	if err := add("index.json", indentedJSON(index)); err != nil {
		return err
	}

	if err := add("status.json", maskSecrets(indentedJSON(status))); err != nil {
		return err
	}

	for _, n := range nodes {
		for _, name := range bundleFiles() {
			if content, ok := n.content[name]; ok {
				if err := add(n.Name+"/"+name, content); err != nil {
					return err
				}
			}
		}
	}

	return nil
}
