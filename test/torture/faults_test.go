//go:build load

package torture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/poll"
)

// kill ends nodes with SIGKILL. The returned function starts them again.
func (l *lab) kill(nodes ...int) (end func() int) {
	for _, i := range nodes {
		l.node(i).Kill()
	}

	return func() int {
		for _, i := range nodes {
			l.must(l.node(i).Start())
		}

		return 1
	}
}

// pause stops nodes with SIGSTOP. The returned function continues them.
func (l *lab) pause(nodes ...int) (end func() int) {
	for _, i := range nodes {
		l.must(l.node(i).Pause())
	}

	return func() int {
		for _, i := range nodes {
			l.must(l.node(i).Resume())
		}

		return 1
	}
}

// bothWays returns the pairs in both directions.
func bothWays(pairs ...[2]int) (out [][2]int) {
	for _, p := range pairs {
		out = append(out, p, [2]int{p[1], p[0]})
	}

	return out
}

// dropRepeatedly drops packets as dropPackets does for 300 ms, stops for 250 ms, and so on.
func (l *lab) dropRepeatedly(pairs ...[2]int) (end func() int) {
	stop := make(chan struct{})
	dropped := make(chan int)
	go func() {
		lost := 0
		for {
			heal := l.dropPackets(pairs...)
			stopped := false
			select {
			case <-stop:
				stopped = true
			case <-time.After(300 * time.Millisecond):
			}

			lost += heal()
			if !stopped {
				select {
				case <-stop:
					stopped = true
				case <-time.After(250 * time.Millisecond):
				}
			}

			if stopped {
				dropped <- lost
				return
			}
		}
	}()

	return func() int {
		close(stop)
		return <-dropped
	}
}

// slowDisk limits the writes per second to the disks of nodes.
func (l *lab) slowDisk(writes int, nodes ...int) (end func() int) {
	for _, i := range nodes {
		l.must(l.disks[i].limitWrites(writes))
	}

	return func() int {
		for _, i := range nodes {
			l.must(l.disks[i].limitWrites(0))
		}

		return 1
	}
}

// fillDisk fills the disk of node i. The returned function frees the space and starts the node again if it has
// stopped.
func (l *lab) fillDisk(c *clients, i int) (end func() int) {
	l.must(l.disks[i].fill())
	c.largeValues.Store(true)
	return func() int {
		c.largeValues.Store(false)
		l.must(l.disks[i].free())

		// A node that cannot write stops. It continues if it found free pages in its database file.
		stopped := false
		l.waitFor("the node to stop, or to be ready again", func(ctx context.Context) (bool, error) {
			stopped = !l.node(i).Running()
			if stopped {
				return true, nil
			}

			return l.answersReady(ctx, i), nil
		})

		if stopped {
			l.t.Logf("%s stopped because its disk was full", l.node(i).Name)
			l.must(l.node(i).Start())
		}

		return 1
	}
}

// limitRate limits the bandwidth of what a node sends, which also delays it.
func (l *lab) limitRate(i int) (end func() int) {
	return l.shape(l.hosts[i].Command, "eth0", 2_000_000)
}

// shape limits the bandwidth of what a device sends. command runs a program in the device's namespace. The returned
// function ends this, and returns how often a packet had to wait.
func (l *lab) shape(command func(...string) *exec.Cmd, device string, bitsPerSecond int) (end func() int) {
	l.must(run(command("tc", "qdisc", "add", "dev", device, "root", "tbf", "rate", fmt.Sprint(bitsPerSecond, "bit"),
		"burst", "16kb", "latency", "300ms"), ""))
	return func() int {
		var qdiscs []struct{ Overlimits int }
		out, err := command("tc", "-s", "-j", "qdisc", "show", "dev", device).Output()
		l.must(err, json.Unmarshal(out, &qdiscs), run(command("tc", "qdisc", "del", "dev", device, "root"), ""))
		return qdiscs[0].Overlimits
	}
}

// unplug disconnects a node from the other nodes and from clients.
func (l *lab) unplug(i int) (end func() int) {
	link := func(state string) { l.must(run(l.net.Command("ip", "link", "set", l.hosts[i].Port, state), "")) }
	link("down")
	return func() int {
		link("up")
		return 1
	}
}

