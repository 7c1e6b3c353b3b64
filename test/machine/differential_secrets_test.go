//go:build lab

package machine

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	// secretWord marks a value that hosts may receive, but that Muster must never show.
	secretWord = regexp.MustCompile(`SECRET-[a-z0-9-]+`)
	// privateWord marks a value that must never leave the client, such as a Vault password.
	privateWord = regexp.MustCompile(`PRIVATE-[a-z0-9-]+`)
)

// writableDirs are the places of a guest where the agent or Ansible could leave something.
var writableDirs = []string{"/dev/shm", "/etc", "/home", "/opt", "/root", "/run", "/srv", "/tmp", "/var"}

// checkSecrets looks for the marked values of a case wherever they must not be.
func (c *caseRun) checkSecrets(muster *outcome) {
	private := privateWord.FindAllString(c.source, -1)
	all := slices.Concat(private, secretWord.FindAllString(c.source, -1))
	if len(all) == 0 {
		return
	}

	for place, text := range c.visibleTexts(muster) {
		for _, word := range all {
			if containsAny(text, spellings(word)) {
				c.t.Errorf("%s is in %s", word, place)
			}
		}
	}

	// The cases keep their own files with secrets in /srv/out.
	for name, g := range c.agents {
		asApp := append([]string{"setpriv", "--reuid=app", "--regid=app", "--clear-groups"}, grepCommand(all)...)
		files, _ := g.Run(append(asApp, "/dev/shm", "/run", "/tmp", "/var")...)
		c.expectNoFiles("every user of "+name+" can read a secret", files)
	}

	if len(private) > 0 {
		c.checkStaysOnClient(private)
	}
}

// visibleTexts returns what people can see without the permission to read secrets, by where they see it.
func (c *caseRun) visibleTexts(muster *outcome) map[string]string {
	texts := map[string]string{"the output of apply": muster.output}
	show := func(args ...string) {
		out, err := c.tryMuster(args...)
		if err != nil && muster.status == 0 { // after a refusal, the application may not exist
			c.t.Error(err)
		}

		texts["the output of muster "+strings.Join(args, " ")] = out
	}

	if c.Edit != "" && muster.status == 0 {
		c.on(c.agents[host]).sh("sed -i 's/$/ edited/' " + c.Edit)
		c.waitMuster([]string{"drift", "list", host}, c.Edit)
		show("drift", "list", host, "--diff")
		show("drift", "list", host, "-o", "json")
	}

	show("plan", "site")
	show("plan", "site", "-o", "json")
	show("app", "show", c.id, "-o", "json")
	show("host", "show", host, "-o", "json")
	show("host", "inspect", host, "playbooks", "site")
	show("audit", "list", "-o", "json")

	export := c.t.TempDir()
	c.muster("export", export, "--user", "reader", "--password-file", filepath.Join(c.dir, "reader-password"))
	texts["a read-only user's export"] = c.runIn(export, "", "find", ".", "-type", "f", "-exec", "cat", "{}", "+")

	log, err := os.ReadFile(c.site.Nodes[0].Log)
	c.must(err)
	texts["the node's log"] = string(log)

	for name, g := range c.agents {
		texts["the journal of "+name] = g.MustRun(c.t, "journalctl", "--all", "-o", "export")
	}

	return texts
}

// checkStaysOnClient checks that neither the node nor a host has received any of the words.
func (c *caseRun) checkStaysOnClient(words []string) {
	grep := grepCommand(words)
	for name, g := range c.agents {
		files, _ := g.Run(slices.Concat(grep, writableDirs)...)
		c.expectNoFiles(name+" has received a private value", files)
	}

	// The node encrypts secrets, so only an export can show them.
	export := c.t.TempDir()
	c.muster("export", export, "--with-secrets")
	files, _ := c.net.Command(append(grep, export, c.site.Nodes[0].Dir)...).CombinedOutput()
	c.expectNoFiles("the node has received a private value", string(files))
}

// expectNoFiles reports the output of grepCommand, which also shows if grep could not run.
func (c *caseRun) expectNoFiles(problem, files string) {
	c.t.Helper()
	if files != "" {
		c.t.Errorf("%s:\n%s", problem, files)
	}
}

// grepCommand returns a command that lists the files with any of the words. The caller appends the directories.
func grepCommand(words []string) []string {
	argv := []string{"grep", "--recursive", "--files-with-matches", "--fixed-strings", "--no-messages"}
	for _, word := range words {
		for _, spelling := range spellings(word) {
			argv = append(argv, "-e", spelling)
		}
	}

	return argv
}

// spellings returns a word, and what any Base64 text that contains the word has at each of the three alignments.
func spellings(word string) []string {
	all := []string{word}
	for skip := range 3 {
		rest := word[skip:]
		all = append(all, base64.StdEncoding.EncodeToString([]byte(rest[:len(rest)/3*3])))
	}

	return all
}

func containsAny(text string, parts []string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}
