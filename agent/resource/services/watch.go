package services

import (
	"context"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// daemonSearch is the time between searches for daemons that start without writing a known file.
	daemonSearch = 30 * time.Second
	// watchStart is the time that new watches get to start. The services are checked after it.
	watchStart = time.Second
)

// targets maps the files and processes to watch to the ids of their services.
type targets struct {
	files map[string][]string
	pids  map[int][]string
}

// findTargets returns the files and processes to watch for the services. It skips what it cannot read, because checking
// the service reports that error.
func (p scripts) findTargets(ids []string) targets {
	t := targets{files: map[string][]string{}, pids: map[int][]string{}}
	for _, id := range ids {
		s, _ := loadScript(p.sys, id)
		pidFiles, _ := p.rc.pidFiles(s)
		started, links, _ := p.rc.marks(s)
		for _, name := range slices.Concat(pidFiles, links, []string{started, s.path()}) {
			if !slices.Contains(t.files[name], id) {
				t.files[name] = append(t.files[name], id)
			}
		}

		pids, _ := s.findDaemons(p.sys, pidFiles)
		for _, pid := range pids {
			t.pids[pid] = append(t.pids[pid], id)
		}
	}

	return t
}

func (t targets) equal(other targets) bool {
	return maps.EqualFunc(t.files, other.files, slices.Equal) && maps.EqualFunc(t.pids, other.pids, slices.Equal)
}

// watch watches scripts, links, pid files and daemons. It starts no program.
func (p scripts) watch(ctx context.Context, ids []string, changed func(id string)) error {
	for again := false; ctx.Err() == nil; again = true {
		if err := p.watchTargets(ctx, ids, changed, again); err != nil {
			return err
		}
	}

	return nil
}

// watchTargets watches the services' current files and daemon processes, and calls changed when a file changes or a
// daemon exits. It looks for new targets shortly after each event and periodically, and returns nil when they have
// changed, so that the caller starts over.
//
// afterGap says that events may have been lost since the previous call. All services are then reported once, after the
// new watches have had time to start.
func (p scripts) watchTargets(ctx context.Context, ids []string, changed func(id string), afterGap bool) error {
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	search := time.NewTimer(watchStart)
	defer search.Stop()

	events := make(chan []string)
	ended := make(chan error, 1)
	send := func(ids []string) {
		select {
		case events <- ids:
		case <-ctx.Done():
		}
	}

	watched := p.findTargets(ids)
	wg.Go(func() {
		ended <- p.sys.Watch(ctx, slices.Collect(maps.Keys(watched.files)), func(name string) { send(watched.files[name]) })
	})
	for pid, ids := range watched.pids {
		wg.Go(func() {
			waitForExit(ctx, pid)
			send(ids)
		})
	}

	for {
		var affected []string
		select {
		case err := <-ended:
			return err
		// A restart changes the pid files and processes, so look for new targets soon.
		case affected = <-events:
			search.Reset(scriptPoll)
		case <-search.C:
			if !watched.equal(p.findTargets(ids)) {
				return nil
			}

			if afterGap {
				affected = ids
				afterGap = false
			}

			search.Reset(daemonSearch)
		}

		for _, id := range affected {
			changed(id)
		}
	}
}

// waitForExit returns when a process or ctx has ended. It polls on kernels before 5.10.
func waitForExit(ctx context.Context, pid int) {
	ended := func() bool {
		status, err := readProc(pid, "status")
		return err == nil && !isAlive(status)
	}

	if fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK); err == nil {
		f := os.NewFile(uintptr(fd), "pidfd")
		defer f.Close()
		defer context.AfterFunc(ctx, func() { f.Close() })()
		if conn, err := f.SyscallConn(); err == nil && conn.Read(func(uintptr) bool { return ended() }) == nil {
			return
		}
	}

	for ctx.Err() == nil && !ended() {
		sleep.For(ctx, time.Second)
	}
}
