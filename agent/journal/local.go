package journal

import (
	"errors"
	"io/fs"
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

// ForgetConfirmed is like Compact, but drops all finished and confirmed orders, whose output may contain secrets.
func (j *Journal) ForgetConfirmed() error {
	j.mu.Lock()
	j.contents.forgetOld(0)
	j.mu.Unlock()
	return j.Compact()
}

// ListRestartsDue returns the keys for which RestartDue of the journal in dir is true, or none if there is no journal.
// It only reads.
func ListRestartsDue(dir string) (map[string]bool, error) {
	c, err := readContents(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return map[string]bool{}, nil
	}

	if err != nil {
		return nil, err
	}

	return c.restartsDue, nil
}
