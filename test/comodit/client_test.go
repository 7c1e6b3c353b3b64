//go:build lab

// Package comodit tests the built programs with ComodIT's published client.
package comodit

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

const (
	repository  = "../.."
	adminName   = "admin"
	waitTimeout = 60 * time.Second
)

// golden is one command of the published client, with arguments separated by |, and a string that its output must
// contain. "" stands for no output.
type golden struct {
	line, want string
	until      bool           // repeated until it prints that
	do         func(*comodit) // called instead of a command
}

// until returns a command that is repeated until it prints the text.
func until(line, want string) golden { return golden{line: line, want: want, until: true} }

// once returns commands that run once, from pairs of command and text.
func once(all ...[2]string) (out []golden) {
	for _, c := range all {
		out = append(out, golden{line: c[0], want: c[1]})
	}

	return out
}

// words returns the command and its arguments.
func (g golden) words() []string { return strings.Split(g.line, "|") }

// comodit runs the published client in its own home directory.
type comodit struct {
	t         *testing.T
	dir, home string

	machines    string // directory of simulated machines
	certificate string // file with the server's certificate, if it serves HTTPS

	in     *json.Encoder
	out    *json.Decoder
	played int         // commands
	calm   atomic.Bool // a command is repeated for long: what it waits for is to come about undisturbed
}

const (
	goldenApplication = `{"name": "web", "description": "a web server", "packages": [{"name": "nginx"}], "services": [{"name": "nginx", "enabled": true}],
	"files": [{"name": "site.conf", "path": "/etc/nginx/site.conf", "owner": "root", "group": "root", "mode": "644",
		"template": {"name": "site.conf", "delimiter": {"start": "${", "end": "}"}}}],
	"parameters": [{"name": "Listen port", "key": "port", "value": "80", "schema": {"type": "string"}},
		{"name": "Key", "key": "tls_key", "value": "s3cret-default", "schema": {"type": "string", "secret": true}}],
	"handlers": [{"name": "reload", "on": ["port"], "do": [{"action": "update", "resource": "file://site.conf"},
		{"action": "restart", "resource": "service://nginx"}]}]}`
	goldenPlatform = `{"name": "cloud", "description": "d", "driver": {"className": "com.guardis.cortex.server.driver.LibvirtDriver"},
	"settings": [{"key": "zone", "value": "a"}, {"key": "apiKey", "value": "s3cret-of-cloud", "schema": {"type": "string", "secret": true}}],
	"files": [{"name": "boot [1].ipxe", "delimiter": {"start": "##", "end": "##"}}],
	"parameters": [{"key": "size", "value": "small", "name": "The size", "description": "d"}]}`
	goldenDistribution = `{"name": "os", "description": "d", "settings": [{"key": "kickstartName", "value": "ks"}], "files": [{"name": "ks",
	"parameters": [{"key": "a", "value": "b", "name": "n", "description": ""}]}], "parameters": [{"key": "lang", "value": "en", "name": "Language"}]}`
)

// newComodit creates a home directory with a configuration for an API and some files.
func newComodit(t *testing.T, dir, url, passwordFile string) *comodit {
	t.Helper()
	password, err := os.ReadFile(passwordFile)
	if err != nil {
		t.Fatal(err)
	}

	c := &comodit{t: t, dir: dir, home: t.TempDir()}
	if err := os.Mkdir(filepath.Join(c.home, ".comodit"), 0o700); err != nil {
		t.Fatal(err)
	}

	if err := os.Symlink(filepath.Join(dir, "templates"), filepath.Join(c.home, ".comodit", "templates")); err != nil {
		t.Fatal(err)
	}

	for name, text := range map[string]string{
		".comoditrc": fmt.Sprintf("[client]\ndefault_profile = default\n[default]\napi = %s\nusername = %s\n"+
			"password = %s\nvnc_viewer_call = echo viewer of %%%%h:%%%%p\n",
			url, adminName, strings.TrimSpace(string(password))),
		"editor":     "#!/bin/sh\necho edited >> \"$1\"\ntouch -d @1 \"$1\"\n",
		"web.json":   goldenApplication,
		"cloud.json": goldenPlatform,
		"os.json":    goldenDistribution,
		"site.conf":  "listen ${port} of ${_host.name};\n",
		"boot":       "##size## of ##_host.name## ${x}\n",
		"ks":         "lang ${lang};\n",
		"thumb":      "a picture\n",
	} {
		if err := os.WriteFile(filepath.Join(c.home, name), []byte(text),
			0o700); err != nil { //nolint:gosec // one is a program
			t.Fatal(err)
		}
	}

	return c
}

