package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/poll"
)

const cgroupRoot = "/sys/fs/cgroup"

// cgroups are the control groups that a sandbox sees as the roots of its hierarchies.
type cgroups struct {
	hierarchies []string // of version 1; none on a machine with version 2
	dirs        []string
	leaf        string // below each of dirs, where the sandbox's own processes are
}

// newCgroups chooses a group in each hierarchy. It omits the memory hierarchy, which holds the machine's own limits.
func newCgroups(name string) *cgroups {
	if _, err := os.Stat(filepath.Join(cgroupRoot, "cgroup.controllers")); err == nil {
		return &cgroups{dirs: []string{filepath.Join(cgroupRoot, name)}}
	}

	g := &cgroups{hierarchies: strings.Fields("cpu cpuacct cpuset blkio devices freezer pids systemd")}
	for _, h := range g.hierarchies {
		g.dirs = append(g.dirs, filepath.Join(cgroupRoot, h, name))
	}

	return g
}

func (g *cgroups) create() error {
	for _, dir := range g.dirs {
		if err := os.Mkdir(dir, 0o755); err != nil {
			return err
		}

		if err := configureGroup(dir); err != nil {
			return err
		}
	}

	return nil
}

// configureGroup sets the values that a new group in a cgroups v1 hierarchy needs.
func configureGroup(dir string) error {
	parent := filepath.Dir(dir)
	switch filepath.Base(parent) {
	case "cpu":
		// By default, all processes in the group together would weigh as much as one process outside.
		return os.WriteFile(filepath.Join(dir, "cpu.shares"), []byte("8192"), 0)
	case "cpuset":
		// These files start empty, and no process can enter the group until they are set.
		for _, name := range []string{"cpuset.cpus", "cpuset.mems"} {
			value, err := os.ReadFile(filepath.Join(parent, name))
			if err != nil {
				return err
			}

			if err := os.WriteFile(filepath.Join(dir, name), value, 0); err != nil {
				return err
			}
		}
	}

	return nil
}

// vacate moves processes to a leaf if the machine has version 2, where a group with processes cannot delegate
// controllers.
func (g *cgroups) vacate(pids ...int) error {
	if g.hierarchies != nil {
		return nil
	}

	g.leaf = "init"
	leaf := filepath.Join(g.dirs[0], g.leaf)
	err := os.Mkdir(leaf, 0o755)
	for _, pid := range pids {
		err = errors.Join(err, os.WriteFile(filepath.Join(leaf, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0))
	}

	return err
}

// enter returns shell commands that move the shell into the groups.
func (g *cgroups) enter() string {
	script := "set -e; "
	for _, dir := range g.dirs {
		script += "echo $$ >" + filepath.Join(dir, g.leaf, "cgroup.procs") + "; "
	}

	return script
}

// all returns the groups and those below them, parents first.
func (g *cgroups) all() (dirs []string) {
	for _, dir := range g.dirs {
		_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error { // groups may disappear meanwhile
			if err == nil && d.IsDir() {
				dirs = append(dirs, path)
			}

			return nil
		})
	}

	return dirs
}

// thaw resumes paused containers, which version 1 cannot kill.
func (g *cgroups) thaw() {
	for _, dir := range g.all() {
		if strings.HasPrefix(dir, cgroupRoot+"/freezer/") {
			_ = os.WriteFile(filepath.Join(dir, "freezer.state"), []byte("THAWED"), 0) // the group may have disappeared
		}
	}
}

// delete deletes the groups as soon as their processes have ended.
func (g *cgroups) delete() error {
	return poll.Wait(context.Background(), "the end of the sandbox's processes",
		time.Minute, func(context.Context) (bool, error) {
			for _, dir := range slices.Backward(g.all()) {
				if err := os.Remove(dir); err != nil {
					return false, fmt.Errorf("delete a control group: %w", err)
				}
			}

			return true, nil
		})
}
