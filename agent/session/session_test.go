package session

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

func TestMain(m *testing.M) {
	if slices.Equal(os.Args[1:], []string{Command, SFTPArgument}) {
		_ = ServeSFTP()
		return
	}

	if slices.Equal(os.Args[1:], []string{Command, StartArgument}) {
		must(0, StartShell())
		return
	}

	// The process of a session, whose stream is descriptor 3. The stream ends together with the standard input.
	if slices.Equal(os.Args[1:], []string{Command}) {
		var cfg config
		must(0, json.NewDecoder(os.Stdin).Decode(&cfg))
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, _ = io.Copy(io.Discard, os.Stdin)
		}()

		inherited := os.NewFile(3, "stream")
		stream := must(net.FileConn(inherited))
		must(0, inherited.Close())
		_ = newServer(context.Background(), stream, cfg).supervise(ended)
		return
	}

	os.Exit(m.Run())
}

// Only init is certain to run on the main thread.
func init() {
	if slices.Equal(os.Args[1:], []string{"exit-main-thread"}) {
		_, _, _ = syscall.RawSyscall(syscall.SYS_EXIT, 0, 0, 0)
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}

	return v
}

func newKey() ed25519.PrivateKey {
	_, key, _ := ed25519.GenerateKey(nil)
	return key
}

// rig is a server, and the node's end of its stream.
type rig struct {
	t      *testing.T
	cfg    config
	node   *wire.SessionConn
	served chan struct{}

	mu     sync.Mutex
	frames strings.Builder   // kind and payload of each
	tracks map[uint32]string // the same for each track
	silent bool              // the node confirms no event
}

// start runs a server in this process, where it must not be revoked.
func start(t *testing.T, change ...func(*config)) *rig {
	r, stream := newRig(t, change...)
	go func() {
		defer close(r.served)
		_ = newServer(t.Context(), stream, r.cfg).serve()
	}()

	return r
}

// startProcess runs a server in a process of its own, as the agent does. endStream tells it that its stream has ended.
func startProcess(t *testing.T) (r *rig, pid int, endStream func() error) {
	r, stream := newRig(t)
	defer stream.Close()

	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", Command)
	cmd.ExtraFiles = []*os.File{must(stream.(*net.TCPConn).File())}
	defer cmd.ExtraFiles[0].Close()

	in := must(cmd.StdinPipe())
	must(0, errors.Join(cmd.Start(), json.NewEncoder(in).Encode(r.cfg)))
	go func() {
		defer close(r.served)
		_ = cmd.Wait()
	}()

	return r, cmd.Process.Pid, in.Close
}

// newRig returns a rig without a server, and the machine's end of its stream.
func newRig(t *testing.T, change ...func(*config)) (*rig, net.Conn) {
	t.Parallel()
	r := &rig{
		t:      t,
		served: make(chan struct{}),
		tracks: map[uint32]string{},
		cfg:    config{Account: "ann", UID: os.Geteuid(), Home: t.TempDir(), Shell: "/bin/sh", HostKey: newKey(), Idle: time.Hour},
	}

	for _, f := range change {
		f(&r.cfg)
	}

	ln := must(net.Listen("tcp", "127.0.0.1:0"))
	defer ln.Close()

	stream := must(net.Dial("tcp", ln.Addr().String()))
	r.node = wire.NewSessionConn(must(ln.Accept()), func(kind wire.FrameKind, payload []byte) error {
		r.mu.Lock()
		defer r.mu.Unlock()

		if strings.Contains("oipfc", string(kind)) {
			part := must(wire.DecodeSessionPart(payload))
			payload = part.Data
			r.tracks[part.Track] += fmt.Sprintf("<%c>%s", kind, payload)
		}

		fmt.Fprintf(&r.frames, "<%c>%s", kind, payload)
		if (kind == wire.FrameEvent || kind == wire.FrameInput) && !r.silent {
			return r.node.Send(wire.FrameRecorded, nil)
		}

		return nil
	})

	t.Cleanup(func() { <-r.served })
	return r, stream
}

func (r *rig) login(account string, auth ...ssh.AuthMethod) (*ssh.Client, error) {
	key := must(ssh.NewPublicKey(r.cfg.HostKey.Public()))
	conn, channels, requests, err := ssh.NewClientConn(r.node, "", &ssh.ClientConfig{
		User:            account,
		Auth:            auth,
		HostKeyCallback: ssh.FixedHostKey(key),
	})
	if err != nil {
		return nil, err
	}

	return ssh.NewClient(conn, channels, requests), nil
}

