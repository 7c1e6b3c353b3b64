package sitedir

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const someCiphertext = "$ANSIBLE_VAULT;1.1;AES256\n6162\n"

func TestVaultMistakesAreFoundWithoutAPassword(t *testing.T) {
	dir := newProject(t, "vars/vault.yml", someCiphertext, "vars/plain.yml", "a: b", "broken.yml", "a: !vault |\n\t[")
	for value, want := range map[string]string{
		"!vault P/vars/vault.yml":                     "",
		"!vault [./P/vars/*.yml]":                     "",
		"!vault P/vars":                               "project/vars is a directory",
		"!vault [P/*]":                                "project/vars is a directory",
		"!vault [P/vars/vault.yml, P/vars/plain.yml]": "plain.yml is neither encrypted with Ansible Vault nor valid YAML",
		"!vault P/broken.yml":                         "broken.yml is neither encrypted",
		"!vault P/host_vars/*":                        "no file in the site matches " + projectDir + "/host_vars/*",
		"!vault ../outside":                           "no file in the site matches",
		"!vault []":                                   "must be followed by the path of a Vault file",
		"!vault [[a]]":                                "must be followed by the path of a Vault file",
		`!vault "$ANSIBLE_VAULT;1.1;AES256\n6162"`:    "must be followed by the path of a Vault file",
		"[!vault P/vars/vault.yml]":                   "!vault cannot stand here",
	} {
		put(t, dir, SiteFile, "site: s\nsettings:\n  vault: "+strings.ReplaceAll(value, "P/", projectDir+"/"))
		if _, err := ReadSite(dir, SiteOptions{}); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", value, err, want)
		}
	}
}

func TestVaultNeedsAnsible(t *testing.T) {
	dir := newProject(t, "vault.yml", someCiphertext)
	put(t, dir, SiteFile, "site: s\nsettings:\n  vault: !vault "+projectDir+"/vault.yml")
	t.Setenv("PATH", "")
	_, err := ReadSite(dir, SiteOptions{Vault: NewVault(t.Context(), dir, false)})
	if !strings.Contains(fmt.Sprint(err), "vault.yml: ansible-vault is not installed on this machine") {
		t.Errorf("got %v", err)
	}
}

func TestVaultReadersNameEachScopeAndItsFiles(t *testing.T) {
	dir := newProject(t, "a", someCiphertext, "b", someCiphertext)
	put(t, dir, SiteFile, strings.ReplaceAll(`site: s
settings: {vault: !vault P/a}
environments: {Prod: {settings: {vault: !vault [P/a, P/b, P/a]}}}
roles: {db: {hosts: "*", settings: {vault: !vault P/b}}}
hosts: {Prod/h: {settings: {vault: !vault P/b}, applications: {legacy: {settings: {vault: !vault P/a}}}}}
`, "P/", projectDir+"/"))
	tree, err := ReadSite(dir, SiteOptions{})
	if err != nil {
		t.Fatal(err)
	}

	shorten := strings.NewReplacer(projectDir+"/", "", " can read these Vault files through the setting vault", "")
	got := shorten.Replace(strings.Join(slices.Sorted(slices.Values(tree.VaultReaders())), "\n"))
	const want = `The application on host Prod/h/legacy: a
The host Prod/h: b
The hosts of all environments: a
The hosts of environment Prod: a, b
The hosts of role db: b`
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestSecretTextsOfAPlaintext(t *testing.T) {
	for _, c := range []struct {
		source    ciphertext
		plaintext string
		want      []string
	}{
		{
			ciphertext{file: "vault.yml"},
			"a: one\na: !unsafe two\npin: 0042\nflag: true\nnone:\nlist: [{b: &x three}, *x]\nkey: |\n  four\n  five\n",
			[]string{"0042", "four\nfive\n", "one", "three", "two"},
		},
		{ciphertext{file: "vault"}, `{"a": [1.50, "", "********"]}`, []string{"1.50"}},
		{ciphertext{file: "vault"}, "one\ntwo\n", []string{"one\ntwo\n"}},
		{ciphertext{file: "vault.yml"}, "a: [one\n", []string{"a: [one"}},
		{ciphertext{file: "vault.yml"}, "---\n", nil},
		{ciphertext{file: "vault.yml", isInline: true}, "one: two # three", []string{"one: two # three"}},
		{ciphertext{file: "users.conf"}, "one: two\n", []string{"one: two"}},
		{ciphertext{file: "latin1.txt"}, "caf\xe9 secret", []string{"caf\n secret"}},
		{ciphertext{file: "store.p12"}, "\x00\xff", nil},
	} {
		if got := c.source.secretTexts([]byte(c.plaintext)); !slices.Equal(got, c.want) {
			t.Errorf("%q: got %q, want %q", c.plaintext, got, c.want)
		}
	}
}

func FuzzVaultFile(f *testing.F) {
	f.Add([]byte(someCiphertext))
	f.Add([]byte("a: &a [*a]\nb: !vault |\n  $ANSIBLE_VAULT;1.1;AES256\n  6162\n---\n"))
	f.Fuzz(func(t *testing.T, content []byte) {
		for _, c := range findCiphertexts("vault.yml", content) {
			if !strings.HasPrefix(string(c.text), "$ANSIBLE_VAULT;") {
				t.Errorf("found %q", c.text)
			}
		}

		if slices.Contains(ciphertext{}.secretTexts(content), "") {
			t.Error("a string to mask is empty")
		}
	})
}
