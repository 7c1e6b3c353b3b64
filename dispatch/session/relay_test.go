package session

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/poll"
)

// rig has relays with one store. The test is the machine.
type rig struct {
	*coretest.World
	*statetest.DB
	host          string
	person        string // who opens sessions; ann by default
	nodes         map[string]*Relay
	age           atomic.Int64
	denied, full  atomic.Bool
	away          atomic.Bool
	agentsRefusal error
	lastFrame     atomic.Int32 // the kind of frame that a machine has received last

	members map[string]bool
	machine *wire.SessionConn // of the newest session
}

func (r *rig) Age() (time.Duration, bool) { return time.Duration(r.age.Load()), true }
func (r *rig) IsLeader() bool             { return true }

func newRig(t *testing.T, limit int64, names ...string) *rig {
	t.Parallel()
	w := coretest.New(t)
	r := &rig{World: w, DB: w.DB, host: w.Enroll("agent", "web1"), nodes: map[string]*Relay{}, members: map[string]bool{}}
	for _, name := range names {
		relay, err := New(Config{
			Store:     r,
			Log:       slog.New(slog.DiscardHandler),
			Node:      name,
			Dir:       t.TempDir(),
			Limit:     limit,
			DiskFull:  r.full.Load,
			TurnAway:  r.away.Load,
			DialAgent: r.dialAgent,
			DialNode: func(_ context.Context, node string) (net.Conn, error) {
				near, far := net.Pipe()
				go func() {
					defer far.Close()
					_ = r.nodes[node].send(far)
				}()

				return near, nil
			},
			Members: func() map[string]bool { return maps.Clone(r.members) },
		})

		w.Must(err)
		r.nodes[name] = relay
		r.members[name] = true
		t.Cleanup(relay.stop)
	}

	return r
}

func (r *rig) dialAgent(_ context.Context, _ *model.Agent, p wire.SessionParams) (net.Conn, error) {
	if r.row(p.ID) == nil {
		r.T.Error("the agent is asked before the session is stored")
	}

	near, far := net.Pipe()
	r.machine = wire.NewSessionConn(far, func(kind wire.FrameKind, _ []byte) error {
		r.lastFrame.Store(int32(kind))
		if kind == wire.FrameEnd || kind == wire.FrameRevoke {
			return errors.Join(io.EOF, far.Close())
		}

		return nil
	})

	return near, r.agentsRefusal
}

func (r *rig) row(id string) *model.HostSessionRow {
	row, _ := state.Get[model.HostSessionRow](r.Local(), id)
	return row
}

func (r *rig) tryOpen(id, host string) (Conn, error) {
	row := model.HostSessionRow{HostSession: model.HostSession{ID: id}, OrgID: r.Org, HostID: host}
	row.Person = cmp.Or(r.person, "ann")
	row.IsByAdmin = r.person == "admin"
	return r.nodes["a"].Open(r.T.Context(), row, func(*state.Tx) error { return nil }, func(state.Reader) error {
		if r.denied.Load() {
			return errors.New("denied")
		}

		return nil
	})
}

// open opens a session on node a, whose machine discards its input.
func (r *rig) open(id string) Conn {
	r.T.Helper()
	conn, err := r.tryOpen(id, r.host)
	r.Must(err)
	go func(machine io.Reader) { _, _ = io.Copy(io.Discard, machine) }(r.machine)
	return conn
}

// send sends a part of a track from the machine.
func (r *rig) send(kind wire.FrameKind, track uint32, data string) error {
	return r.machine.Send(kind, wire.SessionPart{Track: track, Data: []byte(data)}.Encode())
}

func (r *rig) expectEnd(conn Conn, id, reason string) {
	r.T.Helper()
	_, _ = io.Copy(io.Discard, conn)
	r.Must(conn.Close())
	if row := r.row(id); !strings.Contains(conn.Reason(), reason) || !row.Closed || row.Reason != conn.Reason() {
		r.T.Errorf("it ended with %q, want %q; row: %+v", conn.Reason(), reason, row.HostSession)
	}
}

func (r *rig) cast(node, id string) (string, error) {
	var out strings.Builder
	err := r.nodes[node].WriteRecording(r.T.Context(), &out, r.row(id))
	return out.String(), err
}