func (r *rig) recorded() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.frames.String()
}

func (r *rig) until(what string, ok func() bool) {
	r.t.Helper()
	if err := poll.Wait(r.t.Context(), what, 2*time.Minute,
		func(context.Context) (bool, error) { return ok(), nil }); err != nil {
		r.t.Fatalf("%v; recorded: %q", err, r.recorded())
	}
}

func (r *rig) waitRecorded(text string) {
	r.t.Helper()
	r.until(text, func() bool { return strings.Contains(r.recorded(), text) })
}

func TestCommandReturnsAllOutputAndItsStatus(t *testing.T) {
	r := start(t)
	client := must(r.login("ann"))
	for _, terminal := range []bool{false, true} {
		s := must(client.NewSession())
		if terminal && s.RequestPty("xterm", 24, 80, nil) != nil {
			t.Fatal("no terminal")
		}

		out, err := s.Output("head -c 3000000 /dev/zero; exit 3")
		if exit, _ := errors.AsType[*ssh.ExitError](err); len(out) != 3000000 || exit == nil || exit.ExitStatus() != 3 {
			t.Errorf("terminal %t: %d bytes, %v", terminal, len(out), err)
		}
	}

	if n := strings.Count(r.recorded(), "\x00"); n != 3000000+maxExcerpt {
		t.Errorf("%d bytes were recorded, want the terminal's output and the start of the other", n)
	}
}

func TestTerminalHasSizeModesAndLocale(t *testing.T) {
	r := start(t)
	s := must(must(r.login("ann")).NewSession())
	for name, value := range map[string]string{"LD_PRELOAD": "x", "LANG": "../../tmp/x", "LC_A,B": "x", "PATH": "x"} {
		if s.Setenv(name, value) == nil {
			t.Errorf("%s=%s was accepted", name, value)
		}
	}

	in := must(s.StdinPipe())
	err := errors.Join(s.Setenv("LC_TIME", "C"), s.RequestPty("vt100", 30, 100, ssh.TerminalModes{ssh.ECHO: 0}),
		s.Start("echo $TERM $LC_TIME $(stty size); read a; stty size"))
	if err != nil {
		t.Fatal(err)
	}

	r.waitRecorded("vt100 C 30 100")
	_ = s.WindowChange(40, 120)
	_, _ = s.SendRequest("keepalive", true, nil) // requests are handled in order
	_, _ = io.WriteString(in, "a password\n")
	r.waitRecorded("40 120")
	if got := r.recorded(); !strings.HasPrefix(got, "<r>100x30<m>exec: echo") ||
		!strings.Contains(got, "<r>120x40") || strings.Contains(got, "password") {
		t.Errorf("recorded %q", got)
	}
}

func TestBackgroundJobDoesNotKeepTerminalOpen(t *testing.T) {
	s := must(must(start(t).login("ann")).NewSession())
	if err := errors.Join(s.RequestPty("", 0, 0, nil), s.Run("trap '' HUP; yes &")); err != nil {
		t.Fatal(err)
	}
}

func TestNothingRunsUntilItIsRecorded(t *testing.T) {
	r := start(t)
	s := must(must(r.login("ann")).NewSession())
	r.mu.Lock()
	r.silent = true
	r.mu.Unlock()
	ended := make(chan error)
	go func() { ended <- s.Run("touch ran") }()
	r.waitRecorded("exec: touch ran")
	_ = r.node.Send(wire.FrameEnd, nil)
	<-r.served
	if _, err := os.Stat(filepath.Join(r.cfg.Home, "ran")); <-ended == nil || err == nil {
		t.Error("the command ran")
	}
}

func TestInputIsRecordedBeforeItRuns(t *testing.T) {
	r := start(t)
	client := must(r.login("ann"))
	s := must(client.NewSession())
	s.Stdin = strings.NewReader("echo $((6*7))\n#" + strings.Repeat("x", maxExcerpt))
	must(0, s.Run("sh"))
	for _, part := range []string{"<i>echo $((6*7))", "<m>the rest of the input is not recorded", "<p>42"} {
		r.waitRecorded(part)
	}

	s = must(client.NewSession())
	in := must(s.StdinPipe())
	out := must(s.StdoutPipe())
	must(0, s.Start("echo started; sh; touch ended"))
	must(fmt.Fscanln(out, new(string)))
	r.mu.Lock()
	r.silent = true
	r.mu.Unlock()
	must(io.WriteString(in, "touch ran\n"))
	r.waitRecorded("<i>touch ran")
	_ = r.node.Close()
	r.until("the shell's end", func() bool {
		_, err := os.Stat(filepath.Join(r.cfg.Home, "ended"))
		return err == nil
	})

	if _, err := os.Stat(filepath.Join(r.cfg.Home, "ran")); err == nil {
		t.Error("input has run that the node had not confirmed")
	}
}

