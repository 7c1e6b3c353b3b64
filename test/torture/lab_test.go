//go:build load

// Package torture injects faults into a cluster of real processes and checks that no acknowledged write is lost
// and that the clients' operations are linearizable. Each node runs in a network namespace and on a disk of its
// own; clients connect through HAProxy. It also checks that writes resume, that agents receive changes, and that the
// cluster's status is truthful. The package also runs nodes of two versions in one cluster.
package torture

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/production"
	"github.com/muster-hq/muster/test/site"
)

// limit bounds each wait, also on a busy machine.
const limit = 60 * time.Second

// lab is a cluster of three nodes, each on a host of its own, and a load balancer on another host.
type lab struct {
	t        *testing.T
	net      *guest.Network
	hosts    []*guest.Host
	disks    []*disk
	logs     []*logPipe
	agents   []*agent
	site     *site.Site
	http     *http.Client // connects from the network's namespace
	balancer *production.Balancer
	frontAPI string // URL of the API at the load balancer

	leaderWrites int // number of writes that checkLeaderRouting has sent
}

// disk is the file system of one node. Its device can be slowed down, and it can be filled.
type disk struct {
	dir    string
	device string // number of the block device, such as "7:3"
	group  string // control group of the processes whose writes are limited
}

// newLab starts the cluster and the load balancer. It skips the test where that is not possible.
func newLab(t *testing.T, bin string) *lab {
	t.Helper()
	for _, tool := range []string{"nft", "tc", "ss", "mkfs.ext4", "fsfreeze"} {
		if _, err := exec.LookPath(tool); err != nil {
			guest.Skip(t, tool+" is not installed (scripts/setup-lab installs it)")
		}
	}

	b := production.StartBalancer(t, production.HAProxy)
	l := &lab{t: t, net: b.Network, hosts: b.NodeHosts, http: b.HTTP, balancer: b, frontAPI: b.URL + "/api"}
	dir := t.TempDir()
	for i, host := range l.hosts {
		node := filepath.Join(dir, fmt.Sprintf("n%d", i+1))
		l.disks = append(l.disks, newDisk(t, filepath.Join(node, "data"), host.Name))
		l.logs = append(l.logs, newLogPipe(t, filepath.Join(node, "log")))
	}

	l.site = production.Start(t, b, production.Config{
		Bin:  bin,
		Dir:  dir,
		Args: []string{"--raft-snapshot-mib", "4"},
		Prefix: func(i int) []string {
			clock := []string{"env", "MUSTER_TEST_CLOCK_FILE=" + l.clockFile(i)}
			return slices.Concat(clock, l.logs[i].prefix(), l.disks[i].prefix())
		},
	}).Site
	t.Cleanup(l.saveLogs)
	return l
}

// saveLogs copies the nodes' logs to the directory MUSTER_KEEP, if that is set.
func (l *lab) saveLogs() {
	dir := os.Getenv("MUSTER_KEEP")
	if dir == "" {
		return
	}

	var all []*site.Process
	for _, n := range l.site.Nodes {
		all = append(all, n.Process)
	}

	for _, a := range l.site.Agents {
		all = append(all, a.Process)
	}

	for _, n := range all {
		text, err := os.ReadFile(n.Log)
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, n.Name+".log"), text, 0o600)
		}

		if err != nil {
			l.t.Log(err)
		}
	}
}

