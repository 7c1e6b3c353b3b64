package filetree_test

import (
	"bytes"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hq/muster/fsm/model/filetree"
)

func TestTreeNeverHasAPasswordFile(t *testing.T) {
	link := func(target string) *fstest.MapFile {
		return &fstest.MapFile{Mode: fs.ModeSymlink, Data: []byte(target)}
	}
	files := fstest.MapFS{
		"ansible.cfg": {Data: []byte("[defaults]\nvault_password_file = ./keys/open ; a comment\n" +
			"vault_identity_list = dev@{{CWD}}/dev, prod@linked, production@~/production, loop@loop, /production\n" +
			"become_password_file: sudo\nconnection_password_file=ssh\n")},
		"sub/ansible.cfg": link("real.cfg"),
		"sub/real.cfg":    {Data: []byte("[defaults]\nvault_password_file = ../above\n")},
		"keys":            link("private"),
		"linked":          link("keys/prod"),
		"loop":            link("loop"),
		".vault_key":      link("target"),
		"production":      {Data: []byte("web1")},
		"files/vault.key": {Data: []byte("$ANSIBLE_VAULT;1.1;AES256\n00")},
	}
	passwords := []string{
		"above", "dev", "private/open", "private/prod", "ssh", "sub/.vault_pass.txt", "sudo", "target", "vault-password",
	}
	for _, name := range passwords {
		files[name] = &fstest.MapFile{Data: []byte("hunter2 " + name)}
	}

	tree, err := filetree.Read(files, ".")
	check(t, err)
	if !slices.Equal(tree.Passwords, passwords) {
		t.Errorf("the passwords are %q, want %q", tree.Passwords, passwords)
	}

	for _, content := range tree.Contents {
		if bytes.Contains(content, []byte("hunter2")) {
			t.Errorf("the tree has the content %q", content)
		}
	}

	if got := listing(tree); !strings.Contains(got, "production") || !strings.Contains(got, "files/vault.key") {
		t.Errorf("the tree lacks a file that is not a password: %s", got)
	}
}

func FuzzPasswordFiles(f *testing.F) {
	f.Add("vault_identity_list = a@link/pw, b@../x", "dir")
	f.Fuzz(func(t *testing.T, config, target string) {
		tree, err := filetree.Read(fstest.MapFS{
			"ansible.cfg": {Data: []byte(config)},
			"link":        {Mode: fs.ModeSymlink, Data: []byte(target)},
			"dir/pw":      {Data: []byte("hunter2")},
		}, ".")
		if err != nil {
			return
		}

		for _, e := range tree.Entries {
			if _, ok := tree.Contents[e.Digest]; ok != e.IsFile() || slices.Contains(tree.Passwords, e.Path) {
				t.Errorf("the tree has %+v", e)
			}
		}
	})
}
