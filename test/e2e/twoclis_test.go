package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOneCommitChangesNothingWhenAnotherVersionOfTheCLIAppliesIt(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: starts a node in its own process")
	}

	t.Parallel()
	d := newDisaster(t)
	n := d.nodes[0]
	n.start().waitLogin(n.passwordFile())
	d.write("password", mustRead(t, n.passwordFile()))

	// The library is embedded as text, so a replacement of the same length yields a CLI with another library.
	const line, otherLine = "server_tokens off;", "server_tokens  on;"
	other := strings.ReplaceAll(mustRead(t, filepath.Join(d.bin, "muster")), line, otherLine)
	d.write("other", other)
	d.run(n, "chmod +x other")

	const commit = "git add .; git -c user.name=a -c user.email=a@example.org commit -qm Site\n"
	for org, afterApply := range map[string]string{"locked": commit, "unlocked": "git clean -fq"} {
		must(t, os.Mkdir(filepath.Join(d.dir, org), 0o700))
		d.write(org+"/muster.yaml", "site: shop\nroles: {web: {hosts: tier=web, applications: [nginx]}}\n")
		run := func(commands string) string {
			t.Helper()
			const login = "export MUSTER_USER=admin MUSTER_PASSWORD_FILE=../password MUSTER_ORG="
			return d.run(n, login+org+"\ncd "+org+"\n"+commands)
		}

		run("muster org create " + org + "; git init -q; " + commit + "../other apply --yes; " + afterApply)
		const observe = "muster revision list -o name; muster app show nginx --download main"
		want := run(observe)
		if !strings.Contains(want, otherLine) {
			t.Fatalf("the first apply has not stored the other library's nginx:\n%s", want)
		}

		for _, program := range []string{"muster", "../other", "muster"} {
			out := run(program + " apply --yes; git clean -fq")
			if got := run(observe); got != want {
				t.Fatalf("in the %s site, %s has changed\n%.500s\nto\n%.500s\nand printed\n%s", org, program, want, got, out)
			}
		}
	}
}
