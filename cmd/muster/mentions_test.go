package main

import (
	"cmp"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/suggest"
)

// mentionedCommands returns the words after "muster" in a file: in text, in the strings of Go, and in calls that pass
// each word as an argument.
func mentionedCommands(name, text string) (all [][]string) {
	calls := regexp.MustCompile(
		`(?:\bcommand\(|\bwords: [^\[\n]*\[|\.(?:muster|musterFails|tryMuster)\(|\.waitMuster\(\[\]string\{)((?:"[a-z][a-z-]*"(?:, |\)|\]|\}))+)`)
	if strings.HasSuffix(name, ".js") || strings.HasSuffix(name, "_test.go") {
		for _, m := range calls.FindAllStringSubmatch(text, -1) {
			all = append(all, regexp.MustCompile(`[a-z-]+`).FindAllString(m[1], -1))
		}
	}

	if strings.HasSuffix(name, ".go") {
		text = goStrings(text)
	}

	// Regular expressions are too slow for all of the repository's text.
	hasNoMention := func(line string) bool { return !strings.Contains(line, "muster ") }
	text = strings.Join(slices.DeleteFunc(strings.Split(text, "\n"), hasNoMention), "\n")

	// The group, the user, and the names of objects in Docker and Kubernetes.
	text = regexp.MustCompile(`(-[gun]|namespace|exec|install|upgrade|rollback|secret|generic) muster `).
		ReplaceAllString(text, " ")
	for _, m := range regexp.MustCompile("(?m)(?:^|\\\\n|bin/|[ \t`\"'(>])muster((?: [a-z][a-z-]*)+)").
		FindAllStringSubmatch(text, -1) {
		all = append(all, strings.Fields(m[1]))
	}

	return all
}

// goStrings returns the string literals of a Go file, one in each line.
func goStrings(source string) string {
	var s scanner.Scanner
	var b strings.Builder
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), []byte(source), nil, 0)
	for {
		switch _, kind, literal := s.Scan(); kind {
		case token.EOF:
			return b.String()
		case token.STRING:
			b.WriteString(literal + "\n")
		}
	}
}

// notCommands are the words after muster in labels of keys, names of users, and the unknown commands of tests.
const notCommands = "authority cut data fly idempotency muster-agent name oidc password session set value"

// unknownWord returns the first word that should be a command and is none, or "". A sentence may continue after a
// command.
func unknownWord(cmd *cobra.Command, words []string) string {
	prose := strings.Fields("a and are as binary can command for from has in is of on or the to with")
	if len(words) == 0 || !cmd.HasSubCommands() || slices.Contains(prose, words[0]) {
		return ""
	}

	if words[0] == "help" && !cmd.HasParent() {
		return unknownWord(cmd, words[1:])
	}

	for _, sub := range cmd.Commands() {
		if sub.Name() == words[0] || sub.HasAlias(words[0]) {
			return unknownWord(sub, words[1:])
		}
	}

	return words[0]
}

// Messages, the web interface, the documentation, scripts and the tests of the lab name only commands that exist.
func TestMentionedCommandsExist(t *testing.T) {
	t.Parallel()
	root := rootCommand(func(string) string { return "" })
	root.InitDefaultCompletionCmd()
	found := 0
	checked := map[string]bool{}
	err := fs.WalkDir(os.DirFS(repository), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || (e.IsDir() && slices.Contains([]string{".git", "node_modules", ".vitepress"}, e.Name())) {
			return cmp.Or(err, fs.SkipDir)
		}

		isTest := strings.HasSuffix(name, "_test.go") && !strings.HasPrefix(name, "test/") // these run their commands
		if !slices.Contains([]string{".go", ".js", ".md", ".sh", ".txt"}, filepath.Ext(name)) ||
			isTest || name == "CHANGELOG.md" || strings.HasPrefix(name, "cmd/muster/testdata/") {
			return nil
		}

		text, err := os.ReadFile(filepath.Join(repository, name))
		if !strings.Contains(string(text), "muster ") &&
			!strings.Contains(string(text), "uster(") && filepath.Ext(name) != ".js" {
			return err
		}

		for _, words := range mentionedCommands(name, string(text)) {
			found++
			if checked[strings.Join(words, " ")] {
				continue
			}

			checked[strings.Join(words, " ")] = true
			if _, err := suggest.Normalize(root, words); err != nil && !slices.Contains(strings.Fields(notCommands), words[0]) {
				t.Errorf("%s names muster %s: %v", name, strings.Join(words, " "), err)
			} else if unknown := unknownWord(root, words); unknown != "" && !slices.Contains(strings.Fields(notCommands), unknown) {
				t.Errorf("%s names muster %s: there is no command %q", name, strings.Join(words, " "), unknown)
			}
		}

		return err
	})
	if err != nil || found < 1000 {
		t.Errorf("only %d commands were found: %v", found, err)
	}
}

func TestMentionOfUnknownCommandIsFound(t *testing.T) {
	t.Parallel()
	root := rootCommand(func(string) string { return "" })
	for name, text := range map[string]string{
		"a.go":      `const hint = "see\nmuster host provision web1"`,
		"a.md":      "Run `muster snapshot save`.",
		"a.js":      `command("inventory", "view", "fly", host)`,
		"a_test.go": `r.muster("host", "instance", host)`,
	} {
		if all := mentionedCommands(name, text); len(all) != 1 || unknownWord(root, all[0]) == "" {
			t.Errorf("%s: %q is not reported: %q", name, text, all)
		}
	}
}
