package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

// A login is stored readable only by its owner, without the password, and is used until the logout.
func TestLoginAndLogout(t *testing.T) {
	sh := newShell(t)
	api := sh.env["MUSTER_SERVER"]
	sh.env = map[string]string{"XDG_CONFIG_HOME": filepath.Join(sh.dir, "config")}
	if _, errs, code := sh.run("user list"); code != exitUsage || !strings.Contains(errs, "muster login") {
		t.Errorf("not logged in: %d %s", code, errs)
	}

	if _, _, code := sh.run("login --server " + api + " --user admin --password-file " +
		sh.file("bad", "wrong password")); code != exitNotAllowed {
		t.Errorf("a wrong password: %d", code)
	}

	sh.ok("login --server " + api + " --user admin --password-file " + filepath.Join(sh.dir, "pw"))
	path := filepath.Join(sh.dir, "config", "muster", "contexts.yaml")
	info, err := os.Stat(path)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("%v %v", info, err)
	}

	if b, err := os.ReadFile(path); err != nil || strings.Contains(string(b), "correct horse") {
		t.Errorf("the file holds the password, or nothing: %v", err)
	}

	if out := sh.ok("user list"); !strings.Contains(out, "admin") {
		t.Errorf("users: %s", out)
	}

	if out := sh.ok("account show --sessions"); !strings.Contains(out, "muster on") {
		t.Errorf("sessions: %s", out)
	}

	if out := sh.ok("context list"); !strings.Contains(out, "default  true     admin  "+serverOf(api)) {
		t.Errorf("contexts: %s", out)
	}

	// The token goes to its own server only.
	if _, _, code := sh.run("user list --server http://127.0.0.1:1"); code != exitUsage {
		t.Errorf("at another server: %d", code)
	}

	if _, _, code := sh.run("context use nowhere"); code != exitUsage {
		t.Errorf("a context that is none: %d", code)
	}

	sh.ok("logout")
	if out := sh.ok("context list -o name"); out != "" {
		t.Errorf("contexts after logging out: %s", out)
	}

	if _, _, code := sh.run("user list"); code != exitUsage {
		t.Errorf("after logging out: %d", code)
	}
}

// loggedIn replaces the shell's variables with a stored login of the administrator, and returns the login command.
func (sh *shell) loggedIn() string {
	login := "login --server " + serverOf(sh.env["MUSTER_SERVER"]) + " --user admin --password-file " +
		filepath.Join(sh.dir, "pw")
	sh.env = map[string]string{"XDG_CONFIG_HOME": filepath.Join(sh.dir, "config")}
	sh.ok(login)
	return login
}

// outputs checks the standard output of a command.
func (sh *shell) outputs(line, want string) {
	sh.t.Helper()
	if got := strings.Join(strings.Fields(sh.ok(line)), " "); got != want {
		sh.t.Errorf("muster %s prints %q, want %q", line, got, want)
	}
}

func TestOrganizationComesFromFlagSiteVariableOrContext(t *testing.T) {
	sh := newShell(t)
	login := sh.loggedIn()
	const which = "whoami -o jsonpath={.organization}"
	sh.expect("host list", exitUsage, "muster org create")
	sh.ok("org create only")
	sh.outputs(which, "only")
	for _, org := range []string{"flag", "site", "variable", "context"} {
		sh.ok("org create " + org)
	}

	sh.expect("host list", exitUsage, "several organizations (context, flag, only, site, variable): pass --org")
	sh.expect("context set", exitUsage, "pass --org")
	sh.expect("context set nowhere --org acme", exitUsage, "there is no context")
	sh.ok("context set --org context")
	sh.ok(login) // again, at the same server
	sh.outputs(which, "context")

	sh.env["MUSTER_ORG"] = "variable"
	sh.outputs(which, "variable")

	sh.file("muster.yaml", "site: shop\norganization: site\nsettings: {password: !env PASSWORD}\n")
	t.Chdir(sh.dir)
	sh.outputs(which, "site")
	sh.outputs(which+" --org flag", "flag")

	sh.file("muster.yaml", "organization: [")
	sh.expect("host list", exitUsage, "cannot read the organization in muster.yaml")
}