// freezeDisk freezes the file system of node i, so that every write hangs.
func (l *lab) freezeDisk(i int) (end func() int) {
	// The shell thaws the disk when its input closes, which also happens if this process is killed.
	cmd := exec.Command("sh", "-c", `fsfreeze -f "$0" || exit; echo; read -r _; fsfreeze -u "$0"`, l.disks[i].dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	l.must(inputErr, outputErr, cmd.Start())
	thaw := sync.OnceValue(func() error { return errors.Join(input.Close(), cmd.Wait()) })
	l.t.Cleanup(func() { _ = thaw() })

	_, err := output.Read(make([]byte, 1))
	l.must(err)
	return func() int {
		l.must(thaw())
		return 1
	}
}

// blockLog stops reading the output of node i until its pipe is full. Then it restarts the node other, if that is not
// i, so that raft has something to log.
func (l *lab) blockLog(i, other int) (end func() int) {
	log := l.logs[i]
	log.stalled.Lock()
	unblock := sync.OnceFunc(log.stalled.Unlock)
	l.t.Cleanup(unblock)

	unread := 0
	l.waitFor("the log's pipe to fill", func(context.Context) (_ bool, err error) {
		unread, err = log.unread()
		return unread > logPipeSize*3/4, err
	})

	if other != i {
		l.kill(other)()
	}

	return func() int {
		unblock()
		return unread
	}
}

func (l *lab) clockFile(i int) string { return filepath.Join(filepath.Dir(l.disks[i].dir), "clock") }

// shiftClock makes the clock of node i jump.
func (l *lab) shiftClock(i int, offset time.Duration) (end func() int) {
	l.must(atomicfile.Write(l.clockFile(i), []byte(offset.String())))
	return func() int {
		// The cluster's report shows that the node has used the wrong clock.
		l.waitFor("a warning about the clock", func(ctx context.Context) (bool, error) {
			status, err := l.site.Status(ctx)
			return strings.Contains(fmt.Sprint(status.Warnings), "the clock of "+l.node(i).Name), err
		})

		l.must(os.Remove(l.clockFile(i)))
		return 1
	}
}

// copyDirectory copies the cluster's directory of node i, and then lets the cluster write for a while. The returned
// function puts the copy in place of the directory, and must be called while the node is stopped.
func (l *lab) copyDirectory(c *clients, i int) (rollBack func()) {
	dir := filepath.Join(l.disks[i].dir, "cluster")
	old := filepath.Join(filepath.Dir(l.disks[i].dir), "old")
	start := l.kill(i)
	l.must(run(exec.Command("cp", "-a", dir, old), ""))
	start()
	l.waitReady()
	l.waitForWrite(c, time.Now().Add(rollbackWindow))
	return func() {
		l.must(os.RemoveAll(dir), run(exec.Command("cp", "-a", old, dir), ""), os.RemoveAll(old))
	}
}

// rollbackWindow is how long the cluster writes after a directory was copied. The nodes need a part of that time to
// record each other's progress.
const rollbackWindow = 5 * time.Second

// restartOnOldCopy restarts node i on an old copy of its directory.
func (l *lab) restartOnOldCopy(c *clients, i int) (end func() int) {
	rollBack := l.copyDirectory(c, i)
	start := l.kill(i)
	rollBack()
	start()
	return func() int { return 1 }
}

// outvoteWithOldCopy lets only the leader and one follower acknowledge some writes, and kills both. That follower
// returns on an old copy of its directory, and forms a majority with the other one. Neither has the writes, so they
// must wait for the old leader, which the returned function starts.
func (l *lab) outvoteWithOldCopy(c *clients, follower int) (end func() int) {
	rollBack := l.copyDirectory(c, follower)
	leader, other, second := l.leader()
	if leader == follower { // there was an election in the meantime
		leader = second
	} else if other == follower {
		other = second
	}

	startOther := l.kill(other)
	l.waitForWrite(c, time.Now().Add(time.Second))
	startLeader := l.kill(leader)
	startFollower := l.kill(follower)
	rollBack()
	startFollower()
	startOther()
	return startLeader
}

// catchUpSlowly lets node i miss large uploads, and starts it behind a link of 30 Mbit/s. The returned function waits
// until the node has caught up over that link.
func (l *lab) catchUpSlowly(c *clients, i int) (end func() int) {
	const bitsPerSecond = 30_000_000
	start := l.kill(i)
	for range 10 {
		l.waitFor("the upload of a large file", func(ctx context.Context) (bool, error) {
			err := c.upload(ctx, c.values.Add(1), 4_000_000)
			return err == nil, err
		})
	}

	unshape := l.shape(l.net.Command, l.hosts[i].Port, bitsPerSecond)
	start()
	return func() int {
		// The node may need a snapshot of the whole state, which is smaller than what another node has on its disk.
		free, total, err := storage.DiskSpace(l.disks[(i+1)%3].dir)
		transfer := time.Duration((total-free)*8/bitsPerSecond) * time.Second
		l.must(err, poll.Wait(l.t.Context(), l.node(i).Name+" to catch up", limit+transfer,
			func(ctx context.Context) (bool, error) { return l.answersReady(ctx, i), nil }))
		return unshape()
	}
}

// answersReady reports whether node i answers a linearizable read, and has not failed: it may still read while it
// stops.
func (l *lab) answersReady(ctx context.Context, i int) bool {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	c, err := l.site.Client(i)
	if err == nil {
		_, err = client.List[map[string]any](ctx, c, client.Op{Name: "users.list"})
	}

	if err != nil {
		return false
	}

	resp, err := l.http.Get(l.node(i).URL() + "/readyz")
	return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
}