// command returns a Python script as a command. Debian packages the client's libraries for its own interpreter.
func (c *comodit) command(script string, args ...string) *exec.Cmd {
	c.t.Helper()
	at, err := filepath.Abs(filepath.Join("testdata", script))
	if err != nil {
		c.t.Fatal(err)
	}

	argv := append([]string{"/usr/bin/python3", at}, args...)
	if c.certificate != "" {
		// The client uploads with libcurl, which trusts only this file.
		const trust = `mount --bind "$0" /etc/ssl/certs/ca-certificates.crt && SSL_CERT_FILE=$0 exec "$@"`
		argv = append([]string{"unshare", "--mount", "sh", "-c", trust, c.certificate}, argv...)
	}

	cmd := exec.CommandContext(c.t.Context(), argv[0], argv[1:]...)
	cmd.Dir = c.home
	cmd.Env = append(os.Environ(), "HOME="+c.home, "EDITOR="+filepath.Join(c.home, "editor"), "VISUAL=",
		"PYTHONPATH="+c.dir, "PYTHONDONTWRITEBYTECODE=1")
	return cmd
}

// start starts a process that runs many commands, so that the client's modules are loaded once.
func (c *comodit) start() {
	c.t.Helper()
	cmd := c.command("many.py", filepath.Join(c.dir, "comodit"))
	in, err := cmd.StdinPipe()
	if err != nil {
		c.t.Fatal(err)
	}

	out, err := cmd.StdoutPipe()
	if err != nil {
		c.t.Fatal(err)
	}

	cmd.Stderr = c.t.Output()
	if err := site.StartChild(cmd); err != nil {
		c.t.Fatal(err)
	}

	c.t.Cleanup(func() {
		_ = in.Close()
		_ = cmd.Wait()
	})

	c.in = json.NewEncoder(in)
	c.out = json.NewDecoder(out)
}

// run runs one command and returns its output. The client's exit status is not reliable (contract section 5).
func (c *comodit) run(words ...string) string {
	c.t.Helper()
	if c.in == nil {
		c.start()
	}

	var printed string
	if err := errors.Join(c.in.Encode(words), c.out.Decode(&printed)); err != nil {
		c.t.Fatalf("comodit %s: %v", strings.Join(words, " "), err)
	}

	c.played++
	return printed
}

// lost matches the output after a request that no node has answered.
var lost = regexp.MustCompile(`Oops|Traceback|[Ee]rror \(?(0|50[0234])\b`)

// play runs commands in order.
func (c *comodit) play(commands []golden) {
	c.t.Helper()
	for _, g := range commands {
		c.one(g)
	}
}

func (c *comodit) one(g golden) {
	c.t.Helper()
	if g.do != nil {
		g.do(c)
		return
	}

	defer c.calm.Store(false)

	limit := time.After(2 * waitTimeout)
	calm := time.After(waitTimeout / 6)
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		out := c.run(g.words()...)
		good := strings.Contains(out, g.want) && (g.want != "" || strings.TrimSpace(out) == "")
		if good && !lost.MatchString(out) {
			return
		}

		if g.until && !lost.MatchString(out) {
			select {
			case <-tick.C:
				continue
			case <-calm:
				c.calm.Store(true)
				continue
			case <-limit:
			}
		}

		c.t.Errorf("comodit %s\nprints %s\nwant   %s", strings.ReplaceAll(g.line, "|", " "), out, g.want)
		return
	}
}

// goldenSections returns all commands that are tested, in order.
func goldenSections() []struct {
	name     string
	commands []golden
} {
	return []struct {
		name     string
		commands []golden
	}{
		{"world", goldenWorld()},
		{"templated objects", goldenTemplated()},
		{"life", goldenLife()},
		{"applications", goldenApplications()},
		{"changes", goldenChanges()},
		{"compliance", goldenCompliance()},
		{"power", goldenPower()},
		{"jobs", goldenJobs()},
		{"settings", goldenSettings()},
		{"owners", goldenOwners()},
		{"definitions", goldenDefinitions()},
		{"runs", goldenRuns()},
		{"store", goldenStore()},
		{"not built", goldenNotBuilt()},
		{"logs", goldenLogs()},
		{"folders", goldenFolders()},
		{"ends", goldenEnds()},
	}
}

// goldenLeftOut returns the commands that are not tested, with the reason. "help" stands for all commands that end with
// it.
func goldenLeftOut() map[string]string {
	out := map[string]string{
		"help":                                     "prints the client's own text and sends no request",
		"hosts render-tree":                        "section 5: fails on the first file, after one GET",
		"organizations notification-logs":          "section 5: fails before sending",
		"hosts settings impact":                    "section 5: fails before sending",
		"organizations hostgroups settings impact": "section 5: fails before sending",
	}

	for _, noun := range []string{"jobs", "hostgroups", "webhooks", "notification-channels"} {
		out["organizations "+noun+" clone"] = "section 5: fails before sending"
	}

	return out
}

