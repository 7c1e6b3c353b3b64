package sys

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
)

// Process is a process that has not been reaped.
type Process struct{ ID, Parent, Session int }

// ProcessIDs returns the IDs of the processes that /proc lists. After an error, it returns the ones that it has read.
func ProcessIDs() (ids []int, err error) {
	entries, err := os.ReadDir("/proc")
	for _, entry := range entries {
		if id, err := strconv.Atoi(entry.Name()); err == nil {
			ids = append(ids, id)
		}
	}

	return ids, err
}

// Processes returns the processes that /proc lists. That includes zombies, because a process whose main thread has
// exited looks like one while its other threads run.
func Processes() []Process {
	ids, _ := ProcessIDs() // without /proc, no process is known
	var all []Process
	for _, id := range ids {
		stat, err := os.ReadFile("/proc/" + strconv.Itoa(id) + "/stat")
		if err != nil {
			continue
		}

		// The fields follow the program's name, which may contain any character.
		fields := string(stat[bytes.LastIndexByte(stat, ')')+1:])
		process := Process{ID: id}
		var state, group string
		_, err = fmt.Sscan(fields, &state, &process.Parent, &group, &process.Session)
		if err == nil {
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

// ResetOOMScore gives this process and its future children the normal risk of being killed when memory runs out. If an
// administrator has protected the agent, that must not extend to the programs that users start through it.
func ResetOOMScore() {
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("0"), 0) // a container may forbid it
}
