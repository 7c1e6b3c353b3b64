package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// agent finishes the changes of web1, with the error fail unless it is empty.
func (sh *shell) agent(fail string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- sh.work(ctx, fail) }()
	return func() {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			sh.t.Errorf("the agent: %v", err)
		}
	}
}

func (sh *shell) work(ctx context.Context, fail string) error {
	for {
		ws := state.NewWatchSet()
		view := sh.db.Local().Watched(ws)
		o, err := lookup.OrganizationByName(view, "acme")
		if err != nil {
			return err
		}

		e, err := lookup.ByName[model.EnvironmentRow](view, o.ID, "Dev")
		if err != nil {
			return err
		}

		h, err := lookup.HostByName(view, o.ID, e.ID, "web1")
		if err != nil {
			return err
		}

		for _, id := range state.Keys[model.Change](view, model.OpenChangesOf(h.ID)) {
			if err := sh.db.Update(ctx, func(tx *state.Tx) error { return endChange(tx, id, fail) }); err != nil {
				return err
			}
		}

		if err := ws.Wait(ctx); err != nil {
			return err
		}
	}
}

func endChange(tx *state.Tx, id, fail string) error {
	ch, ok := agents.EditChange(tx, id)
	if !ok || ch.Done {
		return nil
	}

	for i := range ch.Tasks {
		ch.Tasks[i].Outcome = model.OutcomeOK
		ch.Tasks[i].Error = ""
		if fail != "" {
			ch.Tasks[i].Outcome = model.OutcomeError
			ch.Tasks[i].Error = fail
		}
	}

	ch.Done = true
	return agents.PutChange(tx, ch)
}

func TestNounsFromTheCommandLine(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	for _, c := range []struct{ line, want string }{
		{"org list -o name", "acme\n"},
		{"env list", "NAME  HOSTS  DESCRIPTION\nDev   web1   x\n"},
		{"env show Dev -o name", "Dev\n"},
		{"env edit Dev --description y -o name", "Dev\n"},
		{"host list --env Dev -o name", "web1\n"},
		{"host create web2 --env Dev --description d -o name", "web2\n"},
		{"app list -o name", "web\n"},
		{"app show web --download motd", "hello ${greeting!}\n"},
		{"api POST organizations/{org}/applications/web/parameters --field name=Greeting --field key=greeting",
			"Greeting"},
		{"api GET organizations/{org}/applications/web/parameters", "Greeting"},
		{"setting set domain -f " + sh.file("domain.json", `{"value": "example.org"}`), ""},
		{"setting set port 8080 --detach", ""},
		{"setting set text 8080 --string --env Dev --detach", ""},
		{"setting list", "KEY     VALUE        ADD  LINK  PROPERTY  HOSTS  PROBLEM\ndomain  example.org\nport    8080\n"},
		{"setting show text --env Dev -o json", "{\n"},
		{"group list -o name", ""},
		{"user create anna --new-password-file " + sh.file("anna", "anna's password") + " -o name", "anna\n"},
		{"group add users anna", ""},
		{"group list users", "USERS  anna\n"},
		{"group remove users anna", ""},
		{"api-key create ci --group users --method TOKEN -o name", "ci\n"},
		{"token create --env Dev --uses 2", "muster-enroll-1.abc\n"},
		{"token list --env Dev -o name", "t1\n"},
		{"token delete t1 --env Dev", ""},
		{"machine show web1 --env Dev", "HOST"},
		{"drift list web1 --env Dev -o csv", "ID,DIFFERENCE"},
		{"host delete web2 --env Dev", ""},
		{"user delete anna", ""},
	} {
		if got := sh.ok(c.line); !strings.Contains(got, c.want) {
			t.Errorf("muster %s: %q, want %q", c.line, got, c.want)
		}
	}

	if got := sh.ok("setting show text --env Dev -o json"); !strings.Contains(got, `"value": "8080"`) {
		t.Errorf("--string: %s", got)
	}

	if got := sh.ok("setting show port -o json"); !strings.Contains(got, `"value": 8080`) {
		t.Errorf("a number: %s", got)
	}
}