func TestContextFlagSelectsALoginAndOverridesVariables(t *testing.T) {
	sh := newShell(t).seed()
	login := sh.loggedIn()
	sh.ok("user create anna --new-password-file " + filepath.Join(sh.dir, "pw"))
	sh.ok(strings.Replace(login, "admin", "anna", 1) + " --context second")
	sh.outputs("whoami -o name", "anna")

	sh.env["MUSTER_SERVER"] = "http://127.0.0.1:1"
	sh.env["MUSTER_API_KEY"] = "wrong"
	sh.outputs("--context default whoami -o name", "admin")
	sh.expect("whoami --context third", exitUsage, `there is no context "third"`)
}

func TestAPIKeyAndServerComeFromVariables(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	token := sh.ok("api-key create ci --group readonly -o jsonpath={.token}")
	sh.env = map[string]string{"MUSTER_SERVER": serverOf(sh.env["MUSTER_SERVER"]), "MUSTER_API_KEY": token}
	sh.outputs("hosts -o name", "Dev/web1")
	if _, errs, _ := sh.run("hosts --debug"); strings.Contains(errs, strings.TrimSpace(token)) {
		t.Errorf("--debug prints the token: %s", errs)
	}
}

// Neither a context nor the fact that there is only one environment changes the level that a command acts on.
func TestContextNeverChangesALevel(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.loggedIn()
	sh.expect("context set --org acme --env Dev", exitUsage, "a context has no environment")

	// Someone may write an environment into the file, or set the variable.
	sh.ok("context set --org acme")
	edit(t, contextsFile(func(k string) string { return sh.env[k] }), "organization: acme",
		"organization: acme\n        environment: Dev")
	sh.env["MUSTER_ENVIRONMENT"] = "Dev"
	sh.env["MUSTER_ENV"] = "Dev"

	sh.ok("user create bob --new-password-file " + filepath.Join(sh.dir, "pw"))
	sh.ok("group add admin bob")
	sh.ok("group add admin bob --env Dev")
	sh.ok("group remove admin bob")
	sh.outputs("group list admin -o jsonpath={.users[*].username}", "admin")
	sh.outputs("group list admin --env Dev -o jsonpath={.users[*].username}", "bob")

	sh.ok("setting set port=1")
	sh.ok("secret set word --generate")
	sh.ok("drift mode enforce")
	sh.outputs("setting list -o name", "port word")
	sh.outputs("setting list --env Dev -o name", "")
	sh.outputs("drift mode -o jsonpath={.level}/{.drift}", "organization/enforce")
}

func TestInvitationCommands(t *testing.T) {
	sh := newShell(t)
	sh.ok("org create acme")
	sh.ok("group add users newt")
	id := strings.Fields(sh.ok("group list --invitations -o name"))
	if len(id) != 1 {
		t.Fatalf("invitations %q", id)
	}

	if _, _, code := sh.run("group confirm " + id[0]); code != exitConflict {
		t.Errorf("before there is such a user: %d", code)
	}

	sh.ok("user create newt --new-password-file " + filepath.Join(sh.dir, "pw"))
	sh.ok("group confirm " + id[0]) // as a cluster administrator
	if out := sh.ok("group list --invitations -o name"); out != "" {
		t.Errorf("afterwards: %s", out)
	}
}

// Names that are only invited may be misspelled.
func TestGroupAddNotesInvitation(t *testing.T) {
	sh := newShell(t)
	sh.ok("org create acme")
	if _, notes, code := sh.run("group add users newt"); code != 0 ||
		!strings.Contains(notes, "newt is invited, and must accept by running muster account accept acme") {
		t.Errorf("%d %s", code, notes)
	}

	sh.ok("user create anna --new-password-file " + filepath.Join(sh.dir, "pw"))
	if _, notes, _ := sh.run("group add users anna"); strings.Contains(notes, "is invited") {
		t.Errorf("adding a user notes %s", notes)
	}

	as := " --user anna --password-file " + filepath.Join(sh.dir, "pw")
	if _, errors, code := sh.run("account decline acme" + as); code == 0 || !strings.Contains(errors, "no invitation") {
		t.Errorf("%d %s", code, errors)
	}

	sh.ok("account show --invitations" + as)
}

