//go:build lab

package cli

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/testenv"
)

const (
	vaultTree = "applications/legacy/trees/t/"

	// vaultSite has the Vault of Dev, which is promoted from Test. Every secret contains "planted".
	vaultSite = `site: acme
organization: acme
settings: {greeting: hello}
roles: {all: {hosts: "*", applications: [legacy]}}
environments:
  Test: {settings: {vault: !vault ` + vaultTree + `all/*}}
  Dev:
    promoteFrom: Test
    settings: {vault: !vault [` + vaultTree + `all/*, ` + vaultTree + `dev/*]}
`
)

// vaultProject is a site with an Ansible project that uses Vault.
type vaultProject struct {
	exported
	password   string
	plaintexts map[string]string // by their keys in the playbook's attribute
}

func newVaultProject(t *testing.T) vaultProject {
	e := newShell(t).writeSite("muster.yaml", vaultSite,
		"applications/legacy/application.yaml", "trees: [{name: t, path: /srv/legacy}]\n"+
			`playbooks: [{tree: t, playbook: site.yml, vault: "${vault}"}]`,
		vaultTree+"site.yml", "[]",
		vaultTree+"ansible.cfg", "[defaults]\nvault_password_file = open\nlog_path = ansible.log\n",
		vaultTree+".gitignore", "open",
		vaultTree+"open", "hunter2",
		vaultTree+"all/vars.yml", "a: b",
		vaultTree+"dev/vars.yml", "a: b")
	p := vaultProject{e, "hunter2", map[string]string{}}
	p.encryptFiles(map[string]string{"all/vault.yml": "a: planted-all\n", "dev/vault.yml": "a: planted-dev\n"})
	return p
}

// encrypt returns the ciphertexts of some plaintexts, under the same names.
func (p vaultProject) encrypt(plaintexts map[string]string) map[string]string {
	p.t.Helper()
	dir := p.t.TempDir()
	names := slices.Sorted(maps.Keys(plaintexts))
	cmd := exec.Command("ansible-vault", "encrypt", "--vault-password-file", p.file("password", p.password))
	for i, name := range names {
		cmd.Args = append(cmd.Args, filepath.Join(dir, fmt.Sprint(i)))
		if err := os.WriteFile(cmd.Args[len(cmd.Args)-1], []byte(plaintexts[name]), 0o600); err != nil {
			p.t.Fatal(err)
		}
	}

	if out, err := cmd.CombinedOutput(); err != nil {
		p.t.Fatalf("ansible-vault: %v: %s", err, out)
	}

	ciphertexts := map[string]string{}
	for i, name := range names {
		text, err := os.ReadFile(filepath.Join(dir, fmt.Sprint(i)))
		if err != nil {
			p.t.Fatal(err)
		}

		ciphertexts[name] = string(text)
		p.plaintexts[resourcetype.VaultKey(text)] = plaintexts[name]
	}

	return ciphertexts
}

func (p vaultProject) encryptFiles(plaintexts map[string]string) {
	p.t.Helper()
	for name, text := range p.encrypt(plaintexts) {
		p.file("site/"+vaultTree+name, text)
	}
}

// inline returns YAML with an encrypted value for each variable.
func (p vaultProject) inline(variables map[string]string) (text string) {
	for name, ciphertext := range p.encrypt(variables) {
		text += name + ": !vault |\n" + strings.ReplaceAll("  "+strings.TrimSpace(ciphertext), "\n", "\n  ") + "\n"
	}

	return text
}

// start applies and promotes the site, and enrolls the host h00 in Dev.
func (p vaultProject) start() *coretest.Site {
	p.expectHidden("apply --detach " + p.folder)
	p.ok("promote Dev --detach")
	world := &coretest.World{T: p.t, DB: p.db}
	world.Org, world.Env = p.ids()
	return world.EnrollHosts(1)
}

// expectHidden runs a command, and checks that it prints neither a plaintext nor a ciphertext.
func (p vaultProject) expectHidden(line string) string {
	p.t.Helper()
	out, errs, code := p.run(line)
	if code != exitDone || hasPlanted(out+errs) || strings.Contains(out+errs, "ANSIBLE_VAULT;") {
		p.t.Fatalf("muster %s: exit %d: %.3000s%.3000s", line, code, out, errs)
	}

	return out + errs
}

