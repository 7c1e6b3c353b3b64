package sys_test

import (
	"context"
	"errors"
	"os"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/poll"
)

type seen struct {
	mu sync.Mutex
	n  map[string]int
}

func (s *seen) add(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.n[name]++
}

func (s *seen) count(name string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.n[name]
}

func watch(t *testing.T, m *sys.Machine, names ...string) *seen {
	t.Helper()
	s := &seen{n: map[string]int{}}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- m.Watch(ctx, names, s.add) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Watch = %v", err)
		}
	})

	return s
}

// waitForSilence waits until no event has arrived for a while.
func (s *seen) waitForSilence(t *testing.T) {
	t.Helper()
	last := -1
	since := time.Now()
	poll.Until(t, "silence", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()

		total := 0
		for _, n := range s.n {
			total += n
		}

		if total != last {
			last = total
			since = time.Now()
		}

		return time.Since(since) > 50*time.Millisecond
	})
}

// repeatUntilSeen repeats a change until the watch reports it, which shows that it is set up.
func (s *seen) repeatUntilSeen(t *testing.T, name string, do func()) {
	t.Helper()
	do()
	before := s.count(name)
	poll.Until(t, "a change of "+name, func() bool {
		if s.count(name) > before {
			return true
		}

		do()
		return false
	})
}

func TestWatchSeesEveryKindOfChange(t *testing.T) {
	m, dir := machine(t, nil)
	put(t, dir+"/etc/f", "1", 0o644)
	put(t, dir+"/etc/other", "1", 0o644)
	s := watch(t, m, "/etc/f", "/etc/quiet")
	s.repeatUntilSeen(t, "/etc/f", func() { put(t, dir+"/etc/f", "2", 0o644) })
	put(t, dir+"/etc/new", "3", 0o644)
	for _, step := range []struct {
		what string
		do   func() error
	}{
		{"chmod", func() error { return os.Chmod(dir+"/etc/f", 0o600) }},
		{"rename over", func() error { return os.Rename(dir+"/etc/new", dir+"/etc/f") }},
		{"remove", func() error { return os.Remove(dir + "/etc/f") }},
		{"link", func() error { return os.Symlink("other", dir+"/etc/f") }},
	} {
		s.waitForSilence(t)
		before := s.count("/etc/f")
		if err := step.do(); err != nil {
			t.Fatal(err)
		}

		poll.Until(t, step.what+" is seen", func() bool { return s.count("/etc/f") > before })
	}

	put(t, dir+"/etc/other", "2", 0o644)
	if s.count("/etc/other") != 0 || s.count("/etc/quiet") != 0 {
		t.Error("a change of something else was reported")
	}
}

func TestWatchFollowsRecreatedDirectories(t *testing.T) {
	m, dir := machine(t, nil)
	s := watch(t, m, "/a/b/f", "/probe")
	s.repeatUntilSeen(t, "/probe", func() { put(t, dir+"/probe", "x", 0o644) })
	for round := range 3 {
		before := s.count("/a/b/f")
		put(t, dir+"/a/b/f", "1", 0o644)
		poll.Until(t, "the file in new directories is seen", func() bool { return s.count("/a/b/f") > before })
		s.repeatUntilSeen(t, "/a/b/f", func() { put(t, dir+"/a/b/f", "2", 0o644) })
		s.waitForSilence(t)
		before = s.count("/a/b/f")
		if round == 1 { // renamed instead of deleted
			if err := os.Rename(dir+"/a", dir+"/moved"); err != nil {
				t.Fatal(err)
			}
		} else if err := os.RemoveAll(dir + "/a"); err != nil {
			t.Fatal(err)
		}

		poll.Until(t, "the end of the directory is seen", func() bool { return s.count("/a/b/f") > before })
	}
}

func TestWatchFollowsReplacedDirectoriesAndLinks(t *testing.T) {
	m, dir := machine(t, nil)
	for _, release := range []string{"1", "2"} {
		put(t, dir+"/srv/releases/"+release+"/conf/f", release, 0o644)
	}

	link := func(target string) error {
		if err := os.Symlink(target, dir+"/srv/new"); err != nil {
			return err
		}

		return os.Rename(dir+"/srv/new", dir+"/srv/current")
	}

	if err := link("releases/1"); err != nil {
		t.Fatal(err)
	}

	put(t, dir+"/next/b/f", "2", 0o644)
	put(t, dir+"/a/b/f", "1", 0o644)
	put(t, dir+"/other/b/f", "1", 0o644)
	s := watch(t, m, "/srv/current/conf/f", "/a/b/f", "/other/b/f")
	s.repeatUntilSeen(t, "/a/b/f", func() { put(t, dir+"/a/b/f", "1", 0o644) })
	for _, step := range []struct {
		what, name string
		do         func() error
	}{
		{"another target of a link", "/srv/current/conf/f", func() error { return link("releases/2") }},
		{"a directory behind a link moves away", "/srv/current/conf/f", func() error {
			return os.Rename(dir+"/srv/releases", dir+"/srv/old")
		}},
		{"a link to a directory that exists", "/srv/current/conf/f", func() error { return link("../srv/old/1") }},
		{"another directory above", "/a/b/f", func() error {
			return errors.Join(os.Rename(dir+"/a", dir+"/gone"), os.Rename(dir+"/next", dir+"/a"))
		}},
		{"two directories change places", "/other/b/f", func() error {
			return unix.Renameat2(unix.AT_FDCWD, dir+"/a", unix.AT_FDCWD, dir+"/other", unix.RENAME_EXCHANGE)
		}},
	} {
		s.waitForSilence(t)
		before := s.count(step.name)
		if err := step.do(); err != nil {
			t.Fatal(err)
		}

		poll.Until(t, step.what+" is seen", func() bool { return s.count(step.name) > before })
		for _, name := range []string{"/a/b/f", "/other/b/f", "/srv/current/conf/f"} {
			s.waitForSilence(t)
			if _, err := os.Stat(dir + name); err != nil {
				continue
			}

			before := s.count(name)
			put(t, dir+name, "3", 0o644)
			poll.Until(t, "after "+step.what+", a change of "+name+" is seen", func() bool { return s.count(name) > before })
		}
	}
}