// newDisk creates a file system in a file and mounts it on dir.
func newDisk(t *testing.T, dir, group string) *disk {
	t.Helper()
	d := &disk{dir: dir, group: filepath.Join("/sys/fs/cgroup/blkio", group)}
	image := filepath.Join(filepath.Dir(dir), "disk.img")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(image, nil, 0o600); err != nil {
		t.Fatal(err)
	}

	size := int64(512 << 20)
	if testenv.IsLong() {
		size = 4 << 30 // for the files of many rounds
	}

	if err := os.Truncate(image, size); err != nil {
		t.Fatal(err)
	}

	for _, argv := range [][]string{{"mkfs.ext4", "-q", "-m", "0", image}, {"mount", "-o", "loop,noatime", image, dir}} {
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			guest.Skip(t, fmt.Sprintf("cannot create a disk for a node: %s: %v: %s", strings.Join(argv, " "), err, out))
		}
	}

	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	var st unix.Stat_t
	if err := errors.Join(os.Remove(filepath.Join(dir, "lost+found")),
		os.Chmod(dir, 0o700), unix.Stat(dir, &st)); err != nil {
		t.Fatal(err)
	}

	d.device = fmt.Sprintf("%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev))
	if err := os.Mkdir(d.group, 0o755); err != nil {
		guest.Skip(t, fmt.Sprintf("a disk cannot be slowed down here: %v", err))
	}

	t.Cleanup(func() { _ = os.Remove(d.group) })
	if err := d.limitWrites(0); err != nil {
		guest.Skip(t, fmt.Sprintf("a disk cannot be slowed down here: %v", err))
	}

	return d
}

// prefix returns the start of a node's command line, which enters the control group that limitWrites slows down. It
// must come before the node enters its namespace, which has another /sys.
func (d *disk) prefix() []string {
	return []string{"sh", "-c", "echo $$ > " + d.group + `/cgroup.procs && exec "$@"`, "sh"}
}

// limitWrites limits the writes per second to the disk's device; 0 removes the limit.
func (d *disk) limitWrites(writes int) error {
	return os.WriteFile(filepath.Join(d.group, "blkio.throttle.write_iops_device"),
		fmt.Appendf(nil, "%s %d\n", d.device, writes), 0o200)
}

// fill uses up the free space of the disk.
func (d *disk) fill() error {
	f, err := os.Create(filepath.Join(d.dir, "ballast"))
	if err != nil {
		return err
	}

	defer f.Close() //nolint:errcheck // the content does not matter

	var st unix.Statfs_t
	if err := unix.Statfs(d.dir, &st); err != nil {
		return err
	}

	size := int64(st.Bavail) * st.Bsize
	for _, chunk := range []int64{64 << 20, 1 << 20, 4096} {
		for at := int64(0); err == nil && at < size; at += chunk {
			info, serr := f.Stat()
			if serr != nil {
				return serr
			}

			err = unix.Fallocate(int(f.Fd()), 0, info.Size(), chunk)
		}

		if err != nil && !errors.Is(err, syscall.ENOSPC) {
			return err
		}

		err = nil
	}

	return nil
}

// free releases the space that fill took.
func (d *disk) free() error { return os.Remove(filepath.Join(d.dir, "ballast")) }

// client returns a client for the node or load balancer with this API URL, logged in as the first administrator.
func (l *lab) client(api string) *client.Client {
	pw, err := os.ReadFile(l.site.AdminPasswordFile())
	if err != nil {
		l.t.Fatal(err)
	}

	return l.clientOf(client.Config{
		URL:      api,
		User:     "admin",
		Password: strings.TrimSpace(string(pw)),
		HTTP:     l.http,
	})
}

func (l *lab) clientOf(cfg client.Config) *client.Client {
	c, err := client.New(cfg)
	if err != nil {
		l.t.Fatal(err)
	}

	return c
}

// waitFor waits until cond returns true, and fails the test after limit.
func (l *lab) waitFor(what string, cond func(ctx context.Context) (bool, error)) {
	l.t.Helper()
	if err := poll.Wait(l.t.Context(), what, limit, cond); err != nil {
		l.t.Fatal(err)
	}
}

// leader returns the leader's index and the followers' indexes.
func (l *lab) leader() (leader, a, b int) {
	l.t.Helper()
	i, err := l.site.Leader(l.t.Context())
	if err != nil {
		l.t.Fatal(err)
	}

	return i, (i + 1) % 3, (i + 2) % 3
}

// waitReady waits until each node answers a linearizable read.
func (l *lab) waitReady() {
	l.t.Helper()
	for i := range l.site.Nodes {
		l.must(l.site.WaitReady(l.t.Context(), i))
	}
}