func TestUserFlagKeepsTheServerOfTheContext(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	server := serverOf(sh.env["MUSTER_SERVER"])
	asAdmin := " --user admin --password-file " + sh.env["MUSTER_PASSWORD_FILE"]
	sh.env = map[string]string{"XDG_CONFIG_HOME": sh.dir}
	sh.ok("login " + server + asAdmin)
	sh.ok("org list" + asAdmin)
	sh.expect("audit list --user bob", exitUsage, "pass --actor")
}

// The token of a registration is read from the first line of standard input.
func TestConfirmRegistration(t *testing.T) {
	if got, err := askSecret(t.Context(), strings.NewReader("secret token\r\nmore\n"), io.Discard, "Token"); err != nil ||
		got != "secret token" {
		t.Errorf("%q, %v", got, err)
	}

	for _, c := range []struct {
		in, want string
		args     []string
	}{
		{"", "no token on standard input", []string{"account", "confirm"}},
		{"x", "", []string{"account", "confirm", "TOKEN-AS-ARGUMENT"}},
	} {
		cmd := Root("dev", func(string) string { return "" })
		cmd.SetArgs(c.args)
		cmd.SetIn(strings.NewReader(c.in))
		cmd.SetErr(io.Discard)
		cmd.SetOut(io.Discard)
		if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v: %v", c.args, err)
		}
	}
}

// FuzzContexts reads any file of contexts. Writing and reading it again returns the same.
func FuzzContexts(f *testing.F) {
	f.Add([]byte("current: a\ncontexts:\n  a: {server: 'https://x', user: u, token: t}\n"))
	f.Add([]byte("contexts: null"))
	f.Add([]byte("a: &a [*a]"))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := decodeContexts(b)
		if err != nil {
			return
		}

		dir := t.TempDir()
		env := func(key string) string { return map[string]string{"XDG_CONFIG_HOME": dir}[key] }
		if err := c.write(env); err != nil {
			t.Fatal(err)
		}

		again, err := readContexts(env)
		if err != nil || again.Current != c.Current || len(again.Contexts) != len(c.Contexts) {
			t.Fatalf("%+v came back as %+v: %v", c, again, err)
		}
	})
}

// A configuration that is kept elsewhere, as people do with links, stays there.
func TestContextsAreWrittenThroughLink(t *testing.T) {
	dir := t.TempDir()
	kept := filepath.Join(dir, "kept.yaml")
	path := filepath.Join(dir, "muster", "contexts.yaml")
	if err := errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.WriteFile(kept, nil, 0o600),
		os.Symlink("../kept.yaml", path)); err != nil {
		t.Fatal(err)
	}

	c := contexts{Current: "a", Contexts: map[string]login{"a": {Server: "https://x"}}}
	if err := c.write(func(key string) string { return map[string]string{"XDG_CONFIG_HOME": dir}[key] }); err != nil {
		t.Fatal(err)
	}

	if b, err := os.ReadFile(kept); err != nil || !strings.Contains(string(b), "https://x") {
		t.Errorf("the file that the link leads to: %q, %v", b, err)
	}

	if to, err := os.Readlink(path); err != nil || to != "../kept.yaml" {
		t.Errorf("the link leads to %q, %v", to, err)
	}
}

// TestOtherNamesOfStandardOutputAreRecognized uses an open file, as a shell does for > file.
func TestOtherNamesOfStandardOutputAreRecognized(t *testing.T) {
	out, err := os.Create(filepath.Join(t.TempDir(), "out"))
	if err != nil {
		t.Fatal(err)
	}

	defer out.Close() //nolint:errcheck // nothing more is written
	s := &session{out: output.Printer{W: out}}
	for path, want := range map[string]bool{
		"-":                                 true,
		out.Name():                          true,
		fmt.Sprintf("/dev/fd/%d", out.Fd()): true,
		out.Name() + "2":                    false,
	} {
		if got := s.isOutput(path); got != want {
			t.Errorf("%s: %t", path, got)
		}
	}
}

// write replaces the stored logins.
func (c contexts) write(env func(string) string) error {
	return updateContexts(env, func(all *contexts) error {
		*all = c
		return nil
	})
}