// -o yaml prints the same document as -o json, and create accepts both.
func TestOutputCanBeCreated(t *testing.T) {
	sh := newShell(t).seed()
	var fromJSON, fromYAML any
	j := sh.ok("env show Dev -o json")
	y := sh.ok("env show Dev -o yaml")
	if err := json.Unmarshal([]byte(j), &fromJSON); err != nil {
		t.Fatalf("JSON: %v\n%s", err, j)
	}

	if err := yaml.Unmarshal([]byte(y), &fromYAML); err != nil {
		t.Fatalf("YAML: %v\n%s", err, y)
	}

	a, _ := json.Marshal(fromJSON) //nolint:errchkjson // just decoded
	b, _ := json.Marshal(fromYAML) //nolint:errchkjson // just decoded
	if string(a) != string(b) {
		t.Errorf("YAML says %s, JSON says %s", b, a)
	}

	for _, form := range []string{"yaml", "json"} {
		text := sh.ok("app show web -o " + form)
		sh.ok("app create copy-" + form + " -f " + sh.file("copy."+form, text))
		if got := sh.ok("app show copy-" + form + " -o json"); !strings.Contains(got, `"644"`) {
			t.Errorf("the copy from %s: %s", form, got)
		}
	}
}

func TestWaitAndExitCodes(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	stop := sh.agent("")
	if out := sh.ok("app install web web1"); out != "" {
		t.Errorf("install prints %q", out)
	}

	sh.ok("app run-handler web again web1")
	sh.ok("host reapply web1 web motd")
	sh.ok("setting set greeting world --host web1")
	if got := sh.ok("app render web motd --host web1"); got != "hello world\n" {
		t.Errorf("rendered: %q", got)
	}

	stop()
	stop = sh.agent("no such user")
	_, errs, code := sh.run("host service restart web1 web nginx")
	if code != exitTasksFailed || !strings.Contains(errs, "no such user") {
		t.Errorf("a failed task: exit %d, %s", code, errs)
	}

	stop()
	if got := sh.ok("rollout show --host web1"); !strings.Contains(got, "ERROR") ||
		!strings.Contains(got, "no such user") {
		t.Errorf("the failed change: %s", got)
	}

	_, _, code = sh.run("rollout show --host web1 --follow")
	if code != exitTasksFailed {
		t.Errorf("waiting for what failed already: exit %d", code)
	}

	stop = sh.agent("")
	sh.ok("rollout retry --host web1")
	sh.ok("rollout show --host web1 --follow") // a repaired failure no longer counts
	sh.ok("host reapply web1")
	stop()
	if got := sh.ok("rollout list --host web1"); !strings.Contains(got, "ERROR") || !strings.Contains(got, "OK") {
		t.Errorf("changes: %s", got)
	}

	_, errs, code = sh.run("host reapply web1 web motd --timeout 50ms")
	if code != exitWaitOver || !strings.Contains(errs, "50ms") {
		t.Errorf("a wait that runs out: exit %d, %s", code, errs)
	}

	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"host show nope", exitFailed, "nope"},
		{"org create acme", exitConflict, "acme"},
		{"org create a/b", exitFailed, "contains /"},
		{"org delete", exitUsage, "needs ORGANIZATION"},
		{"organization frobnicate", exitUsage, "unknown command"},
		{"org list --nope", exitUsage, "unknown flag"},
		{"org list -o xml", exitUsage, "not \"xml\""},
		{"org create", exitUsage, "needs ORGANIZATION"},
		{"org create -f /nonexistent", exitUsage, "reading the document"},
		{"org create -f " + sh.file("bad", "- a\n- b"), exitUsage, "one YAML or JSON object"},
		{"setting list --app web", exitUsage, "pass --host or --role too"},
		{"drift show web1 x", exitUsage, "applications/APPLICATION"},
		{"user create x", exitUsage, "--new-password-file"},
		{"org list --server http://127.0.0.1:1", exitUnreachable, "cannot be reached"},
		{"org list --server ftp://nonsense", exitUsage, "must look like"},
		{"org list --password-file " + sh.file("wrong", "x"), exitNotAllowed, "is wrong"},
		{"org list --password-file " + sh.file("void", "\n"), exitUsage, "is empty"},
	} {
		_, errs, code := sh.run(c.line)
		if code != c.code || !strings.Contains(errs, c.want) {
			t.Errorf("muster %s: exit %d, %q; want %d with %q", c.line, code, errs, c.code, c.want)
		}
	}

	delete(sh.env, "MUSTER_USER")
	if _, errs, code := sh.run("org list"); code != exitUsage || !strings.Contains(errs, "MUSTER_USER") {
		t.Errorf("without credentials: %d %s", code, errs)
	}
}