// hasPlanted reports whether a text contains "planted", also in base64 at any offset.
func hasPlanted(text string) bool {
	return slices.ContainsFunc([]string{"planted", "cGxhbnRl", "BsYW50ZW", "wbGFudGVk"}, func(form string) bool {
		return strings.Contains(text, form)
	})
}

// expectDelivered checks that the last playbook that h00 has received has the plaintext of each encrypted file in its
// tree, and that one of them is want. It returns what the agent gets.
func (p vaultProject) expectDelivered(hosts *coretest.Site, want string) (resourcetype.Playbook, resourcetype.Secrets) {
	p.t.Helper()
	hosts.Settle()
	hosts.ExpectSync("h00", model.InSync)
	view := p.db.Local()
	var last model.Task
	changes := state.List[model.Change](view, model.ChangesOf(hosts.IDs["h00"]))
	byNumber := func(a, b *model.Change) int { return a.OrderNum - b.OrderNum }
	for _, change := range slices.SortedFunc(slices.Values(changes), byNumber) {
		for _, task := range hosts.Row(change).Tasks {
			if task.Type == resourcetype.Playbooks {
				last = task
			}
		}
	}

	if len(last.Want) == 0 || last.Fail != "" {
		p.t.Fatalf("the host has no playbook: %s", last.Fail)
	}

	var playbook resourcetype.Playbook
	attributes, secrets := resourcetype.CutSecrets(last.Want)
	hosts.Must(json.Unmarshal(attributes, &playbook))
	var delivered []string
	for key, secret := range playbook.Vault {
		plaintext, err := base64.StdEncoding.DecodeString(secret.Content)
		if err != nil || string(plaintext) != p.plaintexts[key] {
			p.t.Errorf("%s is %.100q (%v), want %.100q", key, plaintext, err, p.plaintexts[key])
		}

		delivered = append(delivered, string(plaintext))
	}

	if !slices.Contains(delivered, want) {
		p.t.Errorf("the host has %.100q, want %q", delivered, want)
	}

	entries, err := state.DecodedContent[[]model.TreeEntry](view, hosts.Org, last.Content)
	hosts.Must(err)
	for _, e := range *entries {
		content, _ := state.Content(view, hosts.Org, e.Digest)
		_, ok := playbook.Vault[resourcetype.VaultKey(content)]
		if ok != strings.HasPrefix(string(content), resourcetype.VaultHeader) || e.Path == "open" || e.Path == "ansible.log" {
			p.t.Errorf("the host has %s, and its plaintext is there: %t", e.Path, ok)
		}
	}

	return playbook, secrets
}

