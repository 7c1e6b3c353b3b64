package program

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// These tests are not parallel: a file cannot be run while another thread's child has it open for writing.

const about = `{"description": "d", "power": ["start"], "parameters": [{"key": "url", "connection": true},
	{"key": "password", "schema": {"type": "string", "secret": true}}, {"key": "size", "default": 1, "schema": {"type": "integer"}}]}`

// install writes a program that runs a script for all calls but describe.
func install(t *testing.T, description, script string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "cloud")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n[ $1 != describe ] || exec echo '"+description+"'\n"+script),
		0o755); err != nil {
		t.Fatal(err)
	}

	return path
}

func load(t *testing.T, script string) (d *Driver, path string) {
	t.Helper()
	path = install(t, about, script)
	d, err := Load(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}

	return d, path
}

func callWith(settings string) drivers.Call {
	c := drivers.Call{
		Key:   "K",
		Owner: drivers.Owner{Cluster: "C", Organization: "O"},
		Reach: drivers.Reach{Programs: []string{"program.cloud"}},
	}

	_ = json.Unmarshal([]byte(settings), &c.Settings) // then the test misses them
	return c
}

func spec() drivers.Spec {
	return drivers.Spec{
		Host:  "web1",
		Token: "the-token",
		Render: func(context.Context, drivers.FileOf, string, map[string]any) ([]byte, error) {
			return []byte("has the-token\n"), nil
		},
	}
}

func TestProgramGetsOnlyItsParametersAndThePlaceOfItsMachine(t *testing.T) {
	t.Setenv("CLOUD_SECRET", "of the node")
	d, path := load(t, `{ cat; echo "$CLOUD_SECRET"; } >"$0.$1"; echo '{"state": "gone"}'`)
	c := callWith(`{"url": "first", "password": 7, "size": "4", "db_password": "of an application"}`)
	handle, findings := d.Check(t.Context(), c, spec())
	if strings.Contains(handle, "password") || findings != nil {
		t.Fatalf("%s, %v", handle, findings)
	}

	c = callWith(`{"url": "second", "password": "new", "size": "large"}`)
	c.Handle = handle
	if _, err := d.Create(t.Context(), c, spec()); !drivers.IsFinal(err) || !strings.HasPrefix(err.Error(), "size: ") {
		t.Errorf("create with a wrong size: %v", err)
	}

	if err := d.Destroy(t.Context(), c); err != nil {
		t.Error(err)
	}

	for verb, want := range map[string]string{
		"check":   `{"password":"7","size":4,"url":"first"},"host":"web1","image":""}`,
		"destroy": `{"password":"new","size":1,"url":"first"}}`,
	} {
		if got, _ := os.ReadFile(path + "." + verb); string(got) != `{"key":"K","cluster":"C","organization":"O","settings":`+
			want+"\n" {
			t.Errorf("%s got %s", verb, got)
		}
	}

	if got := fmt.Sprint(d.Describe().PlatformOnly,
		d.Describe().Lacks); got != "[url password] [stop off reboot pause resume]" {
		t.Errorf("it has the limits %s", got)
	}
}

func TestFailuresOfAProgramAreShownWithoutSecrets(t *testing.T) {
	for _, c := range []struct {
		script, want string
		final        bool
	}{
		{`cat >&2; exit 3`, `"password":"***"`, false},
		{`echo '{"error": "the-token and pass\"word are wrong"}'`, "*** and *** are wrong", true},
		{`echo '{"problems": {"size": "too small"}}'`, "size: too small", true},
		{`echo '{"state": "up"}'`, `"state" must be one of`, false},
		{`echo '{"status": "running"}'`, `unknown field "status"`, false},
		{`echo '{"state": "running"} more'`, "continues after", false},
		{`:`, "not a JSON object", false},
		{`yes`, "more than 4 MiB", false},
	} {
		d, _ := load(t, c.script)
		_, err := d.Create(t.Context(), callWith(`{"password": "pass\"word"}`), spec())
		if text := fmt.Sprint(err); !strings.Contains(text, c.want) ||
			strings.Contains(text, "the-token") || drivers.IsFinal(err) != c.final {
			t.Errorf("%s: %v", c.script, err)
		}
	}
}

