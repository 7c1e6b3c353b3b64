package sitedir

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const (
	projectDir   = "applications/legacy/trees/project"
	legacyFile   = "applications/legacy/application.yaml"
	withPlaybook = "playbooks: [{tree: project, playbook: site.yml, inventory: production}]\n"
)

// newProject returns a site whose tree has a playbook, and more files as pairs of path and content.
func newProject(t *testing.T, pairs ...string) string {
	t.Helper()
	dir := t.TempDir()
	put(t, dir, SiteFile, "site: s")
	declareTree(t, dir, "", withPlaybook)
	put(t, dir, projectDir+"/site.yml", "- {hosts: all, vars_files: [local settings.yml], tasks: [copy: {src: certs/}]}")
	for i := 0; i < len(pairs); i += 2 {
		put(t, dir, filepath.Join(projectDir, pairs[i]), pairs[i+1])
	}

	return dir
}

func declareTree(t *testing.T, dir, include, rest string) {
	t.Helper()
	put(t, dir, legacyFile, "trees: [{name: project, path: /srv/project, include: ["+include+"]}]\n"+rest)
}

func needGit(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}
}

func git(t *testing.T, dir string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		args := strings.Fields("-c user.name=a -c user.email=a@example.org " + line)
		if _, err := (repository{dir: dir}).text(t.Context(), args...); err != nil {
			t.Fatal(err)
		}
	}
}

// uploaded returns the paths in the site's tree, or the error from reading the site.
func uploaded(dir string) string {
	tree, err := ReadSite(dir, SiteOptions{})
	if err != nil {
		return err.Error()
	}

	var paths []string
	for _, e := range tree.Objects[1].Trees["project"].Entries {
		paths = append(paths, e.Path)
	}

	return strings.Join(paths, " ")
}

func expectUploaded(t *testing.T, dir, want string) {
	t.Helper()
	if got := uploaded(dir); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func expectRefusal(t *testing.T, dir, want string) {
	t.Helper()
	if got := uploaded(dir); !strings.Contains(got, want) {
		t.Errorf("got %q, want an error with %q", got, want)
	}
}

func TestIgnoredFilesAreOmittedWhereverTheRepositoryIs(t *testing.T) {
	needGit(t)
	for name, setUp := range map[string]func(site, project string){
		"no repository":     func(_, _ string) {},
		"the site's":        func(site, _ string) { git(t, site, "init") },
		"around the site":   func(site, _ string) { git(t, filepath.Dir(site), "init") },
		"ignoring the site": func(site, _ string) { git(t, filepath.Dir(site), "init"); put(t, site, "../.gitignore", "*") },
		"an ignored clone": func(site, project string) {
			git(t, site, "init")
			git(t, project, "init")
			put(t, site, ".gitignore", "project")
		},
		"a submodule": func(site, project string) {
			git(t, project, "init", "add .", "commit -m Add")
			git(t, site, "init", "submodule add ./"+projectDir+" "+projectDir, "submodule absorbgitdirs")
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := newProject(t,
				".gitignore", ".envrc\n.venv\n*.pyc\n*.retry\n*~\nnotes\n.vault_pass\n.ansible/\n:odd\n.tool",
				".envrc", "x", ".vault_pass", "x", "site.retry", "x", "notes/todo", "x", ":odd", "x", ".tool/hosts", "x",
				".venv/lib/ansible/files/a.yml", "x", "roles/old/library/__pycache__/a.pyc", "x", "vars/main.yml~", "x")
			project := filepath.Join(dir, projectDir)
			if err := os.MkdirAll(project+"/.ansible/roles", 0o700); err != nil {
				t.Fatal(err)
			}

			if err := os.Symlink("/usr/bin/python3", project+"/.venv/python"); err != nil {
				t.Fatal(err)
			}

			setUp(dir, project)
			expectUploaded(t, dir, ".gitignore site.yml")
		})
	}
}

func TestGitDecidesWhatIsIgnored(t *testing.T) {
	needGit(t)
	dir := newProject(t, "tracked.log", "x", "other.log", "x", "vendor/a/tracked.tmp", "x", "vendor/a/other.tmp", "x")
	put(t, dir, ".gitignore", "*.log")
	expectUploaded(t, dir, "site.yml vendor vendor/a vendor/a/other.tmp vendor/a/tracked.tmp")

	git(t, dir, "init", "add -f "+projectDir+"/tracked.log")
	git(t, filepath.Join(dir, projectDir, "vendor/a"), "init", "add tracked.tmp")
	put(t, dir, projectDir+"/vendor/a/.git/info/exclude", "*.tmp")
	const want = "site.yml tracked.log vendor vendor/a vendor/a/tracked.tmp"
	expectUploaded(t, dir, want)

	// Git sets these for a hook.
	t.Setenv("GIT_DIR", ".git")
	t.Setenv("GIT_INDEX_FILE", filepath.Join(dir, ".git/index"))
	expectUploaded(t, dir, want)

	t.Setenv("PATH", "")
	expectRefusal(t, dir, `cannot find out which files Git ignores: exec: "git"`)
	expectUploaded(t, newProject(t), "site.yml")
}

