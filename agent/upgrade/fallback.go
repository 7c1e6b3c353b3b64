package upgrade

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/muster-hq/muster/internal/atomicfile"
)

// A binary can pass its trial and crash later. An upgrade therefore keeps the previous binary, which the service
// manager runs before each start of the agent. The previous binary counts those starts, and reinstalls itself if there
// are too many. The new binary's only part in this is to reset the count when it stops cleanly.

const (
	// maxStarts within crashPeriod restore the previous binary. The period is long enough for an agent that hangs until
	// systemd's watchdog kills it.
	maxStarts   = 5
	crashPeriod = 30 * time.Minute
	// probation is how long after an upgrade crashes are blamed on the new binary.
	probation = 7 * 24 * time.Hour
)

// All versions of the agent and its service files agree on these names.
const (
	previousSuffix = ".previous"
	// digestFile, in the state directory, has the SHA-256 of the new binary, and was modified at the time of the upgrade.
	digestFile = "upgrade-digest"
	// startsFile, in the state directory, has the time of each recent start since the last clean stop.
	startsFile = "upgrade-starts"
)

// previous returns the path at which an upgrade keeps the binary that it replaces.
func (b *Binary) previous() string {
	return filepath.Join(filepath.Dir(b.path), "."+filepath.Base(b.path)+previousSuffix)
}

// keepPrevious prepares the return from the staged binary to the installed one.
func (b *Binary) keepPrevious() error {
	digest, err := digestOf(b.staged())
	if err != nil {
		return err
	}

	if err := atomicfile.Write(filepath.Join(b.stateDir, digestFile), []byte(digest)); err != nil {
		return err
	}

	if err := os.Remove(b.previous()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	return os.Link(b.path, b.previous())
}

// ResetCrashes forgets the starts that CountStart has counted in a state directory. The agent calls it when it stops on
// request, so that restarts and reboots are not taken for crashes.
func ResetCrashes(stateDir string) {
	_ = os.Remove(filepath.Join(stateDir, startsFile)) // usually there is none
}

// CountStart notes that an upgraded agent is about to start. b must be the previous binary. If the agent keeps
// crashing, b takes its place, and CountStart returns true. b deletes itself once the probation is over, or if
// something else, such as a package, has replaced the upgraded binary.
func (b *Binary) CountStart(now time.Time) (isRestored bool, err error) {
	name, isPrevious := strings.CutSuffix(filepath.Base(b.path), previousSuffix)
	if !isPrevious {
		return false, fmt.Errorf("this binary was not replaced by an upgrade: run %s instead, if it exists", b.previous())
	}

	installed := filepath.Join(filepath.Dir(b.path), strings.TrimPrefix(name, "."))
	isNeeded, err := b.isOnProbation(installed, now)
	if err != nil {
		return false, err
	}

	if !isNeeded {
		return false, os.Remove(b.path)
	}

	starts := append(b.recentStarts(now), now.Format(time.RFC3339))
	if err := atomicfile.Write(filepath.Join(b.stateDir, startsFile), []byte(strings.Join(starts, "\n"))); err != nil {
		return false, err
	}

	if len(starts) < maxStarts {
		return false, nil
	}

	if err := os.Rename(b.path, installed); err != nil {
		return false, err
	}

	return true, atomicfile.SyncDir(filepath.Dir(installed))
}

// isOnProbation reports whether the installed binary comes from a recent upgrade.
func (b *Binary) isOnProbation(installed string, now time.Time) (bool, error) {
	record := filepath.Join(b.stateDir, digestFile)
	info, err := os.Stat(record)
	if err != nil {
		return false, err
	}

	upgraded, err := os.ReadFile(record)
	if err != nil {
		return false, err
	}

	digest, err := digestOf(installed)
	if err != nil {
		return false, err
	}

	return digest == string(upgraded) && now.Sub(info.ModTime()) < probation, nil
}

// recentStarts returns the lines of startsFile that are within crashPeriod.
func (b *Binary) recentStarts(now time.Time) (starts []string) {
	data, _ := os.ReadFile(filepath.Join(b.stateDir, startsFile)) // missing after a clean stop
	for line := range strings.FieldsSeq(string(data)) {
		at, err := time.Parse(time.RFC3339, line)
		if err == nil && now.Sub(at).Abs() < crashPeriod {
			starts = append(starts, line)
		}
	}

	return starts
}
