package sys

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
)

// Process is a process that has not exited.
type Process struct{ ID, Parent, Session int }

// Processes returns the processes that /proc lists, except for zombies.
func Processes() []Process {
	entries, _ := os.ReadDir("/proc") // without /proc, no process is known
	var all []Process
	for _, entry := range entries {
		id, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}

		stat, err := os.ReadFile("/proc/" + entry.Name() + "/stat")
		if err != nil {
			continue
		}

		// The fields follow the program's name, which may contain any character.
		fields := string(stat[bytes.LastIndexByte(stat, ')')+1:])
		process := Process{ID: id}
		var state, group string
		_, err = fmt.Sscan(fields, &state, &process.Parent, &group, &process.Session)
		if err == nil && state != "Z" {
			all = append(all, process)
		}
	}

	return all
}

// Descendants returns the children of a process, their children, and so on.
func Descendants(ancestor int) []Process {
	children := map[int][]Process{}
	for _, process := range Processes() {
		children[process.Parent] = append(children[process.Parent], process)
	}

	found := children[ancestor]
	delete(children, ancestor) // ids can be reused while /proc is read, which could form a cycle
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].ID]...)
		delete(children, found[i].ID)
	}

	return found
}