func TestExitCodeOfErrors(t *testing.T) {
	for code, err := range map[int]error{
		exitDone:        nil,
		exitFailed:      errors.New("x"),
		exitTasksFailed: fmt.Errorf("w: %w", failedError(2, "task")),
		exitWaitOver:    unfinishedf("x"),
		exitConflict:    model.Errorf(model.Conflict, "x"),
		exitUsage:       usagef("x"),
		exitUnreachable: &client.UnreachableError{URL: "u", Err: errors.New("x")},
		exitNotAllowed:  model.Errorf(model.Forbidden, "x"),
	} {
		if got := exitStatus(err); got != code {
			t.Errorf("%v: exit %d, want %d", err, got, code)
		}
	}

	for _, code := range []model.Code{model.Unavailable, model.Unknown} {
		if got := exitStatus(model.Errorf(code, "x")); got != exitUnreachable {
			t.Errorf("%s: exit %d", code, got)
		}
	}
}

// Names cannot contain control sequences for the terminal.
func TestCellsHaveNoControlCharacters(t *testing.T) {
	if got := output.OneLine("a\x1b[31mb\n\tc\u009bd"); strings.ContainsAny(got, "\x1b\n\t\u009b") {
		t.Errorf("cell %q", got)
	}
}

// Every command has a description, and every type has an example.
func TestHelp(t *testing.T) {
	for _, noun := range Root("dev", func(string) string { return "" }).Commands() {
		if noun.IsAvailableCommand() && (noun.Example == "" || noun.Short == "") {
			t.Errorf("%s has no example or no summary", noun.Name())
		}

		for _, verb := range noun.Commands() {
			if verb.Short == "" {
				t.Errorf("%s %s has no summary", noun.Name(), verb.Name())
			}
		}
	}
}

// Users who are added and removed at the same time are all added and removed, and removing a non-member fails.
func TestConcurrentGroupChangesAreAllKept(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.ok("org create acme")
	var want []string
	var jobs sync.WaitGroup
	for i := range 5 {
		sh.ok(fmt.Sprintf("group add users user%d", i))
	}

	for i := range 10 {
		name := fmt.Sprintf("user%d", i)
		verb := "remove"
		if i >= 5 {
			verb = "add"
			want = append(want, name)
		}

		jobs.Go(func() {
			if _, errs, code := sh.run("group " + verb + " users " + name); code != exitDone {
				t.Errorf("%s %s: exit %d, %s", verb, name, code, errs)
			}
		})
	}

	jobs.Wait()
	if got := sh.ok("group list users -o jsonpath={.users[*].username}"); !slices.Equal(
		slices.Sorted(slices.Values(strings.Fields(got))), want) {
		t.Errorf("members: %q, want %q", got, want)
	}

	if _, errs, code := sh.run("group remove users user0"); code != exitFailed ||
		!strings.Contains(errs, `"user0" is not in the group`) {
		t.Errorf("removing nobody: exit %d, %s", code, errs)
	}
}

// Values are rendered as they were typed, unless JSON was asked for.
func TestSettingsAreRenderedAsTyped(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("app install web web1 --env Dev --detach")
	text := sh.file("text.ftl", "${v}")
	sh.ok("app edit web --upload motd=" + text + " --detach")
	render := func(args ...string) string {
		t.Helper()
		if _, errs, code := sh.runArgs(append([]string{"setting", "set", "--env", "Dev", "--detach"}, args...)...); code != exitDone {
			t.Errorf("setting set %q: %s", args, errs)
		}

		return sh.ok("app render web motd --host web1 --env Dev")
	}

	for _, v := range []string{
		"3.10", "3.1", "8080", "-5", "0", "-0", "007", "+1", "1.0", "1e3", "12345678e9", "12345678901234567890123",
		"0.1234567890123456789", "null", `"x"`, " 5", "5 ", "1_000", "0x1f", "nan", "", "a b", "{", "[1,",
	} {
		if got := render("--", "v", v); got != v {
			t.Errorf("%q is rendered as %q", v, got)
		}
	}

	if got := render("v", "3.10", "--json"); got != "3.1" {
		t.Errorf("the number 3.10 is rendered as %q", got)
	}

	sh.file("text.ftl", "<#if on>${v[0].a}</#if>")
	sh.ok("app edit web --upload motd=" + text + " --detach")
	sh.ok("setting set on true --env Dev --detach")
	if got := render("v", `[{"a": 3.10}]`); got != "3.10" {
		t.Errorf("in a list, 3.10 is rendered as %q", got)
	}

	sh.file("text.ftl", "${v}")
	sh.ok("app edit web --upload motd=" + text + " --detach")
	sh.ok("api POST organizations/{org}/applications/web/parameters --field name=V -f " + sh.file("v.yaml",
		"key: v\nvalue: !!float 1.50\nschema: {type: string}"))
	sh.ok("setting delete v --env Dev --detach")
	if got := sh.ok("app render web motd --host web1 --env Dev"); got != "1.50" {
		t.Errorf("the default 1.50 of a string is rendered as %q", got)
	}

	for _, v := range []string{"3.10", "8080", "true", `{"a": 1}`, `["<b>",  2]`, "null"} {
		if got := render("v", v); got != v {
			t.Errorf("%q, where the schema wants a string, is rendered as %q", v, got)
		}
	}

	if got := render("v", "3.10", "--json"); got != "3.10" {
		t.Errorf("the number 3.10, where the schema wants a string, is rendered as %q", got)
	}
}

