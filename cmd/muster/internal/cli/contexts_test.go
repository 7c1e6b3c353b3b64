package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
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

	if out := sh.ok("context list"); !strings.Contains(out, "default  true     admin  "+api) {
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

// The organization and environment of a login are defaults for commands at the same server with the same user.
func TestContextDefaults(t *testing.T) {
	sh := newShell(t)
	api := sh.env["MUSTER_SERVER"]
	sh.env = map[string]string{"XDG_CONFIG_HOME": filepath.Join(sh.dir, "config")}
	if _, errs, code := sh.run("context list"); code != exitUsage || !strings.Contains(errs, "muster login") {
		t.Errorf("without a login: %d %s", code, errs)
	}

	login := "login --server " + api + " --user admin --password-file " + filepath.Join(sh.dir, "pw")
	sh.ok(login)
	for _, org := range []string{"acme", "corp"} {
		sh.ok("org create " + org)
		sh.ok("env create Prod --org " + org)
		sh.ok("host create " + org + "1 --org " + org + " --env Prod")
	}

	refused := func(line, want string) {
		t.Helper()
		if _, errs, code := sh.run(line); code != exitUsage || !strings.Contains(errs, want) {
			t.Errorf("%s: %d %s", line, code, errs)
		}
	}

	hosts := func(line, want string) {
		t.Helper()
		if out := strings.TrimSpace(sh.ok("host list -o name" + line)); out != want {
			t.Errorf("host list%s: %q, want %q", line, out, want)
		}
	}

	refused("host list", "muster context set")
	refused("context set", "set what?")
	refused("context set --env Prod", "of which organization?")
	refused("context set nowhere --org acme", "there is no context")
	sh.ok("context set --org acme --env Prod")
	hosts("", "acme1")
	if out := sh.ok("context list"); !strings.Contains(out, "acme") ||
		!strings.Contains(out, "Prod") || strings.Contains(out, "token") {
		t.Errorf("shown: %s", out)
	}

	// Flags and variables win, and the environment of another organization is not used.
	hosts(" --org corp --env Prod", "corp1")
	refused("host show corp1 --org corp", "which environment?")
	sh.env["MUSTER_ORG"] = "corp"
	refused("host show corp1", "which environment?")
	delete(sh.env, "MUSTER_ORG")

	// Completion uses the same defaults.
	if out := sh.ok("__complete host show ac"); !strings.Contains(out, "acme1") {
		t.Errorf("completed: %s", out)
	}

	sh.ok(login) // again, at the same server
	hosts("", "acme1")
	refused("host list --user admin --password-file "+filepath.Join(sh.dir, "pw")+" --server "+api, "which organization?")
	sh.ok("context set --org corp")
	refused("host show corp1", "which environment?")
	sh.ok("context set default --env Prod")
	hosts("", "corp1")
	sh.ok("context set --org= --env=")
	refused("host list", "which organization?")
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
		!strings.Contains(notes, "newt is invited, and has to accept with: muster account accept acme") {
		t.Errorf("%d %s", code, notes)
	}

	sh.ok("user create anna --new-password-file " + filepath.Join(sh.dir, "pw"))
	if _, notes, _ := sh.run("group add users anna"); strings.Contains(notes, "invited") {
		t.Errorf("adding a user notes %s", notes)
	}

	as := " --user anna --password-file " + filepath.Join(sh.dir, "pw")
	if _, errors, code := sh.run("account decline acme" + as); code == 0 || !strings.Contains(errors, "no invitation") {
		t.Errorf("%d %s", code, errors)
	}

	sh.ok("account invitations" + as)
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
	s := &session{printer: printer{w: out}}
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
