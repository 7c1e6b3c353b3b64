package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// Mark identifies a committed log entry. The zero value precedes every entry.
type Mark struct {
	Index uint64 `json:"index"`
	Term  uint64 `json:"term"`
	Sum   uint32 `json:"sum"` // tells apart two histories that have used the same index and term
}

// MarkAt returns the mark of the entry at index. It returns false if the log doesn't have that entry, or if a snapshot
// covers it: a store that allows gaps can keep uncommitted entries below a snapshot that it has received.
func (s *Storage) MarkAt(index uint64) (Mark, bool) {
	var entry raft.Log
	if index == 0 || s.Cached.GetLog(index, &entry) != nil {
		return Mark{}, false
	}

	if snapshot, _ := s.Snapshots.Newest(); index <= snapshot {
		return Mark{}, false
	}

	return Mark{Index: index, Term: entry.Term, Sum: entrySum(&entry)}, true
}

// MarksPath returns the path of the file in which a node keeps marks, given its raft directory.
func MarksPath(dir string) string { return filepath.Join(dir, "marks") }

// ReadMarks returns the text that WriteMarks has stored, or nil if there is none.
func (s *Storage) ReadMarks() ([]byte, error) {
	content, err := os.ReadFile(MarksPath(s.opt.Dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}

	if err != nil {
		return nil, err
	}

	text, ok := cutSum(content)
	if !ok {
		return nil, fmt.Errorf("the checksum of %s does not match", MarksPath(s.opt.Dir))
	}

	return text, nil
}

// marksBlock is the unit in which the file of marks grows. Its size then stays the same from one write to the next.
const marksBlock = 4096

// WriteMarks durably stores a JSON text. It overwrites the file in place, which takes one flush and works on a full
// disk. ReadMarks detects an interrupted write.
func (s *Storage) WriteMarks(text []byte) error {
	sumSize := len(sumLine(nil))
	for (len(text)+sumSize)%marksBlock != 0 {
		text = append(text, ' ')
	}

	file, err := os.OpenFile(MarksPath(s.opt.Dir), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}

	content := appendSum(text)
	if _, err := file.Write(content); err != nil {
		return errors.Join(err, file.Close())
	}

	return errors.Join(file.Truncate(int64(len(content))), file.Sync(), file.Close())
}