// checkLeaderRouting waits until exactly one node reports at /leaderz that it leads. Then it checks that a
// write to that node succeeds, as it would through a proxy that routes by /leaderz.
func (l *lab) checkLeaderRouting() {
	l.t.Helper()
	var leader *site.Node
	l.waitFor("one node to report at /leaderz that it leads", func(ctx context.Context) (bool, error) {
		leaders := 0
		for _, n := range l.site.Nodes {
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL()+"/leaderz", nil)
			if err != nil {
				return false, err
			}

			resp, err := l.http.Do(req)
			if err != nil {
				return false, err
			}

			if err := resp.Body.Close(); err != nil {
				return false, err
			}

			if resp.StatusCode == http.StatusOK {
				leader = n
				leaders++
			}
		}

		if leaders != 1 {
			return false, fmt.Errorf("%d nodes do", leaders)
		}

		return true, nil
	})

	l.leaderWrites++
	l.retryCall(l.client(leader.API()),
		client.Op{Name: "organizations.create", Body: map[string]string{"name": fmt.Sprint("routed", l.leaderWrites)}}, nil)
}

// retryCall repeats an operation until it succeeds. A conflict counts as success, since an earlier try may have
// been carried out.
func (l *lab) retryCall(c *client.Client, op client.Op, out any) {
	l.t.Helper()
	l.waitFor(op.Name, func(ctx context.Context) (bool, error) {
		err := c.Call(ctx, op, out)
		code := model.CodeOf(err)
		if code == model.Invalid {
			return false, poll.Permanent(err)
		}

		if out == nil && code == model.Conflict {
			return true, nil
		}

		return err == nil, err
	})
}

func run(cmd *exec.Cmd, input string) error {
	cmd.Stdin = strings.NewReader(input)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, out)
	}

	return nil
}

// must fails the test if one of the errors is not nil.
func (l *lab) must(errs ...error) {
	l.t.Helper()
	if err := errors.Join(errs...); err != nil {
		l.t.Fatal(err)
	}
}

// dropPackets drops the packets that the first node of each pair sends to the second. The returned function
// ends this and returns how many packets were dropped.
func (l *lab) dropPackets(pairs ...[2]int) (heal func() int) {
	l.t.Helper()
	rules := "table bridge cut {\n chain f {\n type filter hook forward priority 0; policy accept;\n"
	for _, p := range pairs {
		rules += fmt.Sprintf(" ip saddr %s ip daddr %s counter drop\n", l.hosts[p[0]].Address, l.hosts[p[1]].Address)
	}

	l.must(run(l.net.Command("nft", "-f", "-"), rules+" }\n}\n"))
	return func() int {
		out, err := l.net.Command("nft", "list", "table", "bridge", "cut").Output()
		l.must(err, run(l.net.Command("nft", "delete", "table", "bridge", "cut"), ""))
		return packets(string(out))
	}
}

// dropShare drops a percentage of the packets that each of the nodes receives. The returned function ends this
// and returns how many were dropped.
func (l *lab) dropShare(percent int, nodes ...int) (heal func() int) {
	l.t.Helper()
	for _, i := range nodes {
		rules := fmt.Sprintf("table inet loss {\n chain i {\n type filter hook input priority 0; policy accept;\n"+
			" iif eth0 numgen random mod 100 < %d counter drop\n }\n}\n", percent)
		l.must(run(l.hosts[i].Command("nft", "-f", "-"), rules))
	}

	return func() (lost int) {
		for _, i := range nodes {
			out, err := l.hosts[i].Command("nft", "list", "table", "inet", "loss").Output()
			l.must(err, run(l.hosts[i].Command("nft", "delete", "table", "inet", "loss"), ""))
			lost += packets(string(out))
		}

		return lost
	}
}

// packets returns the sum of the packet counters in the output of nft.
func packets(text string) (sum int) {
	for _, m := range regexp.MustCompile(`packets (\d+)`).FindAllStringSubmatch(text, -1) {
		n, _ := strconv.Atoi(m[1])
		sum += n
	}

	return sum
}