func TestEachInputAndOutputIsATrackOfItsOwn(t *testing.T) {
	r := start(t)
	client := must(r.login("ann"))
	must(0, must(client.NewSession()).Run("printf out; printf err >&2"))
	must(0, must(client.NewSession()).Run("head -c 40000 /dev/zero"))
	r.until("the end of six tracks", func() bool { return strings.Count(r.recorded(), "<f>") == 6 })

	r.mu.Lock()
	defer r.mu.Unlock()
	var got []string
	for _, frames := range r.tracks {
		got = append(got, strings.NewReplacer("<p>", "", "\x00", "").Replace(frames))
	}

	slices.Sort(got)
	if want := []string{"<c><f>", "<f>", "<f>", "<f>", "err<f>", "out<f>"}; !slices.Equal(got, want) {
		t.Errorf("the tracks are %q, want %q", got, want)
	}
}

// stubborn is a script that only SIGKILL ends. It prints its process id.
const stubborn = `sh -c 'trap "" HUP TERM; echo $$; exec sleep 600 >/dev/null 2>&1'`

// startPrintingID starts a command on a new channel, and returns the process id that it prints.
func (r *rig) startPrintingID(client *ssh.Client, command string) (s *ssh.Session, pid int) {
	s = must(client.NewSession())
	out := must(s.StdoutPipe())
	must(0, s.Start(command))
	must(fmt.Fscanln(out, &pid))
	process := must(os.FindProcess(pid))
	r.t.Cleanup(func() { _ = process.Kill() })
	return s, pid
}

func isRunning(pid int) bool { return syscall.Kill(pid, 0) == nil }

func TestRevocationKillsEverythingThatTheSessionStarted(t *testing.T) {
	r, _, endStream := startProcess(t)
	client := must(r.login("ann"))
	ids := map[string]int{}
	_, ids["a running command"] = r.startPrintingID(client, stubborn)
	_, ids["a command that has killed its starter"] = r.startPrintingID(client, "kill -9 $PPID; "+stubborn)

	var s *ssh.Session
	s, ids["a command whose channel is closed"] = r.startPrintingID(client, stubborn)
	must(0, s.Close())
	for name, command := range map[string]string{
		"a job whose shell has exited": stubborn + " &",
		"a daemon":                     "setsid " + stubborn + " &",
		"a process without its main thread": must(os.Executable()) + " exit-main-thread >/dev/null 2>&1 & " +
			"until grep -q zombie /proc/$!/status; do sleep 0.05; done; echo $!",
	} {
		s, ids[name] = r.startPrintingID(client, command)
		must(0, s.Wait())
	}

	must(0, errors.Join(r.node.Send(wire.FrameRevoke, nil), endStream()))
	<-r.served
	for name, pid := range ids {
		if isRunning(pid) {
			t.Errorf("%s still runs", name)
		}
	}
}

func TestClientCannotHideARevocationByBlockingTheServer(t *testing.T) {
	r, _, endStream := startProcess(t)
	client := must(r.login("ann"))
	_, pid := r.startPrintingID(client, stubborn)

	// While a channel waits for the node, its requests pile up until the server stops reading.
	r.mu.Lock()
	r.silent = true
	r.mu.Unlock()
	s := must(client.NewSession())
	for range 100 {
		must(s.SendRequest("shell", false, nil))
	}

	must(0, errors.Join(r.node.Send(wire.FrameRevoke, nil), endStream()))
	<-r.served
	if isRunning(pid) {
		t.Error("it still runs")
	}
}

func TestDaemonsAreReapedAndOutliveANormalEnd(t *testing.T) {
	r, _, endStream := startProcess(t)
	client := must(r.login("ann"))
	_, daemon := r.startPrintingID(client, "setsid "+stubborn+" &")
	s, orphan := r.startPrintingID(client, stubborn+" &")
	must(0, errors.Join(s.Wait(), syscall.Kill(orphan, syscall.SIGKILL)))
	r.until("the orphan to be reaped", func() bool { return !isRunning(orphan) })

	must(0, errors.Join(r.node.Close(), endStream()))
	<-r.served
	if stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", daemon)); !regexp.MustCompile(`\) [RSD] `).Match(stat) {
		t.Errorf("the daemon has ended: %s", stat)
	}
}