func TestProgramMayLeaveAChildThatKeepsItsOutputOpen(t *testing.T) {
	d, _ := load(t, `(while echo >&2; do sleep 1; done) & echo '{"state": "running"}'`)
	if m, err := d.Status(t.Context(), callWith("{}")); err != nil || m.State != drivers.Running {
		t.Errorf("%+v, %v", m, err)
	}
}

func TestDestroyFailsWhileTheMachineExists(t *testing.T) {
	d, _ := load(t, `echo '{"state": "stopped"}'`)
	if err := d.Destroy(t.Context(), callWith("{}")); err == nil || drivers.IsFinal(err) {
		t.Errorf("got %v", err)
	}
}

func TestProgramRunsOnlyForOrganizationsThatMayUseIt(t *testing.T) {
	d, path := load(t, `touch "$0.ran"`)
	c := callWith("{}")
	c.Reach.Programs = []string{"program.other"}
	findings := d.Test(t.Context(), c)
	if _, err := os.Stat(path + ".ran"); err == nil ||
		!strings.Contains(fmt.Sprint(findings), "--platform-allow program.cloud") {
		t.Errorf("%v, %v", findings, err)
	}

	if err := (discoverer{d}).Delete(t.Context(), callWith("{}"),
		drivers.Found{Key: "K", Owner: drivers.Owner{Organization: "other"}}); !drivers.IsFinal(err) {
		t.Errorf("the machine of another organization is deleted: %v", err)
	}
}

func TestCanceledCallEndsTheChildrenOfItsProgram(t *testing.T) {
	d, path := load(t, `sleep 600 >"$0.pipe"`)
	if err := syscall.Mkfifo(path+".pipe", 0o600); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	go func() { _, _ = d.Status(ctx, callWith("{}")) }()
	pipe, err := os.Open(path + ".pipe")
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()

	cancel()
	_, _ = pipe.Read(make([]byte, 1)) // returns when the child has ended
	poll.Until(t, "the call to end", func() bool { return d.processes.Left("O") == maxProcesses })
}

func TestWrongProgramsAreRefusedAtTheStart(t *testing.T) {
	for description, want := range map[string]string{
		`{}`: `"description" is missing`,
		`{"description": "d", "power": ["dance"]}`:                                                          `"power" has "dance"`,
		`{"description": "d", "parameters": [{"key": "a"}, {"key": "a"}]}`:                                  "parameter 2",
		`{"description": "d", "parameters": [{"key": "a", "default": "x", "schema": {"type": "integer"}}]}`: "its default or schema: a: ",
	} {
		if _, err := LoadDir(t.Context(),
			filepath.Dir(install(t, description, ""))); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v", description, err)
		}
	}

	path := install(t, about, "")
	if err := os.Chmod(path, 0o777); err != nil {
		t.Fatal(err)
	}

	if _, err := LoadDir(t.Context(), filepath.Dir(path)); !strings.Contains(fmt.Sprint(err), "every user may change") {
		t.Errorf("got %v", err)
	}
}

func FuzzOutput(f *testing.F) {
	f.Add(about, `{"state": "running", "properties": {"a": "b"}}`, `{"size": "3"}`)
	f.Add(about, `{"machines": [{"id": "a", "state": "stopped"}], "problems": {"a": "b"}}`, `{"password": true}`)
	f.Fuzz(func(t *testing.T, description, output, settings string) {
		about, err := parseDescription([]byte(description))
		if err != nil {
			return
		}

		d := &Driver{name: "cloud", about: about, processes: limits.NewShares(maxProcesses)}
		d.Run = func(context.Context, string, []byte) ([]byte, error) { return []byte(output), nil }
		if m, err := d.Create(t.Context(), callWith(settings), spec()); err == nil && d.checkState("", m.State) != nil {
			t.Errorf("the machine is %+v", m)
		}

		_, _ = discoverer{d}.Discover(t.Context(), callWith(settings)) // it must not panic
	})
}