// A new value leaves the setting's schema, so that a secret stays one.
func TestNewValueKeepsTheSchema(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.ok("org create acme")
	sh.ok("setting set word -f " + sh.file("word.yaml", "value: a\nschema: {type: string, secret: true}") + " --detach")
	sh.ok("setting set word 3.10 --detach")
	if got := sh.ok("setting show word --show-secrets -o jsonpath={.schema.secret}{.value}"); got != "true3.10\n" {
		t.Errorf("secret and value: %q", got)
	}
}

func TestChangesSayWhichLevelTheyChanged(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("setting set word -f " +
		sh.file("word.yaml", "value: hunter1\nschema: {type: string, secret: true}") + " --detach")
	sh.ok("api POST organizations/{org}/applications/web/parameters --field name=A -f " + sh.file("a.yaml", "key: a"))
	sh.ok("api POST organizations/{org}/applications/web/parameters --field name=B -f " + sh.file("b.yaml", "key: b"))
	sh.ok("api POST organizations/{org}/applications/web/parameters --field name=C -f " + sh.file("c.yaml", "key: c"))
	for _, c := range []struct{ line, done string }{
		{"setting set a 1 --env Dev --detach", "Set a on environment Dev: (none) -> 1"},
		{"setting set a 2 --env Dev --detach", "Set a on environment Dev: 1 -> 2"},
		{"setting set b 1 --host web1 --detach", "Set b on host web1 of environment Dev: (none) -> 1"},
		{"setting set c 1 --detach", "Set c on organization acme: (none) -> 1"},
		{"setting set word hunter2 --detach", "Set word on organization acme: ********"},
		{"group add users anna --env Dev", "Updated group users of environment Dev"},
		{"setting delete a --env Dev --detach", "Deleted a from environment Dev: 2 -> (none)"},
	} {
		if _, errs, code := sh.run(c.line); code != exitDone || !strings.Contains("\n"+errs, "\n"+c.done+"\n") {
			t.Errorf("%s: %d %q, want %q", c.line, code, errs, c.done)
		}
	}

	sh.ok("setting delete word --detach")
	if got := sh.ok("setting list -o name") + sh.ok("group list users -o jsonpath={.users}"); got != "c\n[]\n" {
		t.Errorf("of the organization: %q", got)
	}
}

// A key that nothing else names is stored with a warning, which has the most similar known key.
func TestMisspelledSettingKeyIsNoticed(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("api POST organizations/{org}/applications/web/parameters --field name=Port -f " + sh.file("p.yaml",
		"key: listen_port"))
	for line, want := range map[string]string{
		"setting set greting hi --detach":                       `names "greting": is "greeting" meant?`,
		"setting set listen_prot 80 --env Dev --detach":         `names "listen_prot": is "listen_port" meant?`,
		"setting set zzzzzzzz 1 --env Dev --host web1 --detach": `names "zzzzzzzz"`,
		"setting set greeting hi --detach":                      "",
		"setting set listen_port 80 --env Dev --detach":         "",
	} {
		_, errs, code := sh.run(line)
		if code != exitDone || (want == "" && strings.Contains(errs, "warning")) || !strings.Contains(errs, want) {
			t.Errorf("muster %s: %d %q, want %q", line, code, errs, want)
		}
	}
}