func TestProgramsDoNotInheritTheAgentsOOMScore(t *testing.T) {
	r, pid, _ := startProcess(t)
	must(0, os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte("1000"), 0))
	if out := must(must(must(r.login("ann")).NewSession()).Output("cat /proc/self/oom_score_adj")); string(out) != "0\n" {
		t.Errorf("the score is %s", out)
	}
}

func TestAbortedForwardingClosesTheTargetsConnection(t *testing.T) {
	client := must(start(t).login("ann"))
	ln := must(net.Listen("tcp", "127.0.0.1:0"))
	defer ln.Close()

	near := must(client.Dial("tcp", ln.Addr().String()))
	far := must(ln.Accept())
	defer far.Close()

	must(0, errors.Join(far.SetDeadline(time.Now().Add(time.Minute)), near.Close()))
	var err error
	for err == nil {
		_, err = far.Write(make([]byte, 1000))
	}

	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the target still waits to write")
	}
}

func TestCommandOutlivesALostConnection(t *testing.T) {
	r := start(t)
	s := must(must(r.login("ann")).NewSession())
	must(s.StdinPipe())
	out := must(s.StdoutPipe())
	must(0, s.Start("echo started; cat; until test -e go; do sleep 0.1; done; touch done"))
	must(fmt.Fscanln(out, new(string)))
	_ = r.node.Close()
	<-r.served
	must(0, os.WriteFile(filepath.Join(r.cfg.Home, "go"), nil, 0o600))
	r.until("the end of the command", func() bool {
		_, err := os.Stat(filepath.Join(r.cfg.Home, "done"))
		return err == nil
	})
}

func TestSignalReachesTheProgramAndIsReported(t *testing.T) {
	s := must(must(start(t).login("ann")).NewSession())
	must(0, errors.Join(s.Start("sleep 600"), s.Signal(ssh.SIGTERM)))
	err := s.Wait()
	if exit, _ := errors.AsType[*ssh.ExitError](err); exit == nil || exit.Signal() != "TERM" {
		t.Errorf("it ended with %v", err)
	}
}

func TestCommandRunsAsAnotherAccountWithoutALoginShell(t *testing.T) {
	if os.Geteuid() != 0 || program("su") == "" {
		t.Skip("it needs root and su")
	}

	nobody := must(findAccount(t.Context(), "nobody"))
	r := start(t, func(c *config) {
		c.Account = nobody.Name
		c.UID = nobody.UID
		c.Home = "/"
		c.SwitchUser = true
	})

	must(0, checkLogin(t.Context(), r.cfg))
	out, err := must(must(r.login("nobody")).NewSession()).CombinedOutput("echo $0 $(id -un) $SHELL > /dev/stderr")
	if string(out) != "sh nobody /bin/sh\n" || err != nil {
		t.Errorf("it printed %q: %v", out, err)
	}
}

func TestExpiredAccountsAndPasswordsAreRefused(t *testing.T) {
	t.Parallel()
	for entry, want := range map[string]string{
		"":                         "<nil>",
		"a:!:19000:0:99999:7:::":   "<nil>",
		"a:x:::::::":               "<nil>",
		"a:x:19990:0:10:7::20001:": "<nil>",
		"a:x:19000:0:99999:7::1:":  "it has expired",
		"a:x:19990:0:10:7::20000:": "it has expired",
		"a:x:0:0:99999:7:::":       "password has expired",
		"a:x:19989:0:10:7:::":      "password has expired",
	} {
		if err := checkAging(entry, time.Unix(20000*24*60*60, 0)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", entry, err, want)
		}
	}
}