func TestVaultOfRealisticSizeReachesHostsAndStaysHidden(t *testing.T) {
	t.Parallel()
	p := newVaultProject(t)
	var bundle strings.Builder
	for i := 0; bundle.Len() < 20<<10; i++ {
		fmt.Fprintf(&bundle, "planted%.57s\n", state.Digest(fmt.Append(nil, i)))
	}

	files := map[string]string{
		"all/bundle.pem": bundle.String(),
		"all/store.p12":  "\x00\xff\xfeplanted\r\n",
		"dev/mixed.yml": "pin: 73914628\nkey: |\n  planted line one\n  planted line two\n" +
			p.inline(map[string]string{"nested": "planted-nested"}),
	}
	for i := range 30 {
		files[fmt.Sprintf("all/%d.yml", i)] = fmt.Sprintf("user: planted-user-%d\npassword: planted-password-%[1]d\n", i)
	}

	variables := map[string]string{}
	for i := range 200 {
		variables[fmt.Sprint("v", i)] = fmt.Sprintf("planted-%024d", i)
	}

	p.encryptFiles(files)
	p.file("site/"+vaultTree+"all/vars.yml", p.inline(variables))

	const says = "The hosts of environment Dev can read these Vault files through the setting vault: " + vaultTree
	if got := p.expectHidden("plan " + p.folder); !strings.Contains(got, says) {
		t.Errorf("the plan doesn't say who can read the files: %s", got)
	}

	hosts := p.start()
	playbook, secrets := p.expectDelivered(hosts, "planted-nested")
	if len(playbook.Vault) != len(p.plaintexts) {
		t.Errorf("the host has %d of %d plaintexts", len(playbook.Vault), len(p.plaintexts))
	}

	texts := []string{"73914628", "planted line two", strings.Fields(bundle.String())[100]}
	for _, secret := range playbook.Vault {
		texts = append(texts, secret.Texts...)
		for _, text := range secret.Texts {
			if !slices.Contains(secrets.Texts, text) {
				t.Errorf("the agent's secrets lack %.80q", text)
			}
		}
	}

	output := strings.Join(texts, "\n")
	for _, masked := range []string{secrets.MaskText(output), plan.KnownSecrets(p.db.Local(), hosts.IDs["h00"]).Mask(output)} {
		if strings.Trim(masked, "*\n") != "" {
			t.Errorf("masking leaves %.200q", masked)
		}
	}

	p.unchanged()
	copied := exported{p.shell, filepath.Join(p.dir, "copied")}
	p.expectHidden("export " + copied.folder)
	copied.unchanged()

	p.ok("user create bob --new-password-file " + p.file("bob", "bob-password"))
	p.ok("group add readonly bob")
	export := filepath.Join(p.dir, "export")
	p.expectHidden("export " + export + p.asBob())
	hosts.Must(filepath.WalkDir(export, func(name string, _ fs.DirEntry, err error) error {
		if content, _ := os.ReadFile(name); hasPlanted(string(content)) || strings.Contains(string(content), "hunter2") {
			t.Errorf("a read-only user gets a secret in %s", name)
		}

		return err
	}))
}

func TestDevGetsNeitherProdsVaultNorThePassword(t *testing.T) {
	t.Parallel()
	p := newVaultProject(t)
	p.encryptFiles(map[string]string{"prod.yml": "a: planted-prod\n"})
	p.edit("muster.yaml", "environments:\n", "environments:\n  Prod: {settings: {vault: !vault "+vaultTree+"prod.yml}}\n")
	hosts := p.start()
	hosts.Settle()

	dev := p.newUser("dev", "admin --env Dev")
	link := p.file("link.yaml", "link: organizations/acme/environments/Prod/settings/vault")
	for _, line := range []string{"setting set vault --host h00 --detach -f " + link, "setting show vault --env Prod"} {
		out, errs, code := dev.run(line)
		t.Logf("muster %s: exit %d: %s%s", line, code, out, errs)
		if code == exitDone || hasPlanted(out+errs) {
			t.Error("Dev's administrator was not refused")
		}
	}

	// The host can fetch each task and each file of its changes.
	hosts.Settle()
	view := p.db.Local()
	var received strings.Builder
	for _, change := range state.List[model.Change](view, model.ChangesOf(hosts.IDs["h00"])) {
		for _, task := range hosts.Row(change).Tasks {
			received.Write(task.Want)
			if task.Type != resourcetype.Playbooks {
				continue
			}

			entries, err := state.DecodedContent[[]model.TreeEntry](view, hosts.Org, task.Content)
			hosts.Must(err)
			for _, digest := range resourcetype.PlaybookContents(*entries) {
				content, _ := state.Content(view, hosts.Org, digest)
				received.Write(content)
			}
		}
	}

	for text, want := range map[string]bool{"planted-dev": true, "planted-prod": false, p.password: false} {
		if got := strings.Contains(received.String(), text); got != want {
			t.Errorf("the host in Dev has received %s: %t", text, got)
		}
	}
}