func TestRecordingIsEncryptedAsciicast(t *testing.T) {
	r := newRig(t, 1<<20, "a")
	conn := r.open("s")
	r.Must(errors.Join(r.machine.Send(wire.FrameResize, []byte("100x30")),
		r.machine.Send(wire.FrameEvent, []byte("exec: rm x\r\x1b[Kls")),
		r.send(wire.FrameOutput, 1, "caf\xc3"), r.send(wire.FrameOutput, 1, "\xa9 secret"),
		r.machine.Send(wire.FrameEnd, nil)))
	r.expectEnd(conn, "s", "closed")
	cast, err := r.cast("a", "s")
	header, events, _ := strings.Cut(cast, "\n")
	var got []string
	for line := range strings.Lines(events) {
		var e [3]any
		r.Must(json.Unmarshal([]byte(line), &e))
		got = append(got, fmt.Sprint(e[1], " ", e[2]))
	}

	const want = `r 100x30|m exec: rm x\r\x1b[Kls|o [exec: rm x\r\x1b[Kls]` + "\r\n|o caf|o é secret"
	if err != nil || !strings.HasPrefix(header, `{"version": 2, "width": 100, "height": 30,`) ||
		strings.Join(got, "|") != want {
		t.Errorf("%v: %s%q", err, header, got)
	}

	if stored, _ := os.ReadFile(r.nodes["a"].files.path(fileOf(r.row("s")))); bytes.Contains(stored, []byte("secret")) ||
		int64(len(stored)) != r.row("s").Size {
		t.Errorf("stored: %q", stored)
	}
}

// shownWithSecret returns what a player shows of a session on a host with the secret hunter2.
func shownWithSecret(t *testing.T, sendFrames func(r *rig) error) (shown string) {
	r := newRig(t, 1<<20, "a")
	r.Set(r.Owner(model.LevelHost, r.host), model.Setting{
		Key: "password", Value: model.ToJSON("hunter2"), Schema: model.ToJSON(map[string]bool{"secret": true}),
	})

	conn := r.open("s")
	r.Must(errors.Join(sendFrames(r), r.machine.Send(wire.FrameEnd, nil)))
	r.expectEnd(conn, "s", "closed")
	cast, err := r.cast("a", "s")
	if err != nil || strings.Contains(cast, "hunter") {
		t.Errorf("%v: the recording is %s", err, cast)
	}

	for line := range strings.Lines(cast) {
		var e [3]any
		if json.Unmarshal([]byte(line), &e) == nil && e[1] == "o" {
			shown += fmt.Sprint(e[2])
		}
	}

	return shown
}

func TestRecordingShowsPipesAndMasksSecrets(t *testing.T) {
	shown := shownWithSecret(t, func(r *rig) error {
		return errors.Join(r.machine.Send(wire.FrameEvent, []byte("exec: A=hunter2 sh")),
			r.send(wire.FrameInput, 1, "echo hun"), r.send(wire.FrameInput, 1, "ter2\n\x1b[2Jid\n"),
			r.send(wire.FramePiped, 2, "hunter2\n"),
			r.send(wire.FrameOutput, 3, "$ hunt"), r.send(wire.FrameOutput, 3, "er2 hu"))
	})

	if shown != "[exec: A=******** sh]\r\n< echo ********\r\n< .[2Jid\r\n********\r\n$ ******** hu" {
		t.Errorf("it shows %q", shown)
	}
}

func TestSecretsAreMaskedInInterleavedTracks(t *testing.T) {
	t.Parallel()
	for kind, want := range map[wire.FrameKind]string{
		wire.FrameOutput: "a b ********,********.é",
		wire.FramePiped:  "a b ********,********.é",
		wire.FrameInput:  "< a < b ********,********.é",
	} {
		t.Run(string(kind), func(t *testing.T) {
			shown := shownWithSecret(t, func(r *rig) error {
				return errors.Join(r.send(kind, 1, "a hunt"), r.send(kind, 2, "b hun"), r.send(kind, 1, "er2,\xc3"),
					r.send(kind, 2, "ter2."), r.send(kind, 1, "\xa9"))
			})

			if shown != want {
				t.Errorf("it shows %q, want %q", shown, want)
			}
		})
	}
}

func TestTrackThatIsCutOffShowsNoPartOfASecret(t *testing.T) {
	shown := shownWithSecret(t, func(r *rig) error {
		return errors.Join(r.send(wire.FramePiped, 1, "a hunter"), r.send(wire.FrameCut, 1, ""),
			r.send(wire.FramePiped, 2, "b hun"), r.send(wire.FrameCut, 2, ""), r.send(wire.FrameComplete, 2, ""),
			r.send(wire.FramePiped, 3, "oh"), r.send(wire.FrameComplete, 3, ""), r.send(wire.FramePiped, 4, "!"))
	})

	if shown != "a b oh!" {
		t.Errorf("it shows %q", shown)
	}
}