func TestSELinuxContextFollowsThePolicyForSSHD(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(0, os.MkdirAll(dir+"/contexts/users", 0o700))
	for name, text := range map[string]string{
		"seusers": "# generated\n%ops:staff_u:s0\n__default__:unconfined_u:s0-s0:c0.c1023\nann:user_u:s0\neve:odd_u\n",
		"contexts/default_contexts": "system_r:crond_t:s0 user_r:cronjob_t:s0\n" +
			"system_r:sshd_t:s0\tuser_r:user_t:s0 unconfined_r:unconfined_t:s0\n",
		"contexts/users/staff_u": "system_r:sshd_t:s0 staff_r:staff_t:s0 sysadm_r:sysadm_t:s0\n",
	} {
		must(0, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}

	hasOwnRole := func(label string) bool {
		user, rest, _ := strings.Cut(label, "_u:")
		return strings.HasPrefix(rest, user+"_r:")
	}

	for login, want := range map[string]string{
		"ann ops": "user_u:user_r:user_t:s0",
		"bob ops": "staff_u:staff_r:staff_t:s0",
		"bob dev": "unconfined_u:unconfined_r:unconfined_t:s0-s0:c0.c1023",
		"eve dev": "",
	} {
		names := strings.Fields(login)
		if got, err := loginContext(dir, names[0], names[1:], hasOwnRole); got != want || (err == nil) != (want != "") {
			t.Errorf("%s: %q, %v; want %q", login, got, err, want)
		}
	}
}

func TestIdleSessionEndsDespiteKeepalives(t *testing.T) {
	r := start(t, func(c *config) { c.Idle = 3 * time.Second })
	client, err := r.login("ann")
	r.until("the end", func() bool {
		if err == nil {
			_, _, err = client.SendRequest("keepalive@openssh.com", true, nil)
		}

		return strings.Contains(r.recorded(), "<e>it was idle for 3s")
	})
}

func TestOtherAccountIsRefused(t *testing.T) {
	if _, err := start(t).login("root"); err == nil {
		t.Error("it has logged in")
	}
}

// impostor offers one key and signs with another.
type impostor struct {
	ssh.Signer
	offered ssh.PublicKey
}

func (i impostor) PublicKey() ssh.PublicKey { return i.offered }

func TestOnlyListedKeyThatSignsLogsIn(t *testing.T) {
	t.Parallel()
	listed := must(ssh.NewSignerFromKey(newKey()))
	second := must(ssh.NewSignerFromKey(newKey()))
	other := must(ssh.NewSignerFromKey(newKey()))
	for name, c := range map[string]struct {
		account string
		keys    []ssh.Signer
		ok      bool
	}{
		"no key":                            {"ann", nil, false},
		"another key":                       {"ann", []ssh.Signer{other}, false},
		"another account":                   {"root", []ssh.Signer{listed}, false},
		"listed key offered, another signs": {"ann", []ssh.Signer{impostor{other, listed.PublicKey()}, other}, false},
		"listed key":                        {"ann", []ssh.Signer{other, listed}, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t, func(c *config) {
				c.NeedsKey = true
				c.Keys = [][]byte{second.PublicKey().Marshal(), listed.PublicKey().Marshal()}
			})

			if _, err := r.login(c.account, ssh.PublicKeys(c.keys...)); (err == nil) != c.ok {
				t.Fatalf("login: %v", err)
			}

			if c.ok {
				r.waitRecorded("key: " + ssh.FingerprintSHA256(listed.PublicKey()))
			}
		})
	}
}

func TestForwardingReachesOnlyAllowedAddresses(t *testing.T) {
	r := start(t, func(c *config) { c.Forward = []netip.Prefix{netip.MustParsePrefix("224.0.0.0/8")} })
	client := must(r.login("ann"))
	ln := must(net.Listen("tcp", "127.0.0.1:0"))
	defer ln.Close()

	port := strconv.Itoa(ln.Addr().(*net.TCPAddr).Port)
	near := must(client.Dial("tcp", "localhost:"+port))
	far := must(ln.Accept())
	_, _ = io.WriteString(near, "question")
	_ = near.(interface{ CloseWrite() error }).CloseWrite()
	_, _ = far.Write(append(must(io.ReadAll(far)), " answered"...))
	_ = far.Close()
	if got := string(must(io.ReadAll(near))); got != "question answered" {
		t.Errorf("read %q", got)
	}

	r.waitRecorded("forward: localhost:" + port)
	for host, want := range map[string]ssh.RejectionReason{
		"0.0.0.0":            ssh.Prohibited,
		"192.0.2.1":          ssh.Prohibited,
		"[::ffff:192.0.2.1]": ssh.Prohibited,
		"224.0.0.1":          ssh.ConnectionFailed, // TCP has no multicast
	} {
		_, err := client.Dial("tcp", host+":"+port)
		if e, _ := errors.AsType[*ssh.OpenChannelError](err); e == nil || e.Reason != want {
			t.Errorf("%s: %v", host, err)
		}
	}

	_, socket := client.Dial("unix", "/run/dbus/system_bus_socket")
	if _, remote := client.Listen("tcp", "127.0.0.1:0"); socket == nil || remote == nil {
		t.Errorf("a socket: %v; remote forwarding: %v", socket, remote)
	}
}

