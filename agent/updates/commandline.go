package updates

import (
	"io/fs"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/internal/pattern"
)

// maxWords limits the words of a command line that are looked at.
const maxWords = 1000

var (
	// codePath matches the paths that deletedCode does. Others, such as /etc and /var, have configuration and data.
	codePath = pattern.Lazy(`^/(usr|lib\w*|s?bin|opt|srv)/`)
	// pythonModule captures the top-level module in a command line such as "python3 -m web.server".
	pythonModule = pattern.Lazy(`^[^\x00]*python.*?\x00-m\x00?(\w+)`)
)

// namedFiles returns the absolute paths of the code that a process's command line may name. They need not exist.
func (p process) namedFiles(root fs.FS) (names []string) {
	commandLine := readText(root, p.dir+"/cmdline")
	directory, _ := fs.ReadLink(root, p.dir+"/cwd") // the process may have ended

	// A path can be part of an option or a class path, and a process that sets its title separates words with spaces.
	words := strings.FieldsFunc(commandLine, func(r rune) bool { return strings.ContainsRune("\x00 =:", r) })
	for _, word := range words[:min(len(words), maxWords)] {
		if !path.IsAbs(word) {
			word = directory + "/" + word
		}

		if name := path.Clean(word); codePath().MatchString(name) {
			names = append(names, name)
		}
	}

	if m := pythonModule().FindStringSubmatch(commandLine); m != nil {
		directories, _ := fs.Glob(root, "usr/lib*/python3*/*-packages") // the pattern is valid
		for _, dir := range directories {
			names = append(names, "/"+dir+"/"+m[1]+".py", "/"+dir+"/"+m[1]+"/__init__.py")
		}
	}

	return names
}

// hasChangedSince reports whether a regular file was replaced or changed after a process had started. Package managers
// backdate the time of modification, so it uses the time of the inode's last change.
func hasChangedSince(root fs.FS, name string, started time.Time) bool {
	info, err := fs.Stat(root, name[1:])
	if err != nil || !info.Mode().IsRegular() || started.IsZero() {
		return false
	}

	// A time in the future comes from a wrong clock, and no restart would get past it.
	changed := time.Unix(info.Sys().(*syscall.Stat_t).Ctim.Unix())
	return changed.After(started) && changed.Before(time.Now())
}
