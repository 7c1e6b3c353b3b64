package upgrade

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// upgraded replaces a binary that contains "old" with one that contains "new".
func upgraded(t *testing.T) (installed, previous *Binary) {
	t.Helper()
	installed = &Binary{path: filepath.Join(t.TempDir(), "agent"), stateDir: t.TempDir()}
	err := errors.Join(
		os.WriteFile(installed.path, []byte("old"), 0o600),
		installed.Stage([]byte("new"), 0),
		installed.keepPrevious(),
		os.Rename(installed.staged(), installed.path))
	if err != nil {
		t.Fatal(err)
	}

	return installed, &Binary{path: installed.previous(), stateDir: installed.stateDir}
}

func TestPreviousBinaryReturnsOnlyIfARecentUpgradeKeepsCrashing(t *testing.T) {
	for name, c := range map[string]struct {
		age, interval time.Duration
		stopsCleanly  bool
		replacement   string
		want          string
		keepsPrevious bool
	}{
		"crashes":       {interval: 5 * time.Second, want: "old"},
		"hangs":         {age: 24 * time.Hour, interval: 4 * time.Minute, want: "old"},
		"rare crashes":  {interval: time.Hour, want: "new", keepsPrevious: true},
		"restarts":      {interval: time.Second, stopsCleanly: true, want: "new", keepsPrevious: true},
		"old upgrade":   {age: 8 * 24 * time.Hour, interval: time.Second, want: "new"},
		"later package": {interval: time.Second, replacement: "packaged", want: "packaged"},
	} {
		t.Run(name, func(t *testing.T) {
			installed, previous := upgraded(t)
			if c.replacement != "" {
				if err := os.WriteFile(installed.path, []byte(c.replacement), 0o600); err != nil {
					t.Fatal(err)
				}
			}

			for i := time.Duration(0); i < 10 && exists(previous.path); i++ {
				if c.stopsCleanly {
					ResetCrashes(installed.stateDir)
				}

				if _, err := previous.CountStart(time.Now().Add(c.age + i*c.interval)); err != nil {
					t.Fatal(err)
				}
			}

			got, _ := os.ReadFile(installed.path)
			if string(got) != c.want || exists(previous.path) != c.keepsPrevious {
				t.Errorf("the binary is %q, and the previous one exists: %t; want %+v", got, exists(previous.path), c)
			}
		})
	}
}

func TestInstalledBinaryRefusesToCountStarts(t *testing.T) {
	installed, _ := upgraded(t)
	if _, err := installed.CountStart(time.Now().Add(2 * probation)); err == nil || !exists(installed.path) {
		t.Errorf("error %v, want a refusal that keeps the binary", err)
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