// Each command of the published client is either tested or listed in goldenLeftOut.
func TestPublishedClientCommands(t *testing.T) {
	dir := testenv.PublishedClient(t)
	passwordFile := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(passwordFile, []byte("none"), 0o600); err != nil {
		t.Fatal(err)
	}

	c := newComodit(t, dir, "http://127.0.0.1:9/api", passwordFile)
	out, err := c.command("commands.py").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	has := map[string]int{}
	for line := range strings.Lines(string(out)) {
		has[strings.TrimSpace(line)] = 0
	}

	if len(has) < 300 || has["hosts instance poweroff"] != 0 {
		t.Fatalf("the client has %d commands:\n%s", len(has), out)
	}

	for _, s := range goldenSections() {
		for _, g := range s.commands {
			if g.do != nil {
				continue
			}

			words := g.words()
			known := false
			for k := 2; k <= len(words) && !known; k++ {
				name := strings.Join(words[:k], " ")
				_, known = has[name]
				if known {
					has[name]++
				}
			}

			if !known {
				t.Errorf("%s: the client has no command %q", s.name, g.line)
			}
		}
	}

	left := goldenLeftOut()
	used := map[string]bool{}
	for name, times := range has {
		reason := name
		if strings.HasSuffix(name, " help") {
			reason = "help"
		}

		_, out := left[reason]
		used[reason] = used[reason] || out
		switch {
		case times == 0 && !out:
			t.Errorf("no golden case runs %q", name)
		case times > 0 && out:
			t.Errorf("%q is run, and left out", name)
		}
	}

	for name := range left {
		if !used[name] {
			t.Errorf("the client has no %q to be left out", name)
		}
	}
}

// devNode is a running `muster dev`.
type devNode struct {
	t   *testing.T
	dir string // its data directory
	api string
}

// devProcess starts `muster dev --simulate` and waits until it is ready.
func devProcess(t *testing.T) (n devNode, passwordFile string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "dev")
	site.StartForTest(t, filepath.Join(testenv.Programs(t), "muster"), "dev", "--simulate", "--data", dir,
		"--http", "127.0.0.1:0")

	var info struct {
		API   string
		Admin struct {
			PasswordFile string `json:"password_file"`
		}
	}

	poll.Until(t, "dev.json", func() bool {
		text, err := os.ReadFile(filepath.Join(dir, "dev.json"))
		return err == nil && json.Unmarshal(text, &info) == nil
	})

	return devNode{t: t, dir: dir, api: info.API}, info.Admin.PasswordFile
}

// do runs a muster command as the administrator, and returns its standard output. The command must succeed.
func (n devNode) do(passwordFile string, args ...string) string {
	n.t.Helper()
	cmd := exec.CommandContext(n.t.Context(), filepath.Join(testenv.Programs(n.t), "muster"), args...)
	cmd.Args = append(cmd.Args, "--server", n.api, "--user", adminName, "--password-file", passwordFile)
	cmd.Stderr = n.t.Output()
	out, err := cmd.Output()
	if err != nil {
		n.t.Fatalf("muster %s: %v\n%s", strings.Join(args, " "), err, out)
	}

	return string(out)
}

// Every command of the published client runs against `muster dev --simulate`. COMODIT_CLIENT is the directory with the
// client's source. The test needs python3-pycurl, python3-future, python3-six and python3-progressbar.
func TestPublishedClient(t *testing.T) {
	dir := testenv.PublishedClient(t)
	n, password := devProcess(t)
	c := newComodit(t, dir, n.api, password)
	c.machines = filepath.Join(n.dir, "machines")
	for _, s := range goldenSections() {
		at := time.Now()
		c.play(s.commands)
		t.Logf("%-14s %3d commands, %5.1f s", s.name, len(s.commands), time.Since(at).Seconds())
	}
}

func TestPublishedClientCreatesAnOrganizationAsAnOrdinaryUser(t *testing.T) {
	dir := testenv.PublishedClient(t)
	nodes, err := site.StartChecked(t, site.Config{
		Bin:   testenv.Programs(t),
		Dir:   t.TempDir(),
		Nodes: 1,
		Args:  []string{"--open-registration", "--user-organizations", "1"},
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = nodes.Stop() })
	node := nodes.Nodes[0]
	if _, err := site.SignUp(t.Context(), node.API(), node.Output, "anna", "anna-password"); err != nil {
		t.Fatal(err)
	}

	const asAnna = "--user|anna|--pass|anna-password|"
	newComodit(t, dir, node.API(), nodes.AdminPasswordFile()).play(once(
		[2]string{asAnna + `organizations|add|-p|-j|{"name": "shop"}`, "Name: shop"},
		[2]string{asAnna + "organizations|list", "shop"},
		[2]string{asAnna + `organizations|add|-j|{"name": "second"}`, "you have reached that limit"},
		[2]string{"organizations|show|shop", "Entity not found: shop"},
	))
}

// The published client's library creates, uses and deletes a host.
func TestPublishedClientLibrary(t *testing.T) {
	dir := testenv.PublishedClient(t)
	n, password := devProcess(t)
	c := newComodit(t, dir, n.api, password)
	out, err := c.command("library.py", n.api, adminName, password).CombinedOutput()
	if err != nil || strings.Contains(string(out), "WRONG") || !strings.HasSuffix(string(out), "done\n") {
		t.Errorf("%v\n%s", err, out)
	}
}