func TestVaultFileAndItsSettingArePromotedTogether(t *testing.T) {
	t.Parallel()
	p := newVaultProject(t)
	hosts := p.start()
	p.expectDelivered(hosts, "a: planted-dev\n")

	// Only Dev's own setting changes, which would not wait for a promotion on its own.
	p.encryptFiles(map[string]string{"dev/vault.yml": "a: planted-second\n"})
	if got := p.expectHidden("plan " + p.folder); !strings.Contains(got, "encrypted with Ansible Vault") {
		t.Errorf("the plan doesn't show the edit: %s", got)
	}

	p.expectHidden("plan -o json " + p.folder)
	p.expectHidden("apply --detach " + p.folder)
	p.expectDelivered(hosts, "a: planted-dev\n")
	p.expectHidden("promote Dev --diff")
	p.expectHidden("promote Dev --dry-run")
	p.expectHidden("promote Dev --detach")
	p.expectDelivered(hosts, "a: planted-second\n")

	// The commit from which a hotfix starts has neither the password nor the file of !file.
	p.edit("muster.yaml", "hello", "!file ../greeting")
	p.file("greeting", "hello")
	p.commitAll()
	p.ok("apply --detach " + p.folder)
	p.ok("promote Dev --detach")
	hosts.Settle()
	p.encryptFiles(map[string]string{"dev/vault.yml": "a: planted-hotfix\n"})
	p.commit("Rotate")
	p.expectHidden("apply --hotfix Dev --detach " + p.folder)
	p.expectDelivered(hosts, "a: planted-hotfix\n")
}

// commitAll puts the site into Git, and gives the tree's files the modes that a checkout has.
func (p vaultProject) commitAll() {
	p.git("init")
	p.commit("Start")
	for _, name := range []string{"all", "dev", "site.yml", "ansible.cfg", ".gitignore"} {
		p.remove(vaultTree + name)
	}

	p.git("restore", ".")
}

func TestHotfixAfterARekeyNeedsBothPasswords(t *testing.T) {
	t.Parallel()
	p := newVaultProject(t)
	p.commitAll()
	hosts := p.start()
	hosts.Settle()

	old := p.file("old", p.password)
	p.password = "hunter3"
	p.file("site/"+vaultTree+"open", p.password)
	p.encryptFiles(map[string]string{"all/vault.yml": "a: planted-all\n", "dev/vault.yml": "a: planted-new\n"})
	p.commit("Rekey")
	p.expect("apply --hotfix Dev --detach "+p.folder, exitUsage, "list several in ANSIBLE_VAULT_IDENTITY_LIST")
	p.expectDelivered(hosts, "a: planted-dev\n")

	p.edit(vaultTree+"ansible.cfg", "log_path", "vault_identity_list = "+old+"\nlog_path")
	p.commit("Keep the old password")
	p.expectHidden("apply --hotfix Dev --detach " + p.folder)
	p.expectDelivered(hosts, "a: planted-new\n")
}

func TestHotfixOfAnApplicationWithIncludedFilesIsRefused(t *testing.T) {
	t.Parallel()
	p := newVaultProject(t)
	p.file("site/"+vaultTree+".gitignore", "open\nroles")
	p.writeSite("muster.yaml", vaultSite, vaultTree+"roles/galaxy/tasks/main.yml", "[]")
	p.edit("applications/legacy/application.yaml", "name: t,", "name: t, include: [roles],")
	p.commitAll()
	hosts := p.start()
	hosts.Settle()

	p.edit("muster.yaml", "hello", "fixed")
	p.commit("Fix a setting")
	p.expectHidden("apply --hotfix Dev --detach " + p.folder)
	hosts.Settle()

	// No commit says which version of the role the edit starts from.
	p.encryptFiles(map[string]string{"dev/vault.yml": "a: planted-hotfix\n"})
	p.commit("Fix the application")
	p.expect("apply --hotfix Dev --detach "+p.folder, exitConflict, "includes files that Git ignores")
	p.expectDelivered(hosts, "a: planted-dev\n")
}