func TestSFTPRecordsPathsButNoContent(t *testing.T) {
	r := start(t)
	files := must(sftp.NewClient(must(r.login("ann"))))
	f := must(files.Create("a"))
	must(f.Write([]byte("content")))
	if err := errors.Join(f.Close(), files.PosixRename("a", "b"), files.Symlink("b", "c"),
		must(files.Open("c")).Close(), files.Remove("b")); err != nil {
		t.Fatal(err)
	}

	const want = "<m>sftp<m>sftp: write a<m>sftp: posix-rename a b<m>sftp: link c to b<m>sftp: read c<m>sftp: delete b"
	if got := r.recorded(); got != want {
		t.Errorf("recorded %q", got)
	}
}

func TestSFTPRecordsChangesThroughAHandle(t *testing.T) {
	r := start(t)
	must(0, os.WriteFile(filepath.Join(r.cfg.Home, "a"), nil, 0o600))
	files := must(sftp.NewClient(must(r.login("ann"))))
	_, _ = files.Open("missing")
	must(files.ReadDir("."))
	f := must(files.Open("a"))
	must(files.Create("b"))
	must(0, f.Chmod(0o666))
	if got := r.recorded(); !strings.HasSuffix(got, "<m>sftp: write b<m>sftp: change attributes of a") {
		t.Errorf("recorded %q", got)
	}
}

func TestSFTPRefusesInsteadOfDestroying(t *testing.T) {
	r := start(t)
	files := must(sftp.NewClient(must(r.login("ann"))))
	for _, name := range []string{"a", "b"} {
		must(0, os.WriteFile(filepath.Join(r.cfg.Home, name), []byte(name), 0o600))
	}

	if files.RemoveDirectory("a") == nil || files.Rename("a", "b") == nil {
		t.Error("rmdir of a file or a rename onto a file has succeeded")
	}

	if entries := must(files.ReadDir(".")); len(entries) != 2 || string(must(io.ReadAll(must(files.Open("b"))))) != "b" {
		t.Errorf("%d files are left, or b was replaced", len(entries))
	}
}

func TestLauncherRefusesWhatItCannotEnforce(t *testing.T) {
	t.Parallel()
	me := must(user.Current()).Username
	key := string(ssh.MarshalAuthorizedKey(must(ssh.NewPublicKey(newKey().Public()))))
	for want, c := range map[string]struct {
		keys string
		mode os.FileMode
		p    wire.SessionParams
	}{
		"<nil>":           {"# mine\n" + key, 0o644, wire.SessionParams{Account: me}},
		"without options": {`command="true" ` + key, 0o644, wire.SessionParams{Account: me}},
		"has no key":      {"\n", 0o644, wire.SessionParams{Account: me}},
		"other accounts":  {key, 0o666, wire.SessionParams{Account: me}},
		"browser":         {key, 0o644, wire.SessionParams{Account: me, Browser: true}},
		"no account":      {key, 0o644, wire.SessionParams{Account: "--help"}},
		"its own account": {key, 0o644, wire.SessionParams{Account: "daemon"}},
	} {
		l := &Launcher{Root: t.TempDir(), KeysFile: filepath.Join(t.TempDir(), "keys")}
		must(0, errors.Join(os.WriteFile(l.KeysFile, []byte(c.keys), 0o600), os.Chmod(l.KeysFile, c.mode)))
		if _, err := l.config(t.Context(), c.p); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

func FuzzSFTP(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x0e\x03\x00\x00\x00\x01\x00\x00\x00\x01a\x00\x00\x00\x01"))
	f.Fuzz(func(t *testing.T, data []byte) {
		// The server's actions would change files, so its requests are only parsed.
		if len(data) > 0 {
			(&sftpServer{files: map[string]*openFile{"a": {}}}).parse(data[0], &sftpRequest{rest: data[1:]})
		}

		var out bytes.Buffer
		_ = copySFTP(&out, bytes.NewReader(data), func(string, ...any) error { return nil })
		if !bytes.HasPrefix(data, out.Bytes()) {
			t.Errorf("it has passed %q", out.Bytes())
		}
	})
}
