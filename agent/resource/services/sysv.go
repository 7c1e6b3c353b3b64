package services

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/sys"
)

// sysV has the runlevels of System V.
type sysV struct {
	sys  System
	tool string // update-rc.d or chkconfig
}

func (v sysV) state(ctx context.Context, s script) (string, error) { return s.lsbState(ctx, v.sys) }

func (sysV) pidFiles(s script) ([]string, error) { return s.likelyPIDFiles(), nil }

// bootDirs returns the directories whose scripts start at boot.
func (v sysV) bootDirs() ([]string, error) {
	inittab, _, err := readFile(v.sys, "/etc/inittab")
	level := "3"
	for line := range strings.Lines(inittab) {
		if f := strings.Split(line, ":"); len(f) > 2 && line[0] != '#' && f[2] == "initdefault" && len(f[1]) == 1 {
			level = f[1]
		}
	}

	return []string{"/etc/rcS.d", "/etc/rc" + level + ".d", "/etc/rc.d/rc" + level + ".d"}, err
}

func (v sysV) enabled(s script) (bool, error) {
	dirs, err := v.bootDirs()
	if err != nil {
		return false, err
	}

	starts := func(link string) bool { return len(link) > 3 && link[0] == 'S' && link[3:] == s.name }
	for _, dir := range dirs {
		links, err := v.sys.ReadDir(dir + "/.") // it may be a link
		if sys.UnlessMissing(err) != nil || slices.ContainsFunc(links, starts) {
			return err == nil, err
		}
	}

	return false, nil
}

// setEnabled enables or disables the script at boot. Before enabling, it registers the script, because update-rc.d only
// renames links that exist.
func (v sysV) setEnabled(ctx context.Context, s script, on bool) error {
	register := []string{v.tool, s.name, "defaults"}
	enable := "enable"
	disable := "disable"
	if v.tool == "chkconfig" {
		register = []string{v.tool, "--add", s.name}
		enable = "on"
		disable = "off"
	}

	if !on {
		return run(ctx, v.sys, v.tool, s.name, disable)
	}

	if err := run(ctx, v.sys, register...); err != nil {
		return err
	}

	return run(ctx, v.sys, v.tool, s.name, enable)
}

// marks implements runlevels. It lists the start link with every possible sequence number, because that number changes
// with the script's dependencies.
func (v sysV) marks(s script) (started string, links []string, err error) {
	dirs, err := v.bootDirs()
	for _, dir := range dirs {
		for number := range 100 {
			links = append(links, fmt.Sprintf("%s/S%02d%s", dir, number, s.name))
		}
	}

	return "/var/lock/subsys/" + s.name, links, err
}
