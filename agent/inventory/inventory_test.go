package inventory

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(path+".new", []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}

	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

func pluginText(name, format, command string) string {
	return "[" + name + "]\nname = " + name + "\nresult_format = " + format + "\ncommand = " + command + "\n"
}

func newInventory(t *testing.T) (*Inventory, Linux) {
	m := Linux{Root: t.TempDir(), PluginDir: t.TempDir()}
	return New(m, slog.New(slog.DiscardHandler)), m
}

func TestBadFileIsReportedByLineAndOthersWork(t *testing.T) {
	for text, want := range map[string]string{
		"name = x\n":                                   "bad.cfg:1: begin the file",
		"\n[x\n":                                       "bad.cfg:2: write the head",
		"[x]\nname = x\nhunter2\n":                     "bad.cfg:3: write an option",
		"#\n[x]\nname = x\n":                           "bad.cfg:2: section [x] lacks the option command",
		pluginText("x", "xml", "true"):                 "bad.cfg:3: there is no result_format",
		pluginText("x", "raw", "echo 'hunter2"):        "bad.cfg:4: command: a quotation mark",
		pluginText("x", "raw", "%(command)s"):          "bad.cfg:4: command refers to itself",
		pluginText("x", "raw", "%(hunter2)s"):          "bad.cfg:4: command refers to an option",
		pluginText("x", "raw", "true\ntimeout = soon"): "bad.cfg:5: timeout",
		pluginText("a/b", "raw", "true"):               "bad.cfg:2: a name has",
		pluginText("facts", "raw", "true"):             "bad.cfg:2: facts is built into",
		strings.Repeat("#", maxFileSize+1):             "bad.cfg: it must be a regular file",
	} {
		c := Load(fstest.MapFS{
			"bad.cfg":  {Data: []byte(text)},
			"good.cfg": {Data: []byte(pluginText("good", "raw", "true"))},
		})

		if len(c.Problems) != 1 || !strings.HasPrefix(c.Problems[0], want) || strings.Contains(c.Problems[0], "hunter2") {
			t.Errorf("%.60q: problems %q, want %q", text, c.Problems, want)
		}

		if _, err := c.find("good"); err != nil {
			t.Errorf("%.60q: %v", text, err)
		}
	}
}

func TestPluginFilesUseConfigParserSyntax(t *testing.T) {
	text := "[DEFAULT]\r\nResult_Format: raw\r\nbin=/bin\r\n[s]\r\nname=x\r\ncommand_alias=y\r\n" +
		"command = %(bin)s/date +%%s %d ; comment\r\n  'a b' \"c\\\"d\" e\\ f ''\r\n"
	p, err := Load(fstest.MapFS{"x.cfg": {Data: []byte(text)}}).find("y")
	if want := []string{"/bin/date", "+%s", "%d", "a b", `c"d`, "e f", ""}; err != nil || !slices.Equal(p.argv, want) {
		t.Errorf("argv %q, %v; want %q", p.argv, err, want)
	}
}

func TestResultFormats(t *testing.T) {
	bomb := "a: &a [" + strings.Repeat("x", 1000) + "]\nb: &b [" + strings.Repeat("*a,", 100) +
		"]\nc: [" + strings.Repeat("*b,", 100) + "]"
	for _, c := range []struct{ format, output, want string }{
		{"output", " a \n\nb\n", `["a","","b"]`}, {"list", "", `[]`}, {"string", "a\n", `"a\n"`}, {"raw", "{}", `"{}"`},
		{"json", `{"b": 9007199254740993, "a": null}`, `{"a":null,"b":9007199254740993}`},
		{"json", "{} x", ""}, {"json", "", ""},
		{"yaml", "--- !ruby/object:Facts\n!ruby/sym k: 5.10\n1: [true, ~, 0644, .nan, 2010-01-02]",
			`{"1":[true,null,"0644",".nan","2010-01-02"],"k":5.10}`},
		{"yaml", "a: &a {x: 1, y: 1}\nb: {y: 2, <<: *a}", `{"a":{"x":1,"y":1},"b":{"x":1,"y":2}}`},
		{"yaml", bomb, ""}, {"yaml", "&a [*a]", ""},
		{"pylist", `[u'it\'s (None)', "\xe9", (1,), None, 2L]`, `["it's (None)","é",[1],null,2]`},
		{"pydict", `{'a':True, 3: {}}`, `{"3":{},"a":true}`}, {"pydict", `{'a`, ""}, {"pylist", "text", ""},
	} {
		var d wire.Document
		value, err := parserOf(c.format)(c.output)
		if err == nil {
			err = setValue(&d, value)
		}

		if string(d.Value) != c.want {
			t.Errorf("%s %.80q: %.200s, %v; want %s", c.format, c.output, d.Value, err, c.want)
		}
	}
}