func TestOpenTracksAreLimited(t *testing.T) {
	r := newRig(t, 1<<20, "a")
	conn := r.open("s")
	for track := range uint32(2 * maxTracks) {
		r.Must(r.send(wire.FramePiped, track, ""))
		if track < maxTracks {
			r.Must(r.send(wire.FrameComplete, track, ""))
		}
	}

	r.Must(r.send(wire.FramePiped, 0, ""))
	r.expectEnd(conn, "s", "connection to the machine")
}

func TestOnlyLosingAccessTerminatesPrograms(t *testing.T) {
	t.Parallel()
	edit := func(change func(*model.HostSessionRow, time.Time, string), text string) func(*rig) {
		return func(r *rig) {
			r.nodes["a"].update(r.T.Context(), "s", func(tx *state.Tx, row *model.HostSessionRow) error {
				change(row, tx.Now(), text)
				return state.Put(tx, row)
			})
		}
	}

	for reason, c := range map[string]struct {
		cause func(*rig)
		want  wire.FrameKind
	}{
		"killed by ann":       {edit((*model.HostSessionRow).Kill, "ann"), wire.FrameRevoke},
		"killed by a failure": {edit((*model.HostSessionRow).End, "killed by a failure"), wire.FrameEnd},
		"lost the permission": {func(r *rig) { r.denied.Store(true) }, wire.FrameRevoke},
		"another machine":     {(*rig).deleteAgent, wire.FrameRevoke},
		"cluster's leader":    {func(r *rig) { r.away.Store(true) }, wire.FrameEnd},
		"node stopped":        {func(r *rig) { r.nodes["a"].stop() }, wire.FrameEnd},
	} {
		t.Run(reason, func(t *testing.T) {
			r := newRig(t, 1<<20, "a")
			conn := r.open("s")
			c.cause(r)
			r.expectEnd(conn, "s", reason)
			if got := wire.FrameKind(r.lastFrame.Load()); got != c.want {
				t.Errorf("the machine got frame %c, want %c", got, c.want)
			}
		})
	}
}

func (r *rig) deleteAgent() {
	r.Do(func(tx *state.Tx) error {
		a, _ := state.Find[model.Agent](tx, model.AgentOfHost(r.host))
		state.Delete[model.Agent](tx, a.ID)
		return nil
	})
}

func TestOutputIsRecordedWhenClientLeavesWithoutReading(t *testing.T) {
	r := newRig(t, 1<<20, "a")
	conn, err := r.tryOpen("s", r.host)
	r.Must(err)
	r.Must(coretest.Err(r.machine.Write([]byte("unread"))))
	go func() {
		_ = r.send(wire.FrameOutput, 1, "evidence")
		_, _ = io.Copy(io.Discard, r.machine)
	}()

	r.Must(conn.Close())
	if cast, err := r.cast("a", "s"); !strings.Contains(cast, "evidence") {
		t.Errorf("%v: %s", err, cast)
	}
}

func TestSessionEnds(t *testing.T) {
	t.Parallel()
	flood := func(r *rig) {
		for r.machine.Send(wire.FrameOutput, make([]byte, wire.MaxFrame)) == nil {
		}
	}

	for reason, cause := range map[string]func(r *rig){
		"lost the permission":       func(r *rig) { r.denied.Store(true) },
		"connection to the machine": func(r *rig) { _ = r.machine.Close() },
		"cannot check permissions":  func(r *rig) { r.age.Store(int64(time.Hour)) },
		"lost the cluster's leader": func(r *rig) { r.away.Store(true) },
		"node stopped":              func(r *rig) { r.nodes["a"].stop() },
		"64 MiB":                    flood,
		"disk has no space": func(r *rig) {
			r.full.Store(true)
			flood(r)
		},
		"cannot be written": func(r *rig) {
			_ = r.nodes["a"].open["s"].file.disk.Close()
			flood(r)
		},
		`ended it: \x1b[2J`: func(r *rig) { _ = r.machine.Send(wire.FrameEnd, []byte("\x1b[2J"+strings.Repeat("é", 200))) },
		"another machine":   (*rig).deleteAgent,
		"lost the node": func(r *rig) {
			r.members["a"] = false
			r.nodes["b"].closeAbandoned(t.Context())
		},
	} {
		t.Run(reason, func(t *testing.T) {
			r := newRig(t, 1<<30, "a", "b")
			conn := r.open("s")
			cause(r)
			r.expectEnd(conn, "s", reason)
		})
	}
}

