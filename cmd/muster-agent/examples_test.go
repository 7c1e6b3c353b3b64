package main

import (
	"os"
	"path/filepath"
	"testing"
)

// example returns a trial of an application in examples.
func example(t *testing.T, name string) trial {
	return trial{t, filepath.Join("..", "..", "examples", "applications", name+".yaml"), t.TempDir()}
}

func TestExampleProxyRendersItsSettings(t *testing.T) {
	t.Parallel()
	r := example(t, "proxy")
	r.run("apply", 2)
	r.run("check", 0)
	r.run("check --diff --set maintenance=true --set port=81", 2, "+        return 503;",
		"-        proxy_pass http://backends;", "+    listen 81;")
}

func TestExampleBasicsKeepsOtherKeysOfTheFile(t *testing.T) {
	t.Parallel()
	r := example(t, "basics")
	r.write(r.root, "etc/systemd/journald.conf", "[Journal]\nStorage=auto\n")
	r.run("apply --set journal_size=1G", 2)
	r.expect("etc/systemd/journald.conf", "[Journal]\nStorage=auto\nSystemMaxUse=1G\n")
}

// It is not parallel: a process that another test starts while the script is written makes the script "busy".
func TestExamplePluginManagesOneAlias(t *testing.T) {
	r := example(t, "mail-aliases")
	script, err := os.ReadFile("../../examples/plugins/alias")
	if err != nil {
		t.Fatal(err)
	}

	installed := r.write(r.root, "etc/muster-agent/collections/alias", string(script))
	if err := os.Chmod(installed, 0o755); err != nil {
		t.Fatal(err)
	}

	const others = "postmaster: root\n"
	r.write(r.root, "etc/aliases", "root:\t\"|/bin/old\"\n"+others)
	r.run("apply", 2)
	r.run("check", 0)
	r.expect("etc/aliases", others+"root: ops@example.org\n")

	code, out, errs := run(t, "plugin", "test", "alias", "--root", r.root, "--name", "www", "--set", "to=root", "--apply")
	if code != 0 {
		t.Fatalf("plugin test: status %d:\n%s%s", code, out, errs)
	}

	r.expect("etc/aliases", others+"root: ops@example.org\n")
}
