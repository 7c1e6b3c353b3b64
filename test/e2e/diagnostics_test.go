package e2e

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/internal/poll"
)

func s3Credentials(secret string) string {
	return "aws_access_key_id = muster\naws_secret_access_key = " + secret + "\n"
}

func gunzip(t *testing.T, compressed []byte) []byte {
	t.Helper()
	z, err := gzip.NewReader(bytes.NewReader(compressed))
	must(t, err)
	clear, err := io.ReadAll(z)
	must(t, err)
	return clear
}

// readBundle returns the files of a debug bundle, with its profiles decompressed.
func readBundle(t *testing.T, path string) map[string]string {
	t.Helper()
	files := map[string]string{}
	archive := tar.NewReader(bytes.NewReader(gunzip(t, []byte(mustRead(t, path)))))
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files
		}

		must(t, err)
		content, err := io.ReadAll(archive)
		must(t, err)
		if strings.HasSuffix(h.Name, ".pprof") {
			content = gunzip(t, content)
		}

		files[strings.TrimPrefix(h.Name, "muster-bundle/")] = string(content)
	}
}

// levels returns the log level of each node, "" for one that does not respond.
func (n *node) levels(pw string) (all []string) {
	out, _, _ := muster(n.t, n.as(pw, "cluster", "log-level", "-o", "json")...)
	var levels []spec.LogLevel
	_ = json.Unmarshal([]byte(out), &levels) // callers poll
	for _, l := range levels {
		all = append(all, l.Level)
	}

	return all
}

// plantSecrets gives a cluster secrets through its API, and returns those that the cluster has made.
func plantSecrets(t *testing.T, p *process, pw, marker string) []string {
	t.Helper()
	p.do(pw, "org", "create", "acme")
	p.do(pw, "env", "create", "Prod", "--org", "acme")
	p.do(pw, "setting", "set", "db", marker+"-setting", "--org", "acme", "--detach")
	guest, err := client.New(client.Config{URL: p.api()})
	must(t, err)
	poll.Until(t, "a registration", func() bool {
		return guest.Call(t.Context(), client.Op{
			Name: "account.register",
			Body: map[string]any{"username": "eve", "password": marker + "-user", "email": "eve@example.org"},
		}, nil) == nil
	})

	var logged []string
	poll.Until(t, "its token in the log", func() bool {
		logged = regexp.MustCompile(`waits for its confirmation.*"token":"([^"]+)`).FindStringSubmatch(p.log.String())
		return logged != nil
	})

	keys := strings.Fields(mustRead(t, cluster.ClusterKeyPath(filepath.Join(p.data, "cluster"))))
	return []string{logged[1], mustRead(t, pw), keys[len(keys)-1], p.do(pw, "cluster", "token", "create"),
		p.do(pw, "token", "create", "--token-only", "--org", "acme", "--env", "Prod")}
}

func TestBundleAndLogLevelReachAllNodesAndNeedNoLeader(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts and kills three processes")
	}

	t.Parallel()
	const marker = "tr0ub4dor"
	all := threeProcesses(t, "--open-registration", "--bus", "amqp://muster:"+marker+"-bus@127.0.0.1:1/",
		"--backup-url", "http://127.0.0.1:1/backups", "--backup-credentials-file",
		textFile(t, "s3", s3Credentials(marker+"-s3")))
	n1 := all[0]
	pw := all[0].passwordFile()
	file := filepath.Join(t.TempDir(), "bundle.tar.gz")
	all[1].do(pw, "cluster", "log-level", "debug", "--for", "1h")
	if levels := n1.levels(pw); !slices.Equal(levels, []string{"debug", "debug", "debug"}) {
		t.Errorf("the levels are %q", levels)
	}

	secrets := append(plantSecrets(t, n1, pw, marker), marker)
	bundle := func(present, missing []string) {
		t.Helper()
		_, warnings, code := muster(t, n1.as(pw, "cluster", "debug", "bundle", file, "--seconds", "1")...)
		if code != exitDone {
			t.Fatalf("status %d: %s", code, warnings)
		}

		files := readBundle(t, file)
		for name, content := range files {
			for i, secret := range secrets {
				if strings.Contains(content, strings.TrimSpace(secret)) {
					t.Errorf("%s has secret %d", name, i)
				}
			}
		}

		for _, node := range present {
			for name, want := range map[string]string{
				"settings.json":  `"name": "` + node,
				"log.jsonl":      `"node":"` + node,
				"warnings.jsonl": "the log level changes",
				"metrics.txt":    `muster_backup_last_success_timestamp_seconds{target="s3"} 0`,
				"goroutines.txt": "raft",
				"heap.pprof":     "inuse_space",
				"cpu.pprof":      "nanoseconds",
			} {
				if !strings.Contains(files[node+"/"+name], want) {
					t.Errorf("%s/%s lacks %q; the index is %s", node, name, want, files["index.json"])
				}
			}
		}

		var index spec.BundleIndex
		must(t, json.Unmarshal([]byte(files["index.json"]), &index))
		for _, n := range index.Nodes {
			if want := slices.Contains(missing, n.Name); n.Missing != want ||
				strings.Contains(warnings, n.Name+" is missing") != want {
				t.Errorf("the index has %+v, and the command says %s", n, warnings)
			}
		}

		if len(index.Nodes) != 3 || !strings.Contains(files["n1/log.jsonl"], `"token":"(secret)"`) ||
			!strings.Contains(files["status.json"], `"members"`) {
			t.Errorf("the index is %+v, the status %s, and the log %s", index, files["status.json"], files["n1/log.jsonl"])
		}
	}

	bundle([]string{"n1", "n2", "n3"}, nil)

	n1.do(pw, "cluster", "log-level", "debug", "--for", "1s")
	poll.Until(t, "the configured level to return", func() bool {
		return slices.Equal(n1.levels(pw), []string{"info", "info", "info"})
	})

	_ = all[1].end(syscall.SIGKILL)
	_ = all[2].end(syscall.SIGKILL)
	poll.Until(t, "no leader", func() bool {
		_, errs, _ := muster(t, n1.as(pw, "cluster", "status")...)
		return strings.Contains(errs, "the cluster has no leader")
	})

	level := begin(t, n1.as(pw, "cluster", "log-level", "debug")...)
	bundle([]string{"n1"}, []string{"n2", "n3"})
	if code := level.wait(); code != exitTasksFailed ||
		!strings.Contains(level.stderr.String(), "no response from n2, n3") {
		t.Errorf("log-level: status %d, %s", code, level.stderr.String())
	}

	if levels := n1.levels(pw); !slices.Equal(levels, []string{"debug", "", ""}) {
		t.Errorf("without a leader the levels are %q", levels)
	}

	resp, err := http.Get(n1.api() + "/cluster/bundle?consistency=stale")
	must(t, err)
	must(t, resp.Body.Close())
	if resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("a bundle without credentials: %d", resp.StatusCode)
	}

	n1.bundleAfterRestart()
}

