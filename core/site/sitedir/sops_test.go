package sitedir

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const sopsSample = `db: {password: "ENC[AES256_GCM,a]", tls.key: "ENC[AES256_GCM,b]", empty: ""}
note_unencrypted: hunter2
sops: {version: 3.13.1}
`

// readWithSOPS reads a site with a secrets.yaml and two settings that have the same reference.
func readWithSOPS(t *testing.T, content, reference string, sops *SOPS) (*Site, error) {
	t.Helper()
	dir := t.TempDir()
	settings := "site: s\nsettings:\n  a: !sops " + reference + "\n  b: !sops " + reference
	for name, text := range map[string]string{SiteFile: settings, "secrets.yaml": content} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	return ReadSite(dir, SiteOptions{SOPS: sops})
}

func expectSOPSMistake(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), "muster.yaml:3: !sops") || !strings.Contains(err.Error(), want) ||
		strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v, want %q with its line and without the secret", err, want)
	}
}

func TestSOPSReferencesAreCheckedWithoutTheProgram(t *testing.T) {
	t.Setenv("PATH", "")
	for _, key := range []string{"db", "db.password", "db.tls.key"} {
		tree, err := readWithSOPS(t, sopsSample, "secrets.yaml#"+key, nil)
		if err != nil || len(tree.UnreadSecrets()) != 2 || len(tree.IgnoredFiles()) > 0 {
			t.Errorf("%s: got %+v, %v", key, tree, err)
		}
	}

	for reference, want := range map[string]string{
		"secrets.yaml#db.pasword":       "no value for",
		"secrets.yaml#db.empty":         "is empty",
		"secrets.yaml#db.":              "no value for",
		"secrets.yaml#":                 "no value for",
		"secrets.yaml#sops.version":     "no value for",
		"secrets.yaml#note_unencrypted": "is not encrypted",
		"secrets.yaml":                  "is not encrypted",
		"missing.yaml#a":                "the site has no file missing.yaml",
		"../secrets.yaml#a":             "outside the site",
		"/etc/passwd":                   "outside the site",
	} {
		_, err := readWithSOPS(t, sopsSample, reference, nil)
		expectSOPSMistake(t, err, want)
	}

	for _, plain := range []string{"db: hunter2", "db: *hunter2", "hunter2", ""} {
		_, err := readWithSOPS(t, plain, "secrets.yaml#db", nil)
		expectSOPSMistake(t, err, "not a YAML or JSON file that SOPS has encrypted")
	}

	_, err := readWithSOPS(t, sopsSample, "secrets.yaml#db", NewSOPS(t.Context()))
	expectSOPSMistake(t, err, "sops is not installed")
}

// installFakeSOPS puts a sops of version 3.12 on the PATH, which runs script to decrypt.
func installFakeSOPS(t *testing.T, script string) {
	t.Helper()
	dir := t.TempDir()
	program := "#!/bin/sh\nif [ $1 = --version ]; then echo sops 3.12.2; exit; fi\n" + script
	if err := os.WriteFile(filepath.Join(dir, "sops"), []byte(program), 0o700); err != nil {
		t.Fatal(err)
	}

	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

func TestFakeSOPSRunsOnceForEachFile(t *testing.T) {
	installFakeSOPS(t, `mkdir "$0.ran" && echo '{"db": 1}'`)
	if _, err := readWithSOPS(t, sopsSample, "secrets.yaml#db", NewSOPS(t.Context())); err != nil {
		t.Error(err)
	}
}

func TestOldFakeSOPSGetsNoVaultFile(t *testing.T) {
	installFakeSOPS(t, `echo '{"db": 1}'`)
	for _, key := range []string{
		"vault_address", `"\x76ault_address"`, "Vault_addreſs", "!!binary dmF1bHRfYWRkcmVzcw==",
	} {
		content := strings.Replace(sopsSample, "version: 3.13.1", "key_groups: [{hc_vault: [{"+key+" : http://x}]}]", 1)
		_, err := readWithSOPS(t, content, "secrets.yaml#db", NewSOPS(t.Context()))
		expectSOPSMistake(t, err, "install SOPS 3.13")
	}
}

func TestVaultKeysThatLeadToOtherEndpointsAreRefused(t *testing.T) {
	read := func(field string) error {
		content := strings.Replace(sopsSample, "version: 3.13.1", "key_groups: [{hc_vault: [{"+field+"}]}]", 1)
		_, err := readWithSOPS(t, content, "secrets.yaml#db", nil)
		return err
	}

	if err := read(`vault_address: "https://[::1]:8200/", engine_path: team/transit, key_name: site.v2`); err != nil {
		t.Error(err)
	}

	for _, field := range []string{
		"key_name: ../../sys/seal", "KEY_NAME: a/b", "key_name: !!binary Li4vLi4vc3lzL3NlYWw=", `key_name: "%2e%2e"`,
		"!!binary a2V5X25hbWU= : ..", "a: &up .. , key_name: *up ", "<<: {key_name: ..}", "key_name: [..]",
		"engine_path: transit/../kv", `engine_path: "sys/seal?"`, `engine_path: "sys/seal#"`,
		`vault_address: "http://vault:8200/v1/sys/seal?"`, `vault_address: "http://vault:8200@thief"`,
	} {
		expectSOPSMistake(t, read(field), "could misuse your Vault token")
	}
}

func TestFailuresOfFakeSOPSRevealNothing(t *testing.T) {
	for script, want := range map[string]string{
		"echo hunter2; echo hunter2 >&2; exit 1": "sops has failed",
		"echo hunter2":                           "did not print a JSON object",
		`echo '{"db": "ENC[AES256_GCM,a]"}'`:     "nothing to decrypt",
		`echo '{"db": {"a": "********"}}'`:       "has the mask",
	} {
		installFakeSOPS(t, script)
		_, err := readWithSOPS(t, sopsSample, "secrets.yaml#db", NewSOPS(t.Context()))
		expectSOPSMistake(t, err, want)
	}

	installFakeSOPS(t, "exec tail -f /dev/null")
	ctx, cancel := context.WithTimeout(t.Context(), sopsTimeout/1000)
	defer cancel()

	_, err := readWithSOPS(t, sopsSample, "secrets.yaml#db", NewSOPS(ctx))
	expectSOPSMistake(t, err, "did not finish")
}