func TestVaultThatEnvironmentsShareIsStoredOnce(t *testing.T) {
	t.Parallel()
	p := newVaultProject(t)
	large := strings.Repeat("planted\n", 10_000)
	p.encryptFiles(map[string]string{"all/large": large})
	more := "environments:\n"
	for i := range 3 {
		more += fmt.Sprintf("  More%d: {settings: {vault: !vault %sall/*}}\n", i, vaultTree)
	}

	p.edit("muster.yaml", "environments:\n", more)
	if _, errs, code := p.run("apply --detach " + p.folder); code == exitDone || !strings.Contains(errs, "split the change") {
		t.Errorf("five copies of a large Vault: exit %d, %s", code, errs)
	}

	p.edit("muster.yaml", more, "environments:\n")
	p.edit("muster.yaml", "greeting: hello", "greeting: hello, shared: !vault "+vaultTree+"all/*")
	p.edit("muster.yaml", "{settings: {vault: !vault "+vaultTree+"all/*}}", "{}")
	p.edit("muster.yaml", vaultTree+"all/*, ", "")
	p.edit("applications/legacy/application.yaml", "${vault}", "${shared + vault!{}}")
	hosts := p.start()
	_, secrets := p.expectDelivered(hosts, large)
	if got := secrets.MaskText("planted-all planted-dev"); got != "*** ***" {
		t.Errorf("masking leaves %q", got)
	}

	p.encryptFiles(map[string]string{"all/large": large + "planted"})
	p.expectHidden("apply --detach " + p.folder)
	p.ok("promote Dev --detach")
	p.expectDelivered(hosts, large+"planted")
}

func TestVaultFailuresSayWhatToDo(t *testing.T) {
	t.Parallel()
	p := newVaultProject(t)
	refuses := func(says string) {
		t.Helper()
		if _, errs, code := p.run("plan " + p.folder); code != exitUsage || !strings.Contains(errs, says) ||
			hasPlanted(errs) || strings.Contains(errs, "hunter") {
			t.Errorf("exit %d, %q; want %q", code, errs, says)
		}
	}

	p.encryptFiles(map[string]string{"dev/large": strings.Repeat("planted\n", 20_000)})
	refuses("as a setting, but the maximum is 200 KiB")
	p.remove(vaultTree + "dev/large")

	p.file("site/"+vaultTree+"dev/damaged", "$ANSIBLE_VAULT;1.1;AES256\nxyz\n")
	refuses("dev/damaged: ansible-vault has failed: to see why")
	p.remove(vaultTree + "dev/damaged")

	script := p.file("site/"+vaultTree+"open", "hunter3")
	refuses("all/vault.yml: the Vault password is wrong")

	p.file("site/"+vaultTree+"open", "#!/bin/sh -x\necho hunter2; exit 1")
	if err := os.Chmod(script, 0o700); err != nil {
		t.Fatal(err)
	}

	refuses("ansible-vault has failed")

	p.remove(vaultTree + "open")
	refuses("the Vault password file does not exist")

	p.remove(vaultTree + "ansible.cfg")
	refuses("no terminal to ask for it: set ANSIBLE_VAULT_PASSWORD_FILE")
	if got := p.expectHidden("validate " + p.folder); strings.Contains(got, "warning") {
		t.Errorf("validate warns: %s", got)
	}
}

func TestVaultAsksOnceAndOnlyAtATerminal(t *testing.T) {
	// Only a new process can have a controlling terminal.
	const variable = "MUSTER_TEST_VAULT_SITE"
	if dir := os.Getenv(variable); dir != "" {
		_, errs, code := newShell(t).run("plan " + dir)
		fmt.Println("exit", code, errs)
		return
	}

	t.Parallel()
	p := newVaultProject(t)
	p.remove(vaultTree + "ansible.cfg")
	for isTyping, want := range map[bool]string{true: "exit 0", false: "no terminal to ask for it"} {
		master, terminal := testenv.Terminal(t)
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=2m")
		cmd.Env = append(os.Environ(), variable+"="+p.folder)
		cmd.Stdout = terminal
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Ctty: 1}
		if isTyping {
			cmd.Stdin = terminal
		}

		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}

		_ = terminal.Close()
		var screen strings.Builder
		for {
			if _, err := io.CopyN(&screen, master, 1); err != nil {
				break
			}

			if strings.HasSuffix(screen.String(), "Vault password: ") {
				fmt.Fprintln(master, "hunter2")
			}
		}

		got := screen.String()
		prompts := strings.Count(got, "Vault password: ")
		if err := cmd.Wait(); err != nil || !strings.Contains(got, want) || prompts > 1 || (prompts == 1) != isTyping {
			t.Errorf("%v: the terminal shows %q, want %q", err, got, want)
		}
	}
}