func TestFailingCommands(t *testing.T) {
	v, m := newInventory(t)
	for _, c := range []struct {
		command, problem, value string
		status                  int
	}{
		{"sh -c 'sleep 600 & sleep 600'\ntimeout = 50ms", "took longer than 50ms", "", 137},
		{"yes", "printed more than 4 MiB", "", 137},
		{"no-such-program", "is not installed", "", 127},
		{"sh -c 'echo why >&2; exit 3'", "exit status 3: why", "", 3},
		{"sh -c 'echo 1; exit 2'", "exit status 2", "1", 2},
		{"echo $(id)", "invalid character '$'", "", 0},
	} {
		writeFile(t, m.PluginDir+"/x.cfg", pluginText("x", "json", c.command))
		if d := v.Collect(t.Context(), "x"); !strings.Contains(d.Error, c.problem) ||
			string(d.Value) != c.value || d.ExitStatus != c.status {
			t.Errorf("%s: error %q, value %.20s, status %d", c.command, d.Error, d.Value, d.ExitStatus)
		}
	}
}

func TestOnlyAllowedAndProtectedPluginsRun(t *testing.T) {
	v, m := newInventory(t)
	expect := func(command string, refused bool) {
		t.Helper()
		if d := v.Collect(t.Context(), command); d.Refused != refused || refused != (d.Value == nil) {
			t.Errorf("%s: %+v, want refused = %t", command, d, refused)
		}
	}

	writeFile(t, m.PluginDir+"/x.cfg",
		pluginText("a", "raw", "true")+pluginText("b", "raw", "true\ncommand_alias = other"))
	expect("other", false)
	expect("true", true)
	writeFile(t, m.PluginDir+"/allowed", "a # and not b\n")
	expect("b", true)
	expect("other", true)
	for _, name := range []string{"/allowed", "/x.cfg", "/"} {
		for _, mode := range []os.FileMode{0o757, 0o755} {
			if err := os.Chmod(m.PluginDir+name, mode); err != nil {
				t.Fatal(err)
			}

			expect("a", mode == 0o757)
		}
	}
}

func TestPackagesOfSeveralManagers(t *testing.T) {
	_, m := newInventory(t)
	writeFile(t, m.Root+pkgmgr.DpkgStatus,
		"Package: a\nStatus: install ok installed\nVersion: 1:2-3\nDescription: x\n Version: 9\n\n"+
			"Package: gone\nStatus: deinstall ok config-files\nVersion: 1\n\nPackage: a\nVersion: 1:2-3\n\nPackage: a\n"+
			"Version: 1:2-4")
	writeFile(t, m.Root+pkgmgr.ApkInstalled, "P:musl\nV:1.2-r0\n")
	writeFile(t, m.Root+pkgmgr.PacmanLocal+"/linux-lts-6.1-2/desc", "")
	got, err := m.Packages(t.Context())
	if want := map[string]string{
		"a":         "1:2-3 1:2-4",
		"musl":      "1.2-r0",
		"linux-lts": "6.1-2",
	}; err != nil || !maps.Equal(got, want) {
		t.Errorf("packages %v, %v; want %v", got, err, want)
	}
}

func TestFactsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/inventory.md")
	if err != nil {
		t.Fatal(err)
	}

	_, m := newInventory(t)
	writeFile(t, m.Root+"/etc/os-release", "ID=rocky\nID_LIKE=\"rhel centos\"\nVERSION_ID=\"9.4\"\n")
	facts := m.Facts()
	if facts["osFamily"] != "redhat" || facts["osVersion"] != "9.4" || facts["memoryBytes"].(int64) < 1<<20 {
		t.Errorf("facts %v", facts)
	}

	for name := range facts {
		name, _, _ = strings.Cut(name, ".")
		if !strings.Contains(string(page), "`"+name) {
			t.Errorf("the fact %s is not documented", name)
		}
	}
}

