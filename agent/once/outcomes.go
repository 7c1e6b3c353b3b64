package once

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// Limits for stored outcomes and full outputs.
const (
	maxOutcomes    = 64
	maxOutputs     = 1000
	maxOutputBytes = 128 << 20 // of all full outputs
	maxOutcomeAge  = 7 * 24 * time.Hour
)

// outcomes keeps the last outcomes, in one file each. The files are not synced: an execution whose file is lost counts
// as interrupted.
type outcomes struct{ dir string }

// isValidID reports whether an id can be the name of a file.
func isValidID(id string) bool {
	return id != "" && len(id) <= 64 && strings.Trim(id, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789") == ""
}

func (s outcomes) get(id string) (o wire.ExecutionResult, ok bool) {
	data, err := os.ReadFile(filepath.Join(s.dir, id))
	ok = err == nil && json.Unmarshal(data, &o) == nil && o.ID == id
	return o, ok
}

func (s outcomes) put(o wire.ExecutionResult) error {
	data, err := json.Marshal(o)
	if err != nil {
		return err
	}

	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}

	if _, isStored := s.get(o.ID); isStored { // by a supervisor
		return nil
	}

	return os.WriteFile(filepath.Join(s.dir, o.ID), data, 0o600)
}

// running returns the ids of the executions whose supervisors are running.
func (s outcomes) running() (ids []string) {
	entries, _ := os.ReadDir(s.dir) // it exists once a command has run
	for _, e := range entries {
		if id, isOutput := strings.CutSuffix(e.Name(), outputSuffix); isOutput && s.supervisorOf(id) > 0 {
			ids = append(ids, id)
		}
	}

	return ids
}

// deleteOld deletes the outcomes and outputs that are too old or too many. After an error the next call tries again.
func (s outcomes) deleteOld() {
	entries, _ := os.ReadDir(s.dir)
	var files []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			files = append(files, info)
		}
	}

	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	var results, outputs int
	var outputBytes int64
	for _, f := range files {
		isExpired := time.Since(f.ModTime()) > maxOutcomeAge
		id, isOutput := strings.CutSuffix(f.Name(), outputSuffix)
		if isOutput {
			outputs++
			outputBytes += f.Size()
			isExpired = (isExpired || outputs > maxOutputs || outputBytes > maxOutputBytes) && s.supervisorOf(id) == 0
		} else {
			results++
			isExpired = isExpired || results > maxOutcomes
		}

		if isExpired {
			_ = os.Remove(filepath.Join(s.dir, f.Name()))
		}
	}
}
