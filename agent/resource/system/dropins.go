package system

import (
	"os"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/agent/sys"
)

// dropInDirs returns where systemctl edit puts files for the units of a timer.
func dropInDirs(id string) (dirs []string) {
	for _, dir := range []string{unitDir, systemdDir + "/"} {
		dirs = append(dirs, dir+timerUnit(id)+".d/", dir+serviceUnit(id)+".d/")
	}
	return dirs
}

func timerTriggers(id string) []string {
	names := []string{"/etc/passwd"}
	for _, dir := range dropInDirs(id) {
		names = append(names, dir+sys.AnyEntry)
	}
	return names
}

// findOverrides returns the drop-in files that change what the attributes of a timer describe. An application may declare others.
func findOverrides(id string) (names []string, err error) {
	described := regexp.MustCompile(`(?m)^\s*(OnCalendar|On\w+Sec|Persistent|Unit|User|ExecStart)\s*=`)
	for _, dir := range dropInDirs(id) {
		files, err := os.ReadDir(dir)
		if ignoreMissing(err) != nil {
			return nil, err
		}
		for _, f := range files {
			if !strings.HasSuffix(f.Name(), ".conf") || strings.HasPrefix(f.Name(), ".") {
				continue
			}
			text, err := os.ReadFile(dir + f.Name())
			if ignoreMissing(err) != nil {
				return nil, err
			}
			if described.Match(text) {
				names = append(names, dir+f.Name())
			}
		}
	}
	return names, nil
}

// disableOverrides keeps what people have written, under names that systemd ignores.
func disableOverrides(names []string) error {
	for _, name := range names {
		if err := os.Rename(name, name+".disabled"); err != nil {
			return err
		}
	}
	return nil
}