func TestInputWaitsWhileRightsAreUnknown(t *testing.T) {
	r := newRig(t, 1<<20, "a")
	conn, err := r.tryOpen("s", r.host)
	r.Must(err)
	r.age.Store(int64(holdAfter + time.Second))
	r.Must(coretest.Err(conn.Write([]byte("x"))))
	r.Must(r.machine.SetReadDeadline(time.Now().Add(2 * checkInterval)))
	if _, err := r.machine.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("input has passed: %v", err)
	}

	r.age.Store(0)
	r.Must(r.machine.SetReadDeadline(time.Time{}))
	r.Must(coretest.Err(r.machine.Read(make([]byte, 1))))

	r.age.Store(int64(holdAfter + time.Second))
	r.Must(coretest.Err(conn.Write([]byte("y"))))
	r.denied.Store(true)
	if rest, _ := io.ReadAll(r.machine); len(rest) > 0 {
		t.Errorf("input has passed after the right was withdrawn: %s", rest)
	}
}

func TestOpenSessionsAreLimited(t *testing.T) {
	r := newRig(t, 1<<30, "a")
	var last Conn
	for i := range maxPerOrganization {
		if i > 0 && i%maxPerHost == 0 {
			r.ExpectError(coretest.Err(r.tryOpen("more", r.host)), model.Conflict, "the host has 16 open sessions")
			r.host = r.Enroll(fmt.Sprint("agent", i), fmt.Sprint("host", i))
		}

		last = r.open(fmt.Sprint(i))
	}

	r.ExpectError(coretest.Err(r.tryOpen("more", r.Enroll("last", "last"))), model.Conflict, "256 open sessions")
	r.Must(last.Close())
	r.open("more")
}

func TestFullRecordingsRefuseSessionsUntilOldOnesExpire(t *testing.T) {
	r := newRig(t, 2*minCharge, "a")
	r.person = "admin"
	r.agentsRefusal = model.Errorf(model.Forbidden, "no")
	for range 3 {
		r.ExpectError(coretest.Err(r.tryOpen("refused", r.host)), model.Forbidden, "no")
	}

	r.agentsRefusal = nil
	r.Must(errors.Join(r.open("one").Close(), r.open("two").Close()))
	restarted, err := New(r.nodes["a"].cfg)
	r.Must(err)
	r.nodes["a"] = restarted
	restarted.expire(t.Context(), r.Now().Add(retention-time.Hour))
	r.ExpectError(coretest.Err(r.tryOpen("three", r.host)), model.Conflict, "--recording-mib")
	for range 2 { // the rows, then the files
		restarted.expire(t.Context(), time.Now().AddDate(10, 0, 0))
	}

	r.Must(r.open("three").Close())
	if r.row("one") != nil || r.row("refused") != nil {
		t.Error("rows are left")
	}
}

// fill opens and closes sessions until the node refuses one for a reason, and returns their IDs.
func (r *rig) fill(person, reason string) (ids []string) {
	r.T.Helper()
	r.person = person
	for {
		id := fmt.Sprint(person, len(ids))
		conn, err := r.tryOpen(id, r.host)
		if err != nil {
			r.ExpectError(err, model.Conflict, reason)
			return ids
		}

		go func(machine io.Reader) { _, _ = io.Copy(io.Discard, machine) }(r.machine)
		r.Must(conn.Close())
		ids = append(ids, id)
	}
}

func TestMembersCannotFillTheRecordingSpaceOfOthers(t *testing.T) {
	r := newRig(t, 20*minCharge, "a")
	first := r.fill("ann", "your share")
	restarted, err := New(r.nodes["a"].cfg)
	r.Must(err)
	r.nodes["a"] = restarted
	r.ExpectError(coretest.Err(r.tryOpen("again", r.host)), model.Conflict, "your share")

	counts := []int{
		len(first), len(r.fill("bob", "your share")), len(r.fill("cat", "your share")),
		len(r.fill("dan", "organization's recordings")), len(r.fill("admin", "organization's recordings")),
	}

	if want := []int{5, 5, 5, 3, 2}; !slices.Equal(counts, want) {
		t.Errorf("four members and an administrator opened %v sessions, want %v", counts, want)
	}

	for _, id := range first {
		r.Do(func(tx *state.Tx) error {
			row, _ := state.Edit[model.HostSessionRow](tx, id)
			row.DeletedBy = "admin"
			return state.Put(tx, row)
		})
	}

	restarted.purgeDeleted(map[string]bool{})
	r.person = "ann"
	r.Must(r.open("again").Close())
}

