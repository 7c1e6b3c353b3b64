package ui

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The browser tests parse the command lines of the screens that they open. This test also covers the dialogs that none
// of them opens, as far as the source spells out a command's words.
func TestScreensShowOnlyCommandsThatExist(t *testing.T) {
	t.Parallel()
	list, err := os.ReadFile("../../cmd/muster/testdata/commands.txt")
	if err != nil {
		t.Fatal(err)
	}

	commands := strings.Split(string(list), "\n")
	isGroup := func(name string) bool {
		return slices.ContainsFunc(commands, func(other string) bool { return strings.HasPrefix(other, name+" ") })
	}

	files, _ := filepath.Glob("static/*/*.js") // the pattern is valid
	call := regexp.MustCompile(`(?:\bcommand\(|words: .*?=> \(?\[|\(host\) => \[)\s*((?:"[a-z-]+"(?:,\s+)?)+)`)
	checked := 0
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}

		for _, match := range call.FindAllStringSubmatch(string(source), -1) {
			// Words after the name of a command are its arguments.
			name := ""
			for word := range strings.FieldsSeq(strings.NewReplacer(`"`, "", ",", "").Replace(match[1])) {
				if name == "" || isGroup(name) {
					name = strings.TrimSpace(name + " " + word)
				}
			}

			checked++
			if !slices.Contains(commands, name) {
				t.Errorf("%s shows muster %s, which doesn't exist", file, name)
			}
		}
	}

	if checked < 100 {
		t.Errorf("found only %d command lines, so the pattern is out of date", checked)
	}
}