func TestIgnoredFileThatAnsibleWouldLoadIsRefusedUntilItIsIncluded(t *testing.T) {
	needGit(t)
	for ignored, file := range map[string]string{
		"roles/geerlingguy.nginx": "roles/geerlingguy.nginx/tasks/main.yml",
		"group_vars/all/mine.yml": "group_vars/all/mine.yml",
		"filter_plugins":          "filter_plugins/a.py",
		"galaxy":                  "galaxy/a/README",
		".ansible/more":           ".ansible/more/a/README",
		"production":              "production",
		"local settings.yml":      "local settings.yml",
		"certs/web.pem":           "certs/web.pem",
		"sub/ansible.cfg":         "sub/ansible.cfg",
	} {
		dir := newProject(t, ".gitignore", "/"+ignored, file, "x",
			"ansible.cfg", "[defaults]\nroles_path = ./galaxy:.ansible/more\n")
		expectRefusal(t, dir, "files that Git ignores are not uploaded, but Ansible would load "+ignored+": add each")

		declareTree(t, dir, ignored, withPlaybook)
		if got := uploaded(dir); !strings.Contains(got, " "+file) || strings.Contains(got, "ignores") {
			t.Errorf("with %s included, got %q", ignored, got)
		}
	}
}

func TestIncludeTakesNeitherJunkNorPasswords(t *testing.T) {
	needGit(t)
	dir := newProject(t, ".gitignore", "roles\n.envrc", ".envrc", "x",
		"roles/a/main.yml", "x", "roles/a/__pycache__/a.pyc", "x", "roles/a/.vault_pass", "x")
	git(t, filepath.Join(dir, projectDir, "roles/a"), "init")
	for _, include := range []string{"roles/", "'roles/*'", "'*'"} {
		declareTree(t, dir, include, withPlaybook)
		expectUploaded(t, dir, ".gitignore roles roles/a roles/a/main.yml site.yml")
	}

	declareTree(t, dir, "roles, .envrc, roles/a/.vault_pass", withPlaybook)
	expectUploaded(t, dir, ".envrc .gitignore roles roles/a roles/a/main.yml site.yml")

	declareTree(t, dir, "roles/b", withPlaybook)
	expectRefusal(t, dir, `"include" has "roles/b", which matches nothing in the tree`)
}

func TestIgnoredFileNeverSilentlyVanishesFromAPlainTree(t *testing.T) {
	needGit(t)
	dir := newProject(t, ".gitignore", "dist\n.DS_Store", "dist/a.js", "x", "dist/b.js", "x", ".DS_Store", "x")
	declareTree(t, dir, "", "")
	expectRefusal(t, dir, "but hosts would miss dist: add each")

	declareTree(t, dir, "dist", "")
	expectUploaded(t, dir, ".gitignore dist dist/a.js dist/b.js site.yml")
}

func TestPasswordThatOnlyThisMachineCanFindIsOmitted(t *testing.T) {
	dir := newProject(t, "absolute", "x", "home", "x", "variable", "x", "production", "x")
	project := filepath.Join(dir, projectDir)
	t.Setenv("HOME", dir)
	t.Setenv("ANSIBLE_VAULT_PASSWORD_FILE", project+"/variable")
	put(t, project, "ansible.cfg", fmt.Sprintf(
		"[defaults]\nvault_identity_list = %s/absolute, b@~/%s/home, c@~/production, d@outside", project, projectDir))
	if err := os.Symlink("/etc/passwd", project+"/outside"); err != nil {
		t.Fatal(err)
	}

	expectUploaded(t, dir, "ansible.cfg production site.yml")
	tree, err := ReadSite(dir, SiteOptions{})
	if err != nil || !strings.Contains(tree.IgnoredFiles()[0], "project/absolute is not uploaded, because it is a password") {
		t.Errorf("there is no warning: %v", err)
	}
}

func FuzzSearchPaths(f *testing.F) {
	f.Add("roles_path = a:../b\ninventory: [x", "a/b")
	f.Fuzz(func(_ *testing.T, config, file string) {
		if filepath.IsLocal(file) {
			isCovered(file, searchPaths(".", []byte(config)))
		}
	})
}