func TestSessionEndsWhenItsOutputFillsTheShare(t *testing.T) {
	r := newRig(t, 16*minCharge, "a")
	conn := r.open("s")
	for r.send(wire.FrameOutput, 1, strings.Repeat("x", 8<<10)) == nil {
	}

	r.expectEnd(conn, "s", "your share")
	r.person = "bob"
	r.Must(r.open("other").Close())
}

func TestCopyReplacesDamagedOrRemovedNode(t *testing.T) {
	r := newRig(t, 1<<20, "a", "b", "c")
	conn := r.open("s")
	r.Must(errors.Join(r.send(wire.FrameOutput, 1, "evidence"), conn.Close()))
	copyAll := func() {
		for _, relay := range r.nodes {
			relay.copyMissing(t.Context(), map[string]time.Time{})
		}
	}

	copyAll()
	path := r.nodes["a"].files.path(fileOf(r.row("s")))
	stored, _ := os.ReadFile(path)
	for name, damaged := range map[string][]byte{
		"truncated": stored[:10],
		"changed":   append(bytes.Clone(stored[:len(stored)-1]), ^stored[len(stored)-1]),
	} {
		r.Must(os.WriteFile(path, damaged, 0o600))
		for node := range r.nodes {
			if cast, err := r.cast(node, "s"); strings.Count(cast, "evidence") != 1 {
				t.Errorf("%s, at node %s: %v: %s", name, node, err, cast)
			}
		}
	}

	delete(r.members, "a")
	r.nodes["b"].expire(t.Context(), r.Now())
	copyAll()
	if r.row("s").Node != "b" || r.row("s").Copy != "c" {
		t.Errorf("after a node was removed: %+v", r.row("s").HostSession)
	}

	r.Must(errors.Join(r.nodes["b"].files.delete(fileOf(r.row("s"))), r.nodes["c"].files.delete(fileOf(r.row("s")))))
	r.ExpectError(coretest.Err(r.cast("b", "s")), model.Conflict, "no node")
}

func TestRestartedNodeClosesItsSessions(t *testing.T) {
	r := newRig(t, 1<<20, "a")
	r.open("s")
	r.Must(r.send(wire.FrameOutput, 1, "before the crash"))
	r.Must(poll.Wait(t.Context(), "output", time.Minute, func(context.Context) (bool, error) {
		return r.nodes["a"].files.size(fileOf(r.row("s"))) > 0, nil
	}))
	r.nodes["a"].closeAbandoned(t.Context())
	if r.row("s").Closed {
		t.Fatal("an open session was closed")
	}

	restarted, err := New(r.nodes["a"].cfg)
	r.Must(err)
	restarted.closeAbandoned(t.Context())
	if cast, err := r.cast("a", "s"); !r.row("s").Closed || !strings.Contains(cast, "before the crash") {
		t.Errorf("%v: %s", err, cast)
	}
}

func TestNodeSendsOnlyRecordings(t *testing.T) {
	r := newRig(t, 1<<20, "a")
	near, far := net.Pipe()
	go fmt.Fprintln(near, "../../../../../../../../etc x passwd")
	if err := r.nodes["a"].send(far); err == nil || !strings.Contains(err.Error(), "no ids") {
		t.Error(err)
	}
}

// FuzzFrames records arbitrary frames of a machine. The result must be lines of JSON.
func FuzzFrames(f *testing.F) {
	f.Add([]byte("r\x00\x00\x00\x039x9o\x00\x00\x00\x05AAAA\xc3f\x00\x00\x00\x04AAAAs\x00\x00\x00\x01xm\x00\x00\x00\x01\n"))
	row := &model.HostSessionRow{Secret: make([]byte, 32)}
	f.Fuzz(func(t *testing.T, data []byte) {
		var stored, cast bytes.Buffer
		c := caster{start: time.Now(), tracks: map[uint32]*track{}}
		sealer, _ := newRecords(row.Secret)
		_, _ = io.Copy(io.Discard,
			wire.NewSessionConn(readerConn{from: bytes.NewReader(data)}, func(kind wire.FrameKind, payload []byte) error {
				lines, err := c.lines(kind, payload)
				if err == nil {
					stored.Write(sealer.seal(lines))
				}

				return err
			}))

		if err := writeCast(&cast, &stored, row); err != nil {
			t.Fatal(err)
		}

		for line := range bytes.Lines(cast.Bytes()) {
			if !json.Valid(line) {
				t.Errorf("line %q", line)
			}
		}

		_ = writeCast(io.Discard, bytes.NewReader(data), row) // as a damaged file
	})
}

type readerConn struct {
	net.Conn
	from io.Reader
}

func (c readerConn) Read(p []byte) (int, error) { return c.from.Read(p) }
