package cause

import (
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
)

// Programs and words of command lines.
const (
	readers = "cat less more head tail grep ls stat diff cmp wc file du df id getent journalctl top htop ps sleep " +
		"true test watch md5sum sha256sum"
	readVerbs = "status show list cat policy search info is-active is-enabled"
	shells    = "sh bash dash ash zsh ksh fish su"
	killers   = "kill pkill killall"
	managers  = "apt apt-get dpkg dnf dnf5 yum rpm zypper pacman apk"
	// fileTools change only the files that they are given.
	fileTools = "chmod chown chgrp cp mv rm rmdir ln mkdir touch sed tee truncate install vi vim nano sudoedit"
	// plainWords are the arguments that a report shows besides the resource.
	plainWords = "install reinstall remove purge autoremove erase upgrade dist-upgrade full-upgrade downgrade update " +
		"add del hold unhold " +
		"start stop restart reload enable disable mask kill flush delete --now --purge --yes -y -q -i -r -f -c -R -S " +
		"-Syu -rf -9"
)

func oneOf(list, word string) bool { return slices.Contains(strings.Fields(list), word) }

// split returns the name of the program and the other words of a command line, including those in a script for a shell.
func split(command string) (program string, args []string) {
	words := strings.FieldsFunc(command, func(r rune) bool { return strings.ContainsRune(" \t'\"\\;<>|&", r) })
	if len(words) == 0 {
		return "", nil
	}

	return path.Base(words[0]), words[1:]
}

func onlyReads(command string) bool {
	program, args := split(command)
	if oneOf(shells, program) || oneOf(fileTools, program) {
		return false
	}

	return oneOf(readers, program) || slices.ContainsFunc(args[:min(len(args), 2)], func(arg string) bool {
		return oneOf(readVerbs, arg)
	})
}

// simpleName matches the usual names of programs and hosts.
var simpleName = pattern.Lazy(`^[\w./:@%+-]{1,100}$`)

// nameOrDots returns name if it is simple, and "..." otherwise. A crafted name could imitate the rest of a cause, or
// push it out of the line.
func nameOrDots(name string) string {
	if simpleName().MatchString(name) {
		return name
	}

	return "..."
}

// quote returns a command line in backquotes, for display. Arguments may be secret, so they are replaced with "..."
// unless they are in plainWords or allowed accepts them.
func quote(command string, allowed func(arg string) bool) string {
	const maxWords, maxArg = 10, 100
	program, args := split(command)
	words := []string{nameOrDots(program)}
	for _, arg := range args {
		shown := oneOf(plainWords, arg) || allowed(arg)
		if strings.Contains(arg, "/..") { // the elements that ".." cancels could contain any text
			arg = path.Clean(arg)
		}

		if !shown || len(words) >= maxWords || len(arg) > maxArg {
			arg = "..."
		}

		if arg != words[len(words)-1] {
			words = append(words, arg)
		}
	}

	return "`" + strings.Join(words, " ") + "`"
}