// bundleAfterRestart restarts the last node of three, which then knows no users, and asks for a bundle by a signal.
func (p *process) bundleAfterRestart() {
	_ = p.end(syscall.SIGKILL)
	p.log = &output{}
	p.run()
	poll.Until(p.t, "the node", func() bool { return strings.Contains(p.log.String(), "the node is up") })
	must(p.t, p.cmd.Process.Signal(syscall.SIGUSR1))
	poll.Until(p.t, "the bundle", func() bool { return strings.Contains(p.log.String(), "wrote a debug bundle") })
	files := readBundle(p.t, filepath.Join(p.data, "bundle.tar.gz"))
	if strings.Count(files["index.json"], `"missing": true`) != 2 ||
		!strings.Contains(files["n1/log.jsonl"], "the node is up") {
		p.t.Errorf("the index is %s", files["index.json"])
	}
}

func TestHangupReloadsLevelAndSecretFilesAndKeepsValidOnes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) string {
		must(t, os.WriteFile(filepath.Join(dir, name+".new"), []byte(text), 0o600))
		must(t, os.Rename(filepath.Join(dir, name+".new"), filepath.Join(dir, name)))
		return filepath.Join(dir, name)
	}

	writeAPICertificate(t, dir)
	flags := []string{
		"--bus-password-file", "--smtp-password-file", "--oidc-client-secret-file", "--backup-credentials-file",
	}
	n := newNode(t, "n1", "--config", write("config", "log-level: info\n"), "--bus",
		"amqp://muster@127.0.0.1:1/", "--smtp", "smtp://muster@127.0.0.1:1",
		"--smtp-from", "muster@example.org", "--oidc-issuer", "http://127.0.0.1:1",
		"--public-url", "https://muster.example.org/api",
		"--backup-url", "http://127.0.0.1:1/backups", "--http-cert", dir+"/api.crt", "--http-key", dir+"/api.key")
	i := slices.Index(n.args, "--log-level")
	n.args = slices.Delete(n.args, i, i+2)
	for _, flag := range flags {
		n.args = append(n.args, flag, write(flag, s3Credentials("hush-1")))
	}

	p := &process{node: n, bin: musterProgram(t), log: &output{}}
	p.run()
	t.Cleanup(func() {
		_ = p.cmd.Process.Kill()
		if t.Failed() {
			t.Log(p.log)
		}
	})

	logs := func(patterns ...string) {
		t.Helper()
		for _, pattern := range patterns {
			poll.Until(t, "the log line "+pattern, func() bool {
				return regexp.MustCompile(pattern).MatchString(p.log.String())
			})
		}
	}

	hangUp := func(config, secret, line string) {
		t.Helper()
		write("config", config)
		for _, flag := range flags {
			write(flag, secret)
		}

		must(t, p.cmd.Process.Signal(syscall.SIGHUP))
		for _, flag := range flags {
			logs(line + ".*" + flag)
		}
	}

	logs("the node is up")
	hangUp("log-level: debug\n", s3Credentials("hush-2"), "reloaded a secret file")
	logs(`the log level changes.*"to":"debug"`, `"level":"DEBUG"`)
	write("api.key", "no key")
	hangUp("log-level: loud\n", "", "the previous secret stays in use")
	logs("the log level stays as it is.*loud", "the previous one stays in use.*api.key")
	if log := p.log.String(); strings.Contains(log, "hush") || strings.Count(log, "the log level changes") != 1 {
		t.Error("the log has a secret, or the level changed again")
	}

	must(t, p.end(syscall.SIGTERM))
}