func TestRepeatedRequestRunsOnceBesideHangingCommand(t *testing.T) {
	v, m := newInventory(t)
	writeFile(t, m.PluginDir+"/x.cfg",
		pluginText("random", "raw", "cat /proc/sys/kernel/random/uuid")+pluginText("hang", "raw", "sleep 600\ntimeout = 600"))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	stopped := make(chan struct{})
	go func() {
		v.Run(ctx)
		close(stopped)
	}()
	defer func() {
		cancel()
		<-stopped
	}()

	v.Request(wire.Collect{Run: "1", Command: "hang"})
	v.Request(wire.Collect{Run: "2", Command: "random"})
	var first wire.Document
	for first.Run != "2" {
		select {
		case first = <-v.Documents():
		case <-ctx.Done():
			t.Fatal("no response")
		}
	}

	if again := v.respond(ctx,
		wire.Collect{Run: "2", Command: "random", Known: first.Digest}); again.Digest != first.Digest || again.Value != nil {
		t.Errorf("the second response is %+v, want only the digest of %+v", again, first)
	}

	if next := v.respond(ctx, wire.Collect{Run: "3", Command: "random", Known: first.Digest}); next.Value == nil {
		t.Error("the next run got the old response")
	}
}

func FuzzPluginFile(f *testing.F) {
	f.Add(pluginText("x", "raw", `a "b" %(name)s`))
	f.Fuzz(func(t *testing.T, text string) {
		for _, p := range Load(fstest.MapFS{"x.cfg": {Data: []byte(text)}}).Commands {
			if !isValidName(p.Name) || parserOf(p.Format) == nil || (p.File != "" && len(p.argv) == 0) {
				t.Fatalf("invalid plugin %+v", p)
			}
		}
	})
}

func FuzzCommandOutput(f *testing.F) {
	f.Add(`{'a': [1, None]}`)
	f.Add("P:a\nV:1\n")
	f.Fuzz(func(t *testing.T, output string) {
		_ = readStanzas(strings.NewReader(output), func(map[string]string) {})
		addRPMSources(&patch.Sources{InstallTimes: map[string]time.Time{}}, nil, output)
		parseOrigins(parseRepositories(nil, output), output)
		for _, format := range []string{"output", "json", "yaml", "pydict"} {
			if value, err := parserOf(format)(output); err == nil {
				if _, err := json.Marshal(value); err != nil {
					t.Fatalf("%s: %v", format, err)
				}
			}
		}
	})
}

func TestFactsNameTheMajorVersionAndTheFirewallManager(t *testing.T) {
	_, m := newInventory(t)
	writeFile(t, m.Root+"/etc/os-release", "ID=sles\nVERSION_ID=\"12.5\"\n")
	writeFile(t, m.Root+"/run/systemd/units/invocation:ufw.service", "")
	facts := m.Facts()
	if facts["osFamily"] != "suse" || facts["osMajorVersion"] != 12 || facts["firewallManager"] != "none" {
		t.Errorf("facts %v", facts)
	}

	writeFile(t, m.Root+"/etc/ufw/ufw.conf", "ENABLED=yes\n")
	if got := m.Facts()["firewallManager"]; got != "ufw" {
		t.Errorf("firewallManager = %v, want ufw", got)
	}
}

func TestHypervisorIsRecognizedWithoutProcessorFlags(t *testing.T) {
	for _, c := range []struct{ hardware, flags, want string }{
		{"Amazon EC2 t4g.micro", "", "amazon"},
		{"Amazon EC2 c7g.metal", "", "physical"},
		{"Amazon EC2 t3.micro", "fpu hypervisor", "amazon"},
		{"Google Google Compute Engine", "", "google"},
		{"Microsoft Corporation Surface Pro", "", "physical"},
		{"Dell Inc. PowerEdge R640", "fpu vme", "physical"},
	} {
		if got := hypervisor(c.hardware, c.flags); got != c.want {
			t.Errorf("%s is %s, want %s", c.hardware, got, c.want)
		}
	}
}
