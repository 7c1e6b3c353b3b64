//go:build lab

package machine

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"golang.org/x/tools/txtar"
)

// The classes of cases.
const (
	expectSame    = "same"
	expectRefused = "refused"
)

// defaultInventory is the file hosts of a case that has no inventory of its own.
const defaultInventory = "[web]\nweb1\nweb2\n"

// ansibleCase is a file in testdata/ansible, whose README.md explains the exported fields.
type ansibleCase struct {
	Purpose            string             `yaml:"purpose"`
	Expect             string             `yaml:"expect"`
	Message            string             `yaml:"message"`
	Refuses            []string           `yaml:"refuses"`
	Fails              bool               `yaml:"fails"`
	Attributes         playbookAttributes `yaml:"attributes"`
	Flags              []string           `yaml:"flags"`
	Prepare            string             `yaml:"prepare"`
	Restore            string             `yaml:"restore"`
	Vault              []string           `yaml:"vault"`
	VaultInEnvironment bool               `yaml:"vaultInEnvironment"`
	Edit               string             `yaml:"edit"`

	name     string
	id       string         // names the application, because an error that has the case's name would match Message
	source   string         // the whole file
	versions [][]txtar.File // the repository, followed by later edits of it
}

// playbookAttributes are the attributes of a playbook that have an equivalent on the command line of ansible-playbook.
type playbookAttributes struct {
	Playbook  string         `yaml:"playbook"`
	Inventory string         `yaml:"inventory,omitempty"`
	Host      string         `yaml:"host,omitempty"`
	Vars      map[string]any `yaml:"vars,omitempty"`
	Tags      []string       `yaml:"tags,omitempty"`
	SkipTags  []string       `yaml:"skipTags,omitempty"`
}

// arguments returns the equivalent arguments of ansible-playbook.
func (a playbookAttributes) arguments(t *testing.T) []string {
	args := []string{a.Playbook}
	if a.Inventory != "" {
		args = append(args, "--inventory", a.Inventory)
	}

	for _, tag := range a.Tags {
		args = append(args, "--tags", tag)
	}

	for _, tag := range a.SkipTags {
		args = append(args, "--skip-tags", tag)
	}

	if len(a.Vars) > 0 {
		vars, err := json.Marshal(a.Vars)
		if err != nil {
			t.Fatal(err)
		}

		args = append(args, "--extra-vars", string(vars))
	}

	return args
}

func readAnsibleCases(t *testing.T) []*ansibleCase {
	t.Helper()
	paths, _ := filepath.Glob("testdata/ansible/*.txtar") // the pattern is valid
	if len(paths) == 0 {
		t.Fatal("testdata/ansible has no cases")
	}

	var cases []*ansibleCase
	for i, path := range paths {
		c, err := readAnsibleCase(path)
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}

		c.id = fmt.Sprint("case", i+1)
		cases = append(cases, c)
	}

	return cases
}

func readAnsibleCase(path string) (*ansibleCase, error) {
	source, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}

	c := &ansibleCase{
		Attributes: playbookAttributes{Playbook: "site.yml", Inventory: "hosts"},
		name:       strings.TrimSuffix(filepath.Base(path), ".txtar"),
		source:     string(source),
	}

	archive := txtar.Parse(source)
	header := yaml.NewDecoder(bytes.NewReader(archive.Comment))
	header.KnownFields(true)
	if err := header.Decode(c); err != nil {
		return nil, err
	}

	switch {
	case c.Purpose == "":
		return nil, errors.New("purpose is missing")
	case c.Expect != expectSame && c.Expect != expectRefused:
		return nil, errors.New("expect must be same or refused")
	case c.Expect != expectSame && c.Message == "":
		return nil, errors.New("message is missing")
	case c.Expect == expectRefused && c.Refuses == nil:
		c.Refuses = twinHosts
	}

	var files []txtar.File
	if c.Attributes.Inventory == "hosts" {
		files = append(files, txtar.File{Name: "hosts", Data: []byte(defaultInventory)})
	}

	for _, file := range archive.Files {
		if file.Name == "then" {
			c.versions = append(c.versions, files)
			files = nil
			continue
		}

		files = append(files, file)
	}

	c.versions = append(c.versions, files)
	return c, nil
}

// commit writes a case's files into the Git repository dir, in their order, and commits them.
func (r *rig) commit(dir string, files []txtar.File) {
	for _, file := range files {
		name, kind, _ := strings.Cut(strings.TrimSuffix(file.Name, ")"), " (")
		kind, vaultID, _ := strings.Cut(kind, " for ")
		path := filepath.Join(dir, name)
		content := string(file.Data)
		r.must(os.MkdirAll(filepath.Dir(path), 0o755))

		switch kind {
		case "":
			r.must(os.WriteFile(path, []byte(r.encryptValues(dir, content)), 0o644))
		case "executable":
			r.must(os.WriteFile(path, file.Data, 0o755))
		case "encrypted":
			r.must(os.WriteFile(path, []byte(r.encrypt(dir, vaultID, content)), 0o644))
		case "link":
			r.must(os.Symlink(strings.TrimSpace(content), path))
		case "removed":
			r.must(os.Remove(path))
		default:
			r.t.Fatalf("%s: unknown kind of file", file.Name)
		}
	}

	r.runIn(dir, "", "sh", "-ec",
		"git init -q; git add -A; git -c user.name=Test -c user.email=test@example.com commit -qm Edit")
}

var valueToEncrypt = regexp.MustCompile(`!encrypt .*`)

// encryptValues replaces each "!encrypt TEXT" with an inline Vault value.
func (r *rig) encryptValues(dir, content string) string {
	const newLine = "\n          "
	return valueToEncrypt.ReplaceAllStringFunc(content, func(value string) string {
		encrypted := r.encrypt(dir, "", strings.TrimPrefix(value, "!encrypt "))
		return "!vault |" + newLine + strings.ReplaceAll(strings.TrimSpace(encrypted), "\n", newLine)
	})
}

// encrypt encrypts with a password that the ansible.cfg in dir names. vaultID selects one of several.
func (r *rig) encrypt(dir, vaultID, plain string) string {
	argv := []string{"ansible-vault", "encrypt", "--output", "-"}
	if vaultID != "" {
		argv = append(argv, "--encrypt-vault-id", vaultID)
	}

	return r.runIn(dir, plain, argv...)
}

// runIn runs a program in a directory, without the user's configuration, and returns its standard output.
func (r *rig) runIn(dir, input string, argv ...string) string {
	r.t.Helper()
	var stderr bytes.Buffer
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + r.dir, "LC_ALL=C.UTF-8"}
	cmd.Stdin = strings.NewReader(input)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		r.t.Fatalf("%q: %v\n%s", argv, err, &stderr)
	}

	return string(out)
}
