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

// Limits for the number and the age of stored outcomes.
const (
	maxOutcomes   = 64
	maxOutcomeAge = 7 * 24 * time.Hour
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

	defer s.deleteOld()
	return os.WriteFile(filepath.Join(s.dir, o.ID), data, 0o600)
}

// deleteOld deletes the outcomes that are too old or too many. After an error the next call tries again.
func (s outcomes) deleteOld() {
	entries, _ := os.ReadDir(s.dir)
	var files []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			files = append(files, info)
		}
	}

	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for i, f := range files {
		if i >= maxOutcomes || time.Since(f.ModTime()) > maxOutcomeAge {
			_ = os.Remove(filepath.Join(s.dir, f.Name()))
		}
	}
}
