package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Compact replaces the file by one with only the current contents, whatever its size.
func (j *Journal) Compact() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.broken != nil {
		return j.broken
	}

	return j.compact()
}

// ListRestartsDue returns the keys for which RestartDue of the journal in dir is true, or none if there is no journal.
// It only reads.
func ListRestartsDue(dir string) (map[string]bool, error) {
	data, err := os.ReadFile(filepath.Join(dir, FileName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the journal: %w", err)
	}

	c := newContents()
	if _, err := replay(data, c); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, FileName), err)
	}

	return c.restartsDue, nil
}
