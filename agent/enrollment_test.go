package agent

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// logBuffer is a buffer for concurrent use.
type logBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.b.String(), text)
}

func openState(t *testing.T, dir string) *State {
	t.Helper()
	s, err := OpenState(dir)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = s.Close() })
	return s
}

func TestEnroll(t *testing.T) {
	t.Parallel()
	o := agenttest.Start(t)
	dir := filepath.Join(t.TempDir(), "new", "state")
	s := openState(t, dir)
	opts := EnrollOptions{
		Log:   slog.New(slog.DiscardHandler),
		URLs:  []string{o.URL},
		Token: o.Token,
		Name:  "web1",
		Facts: Facts(""),
	}

	if err := Enroll(t.Context(), s, opts); err != nil {
		t.Fatal(err)
	}

	want := Identity{
		Agent:        s.AgentID(),
		Organization: "Acme",
		Environment:  "Test",
		Host:         "web1",
		OrgID:        o.Token.OrgID,
		Epoch:        1,
		Token:        o.Token.ID,
		PinnedCA:     true,
		Keys:         wire.OrganizationKeys{Signing: o.Token.Key, Sealing: s.Identity.Keys.Sealing},
		Bus:          []string{o.URL},
	}

	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	s = openState(t, dir)
	got, err := json.Marshal(s.Identity)
	if err != nil {
		t.Fatal(err)
	}

	if exp, _ := json.Marshal(want); string(got) != string(exp) {
		t.Errorf("identity %s, want %s", got, exp)
	}

	// After a crash before the identity was stored, the same agent enrolls again.
	if err := Enroll(t.Context(), s, opts); err != nil || s.Identity.Agent != want.Agent {
		t.Errorf("the second enrollment: %v", err)
	}
}

func TestEnrollRejectsBusWithoutPinnedCA(t *testing.T) {
	t.Parallel()
	o := agenttest.Start(t)
	s := openState(t, t.TempDir())
	token := o.Token
	token.CA = strings.Repeat("0", 64)
	log := &logBuffer{}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	done := make(chan error, 1)
	go func() {
		done <- Enroll(ctx, s, EnrollOptions{
			Log:   slog.New(slog.NewTextHandler(log, nil)),
			URLs:  []string{o.URL},
			Token: token,
		})
	}()

	poll.Until(t, "the refusal of the bus", func() bool { return log.has("does not present the CA that the token pins") })
	cancel()
	if err := <-done; err == nil || s.Identity != nil {
		t.Errorf("enrolled by a bus that is not the pinned one: %v", err)
	}
}

func TestEnrollmentAnswersAreVerified(t *testing.T) {
	t.Parallel()
	org := fakeKey(1)
	other := fakeKey(3)
	token := wire.EnrollToken{ID: "t1", Seed: make([]byte, ed25519.SeedSize), Key: org.Public().(ed25519.PublicKey)}
	s := openState(t, t.TempDir())
	ours := agenttest.KeysFor(org, s.Key.Public().(ed25519.PublicKey), s.sealing.public())
	theirs := agenttest.KeysFor(other, ours.AgentKey, ours.AgentSealingKey)
	elsewhere := ours
	bare := ours
	elsewhere.AgentKey = other.Public().(ed25519.PublicKey)
	bare.Succession = nil
	seal := func(kind wire.Kind, keys wire.Orchestrator) []byte {
		data, err := keys.Seal(kind, struct{}{})
		if err != nil {
			t.Fatal(err)
		}

		return data
	}

	for name, c := range map[string]struct {
		data             []byte
		welcome, refused bool
	}{
		"a welcome":             {seal(wire.KindWelcome, ours), true, false},
		"a refusal":             {seal(wire.KindRefusal, ours), false, true},
		"another's welcome":     {seal(wire.KindWelcome, theirs), false, false},
		"another's refusal":     {seal(wire.KindRefusal, theirs), false, false},
		"for another agent":     {seal(wire.KindWelcome, elsewhere), false, false},
		"refusal for another":   {seal(wire.KindRefusal, elsewhere), false, false},
		"without a sealing key": {seal(wire.KindWelcome, bare), false, false},
		"an order in its place": {seal(wire.KindOrder, ours), false, false},
		"nonsense":              {[]byte("hello"), false, false},
	} {
		w, err := s.openEnrollResponse(c.data, token)
		if (w != nil) != c.welcome || isRefusal(err) != c.refused || (err == nil) != c.welcome {
			t.Errorf("%s: %+v, %v", name, w, err)
		}
	}
}

func TestOpenState(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := openState(t, dir)
	if _, err := OpenState(dir); !errors.Is(err, ErrInUse) {
		t.Errorf("two agents on one directory: %v", err)
	}

	id := s.AgentID()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}

	s = openState(t, dir)
	if s.AgentID() != id {
		t.Error("the keys changed between two starts")
	}

	_ = s.Close()
	for name, data := range map[string]string{
		keysFile:     `{"ed25519":"AAAA"}`,
		identityFile: `{"agent":"0123"}`,
	} {
		path := filepath.Join(dir, name)
		old, readErr := os.ReadFile(path)
		if err := os.WriteFile(path, []byte(data), 0o600); err != nil {
			t.Fatal(err)
		}

		if _, err := OpenState(dir); err == nil || !strings.Contains(err.Error(), "enroll this machine again") {
			t.Errorf("a damaged %s: %v", name, err)
		}

		if readErr == nil {
			if err := os.WriteFile(path, old, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}

	mixed, err := json.Marshal(Identity{Agent: strings.Repeat("0", 32), Keys: agenttest.OrganizationKeys(fakeKey(1))})
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(filepath.Join(dir, identityFile), mixed, 0o600); err != nil {
		t.Fatal(err)
	}

	if _, err := OpenState(dir); err == nil || !strings.Contains(err.Error(), "mixes two agents") {
		t.Errorf("the identity of another agent: %v", err)
	}

	if _, err := OpenState("/proc/nothing"); err == nil || !strings.Contains(err.Error(), "state directory") {
		t.Errorf("a directory that cannot be made: %v", err)
	}
}

func TestFacts(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	if err := os.MkdirAll(filepath.Join(root, "etc"), 0o755); err != nil {
		t.Fatal(err)
	}

	text := "# a comment\nID=debian\nVERSION_ID=\"12\"\nNAME='Debian'\nbroken\n"
	if err := os.WriteFile(filepath.Join(root, "etc", "os-release"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	f := Facts(root)
	if f["os"] != "debian" || f["osVersion"] != "12" || f["hostname"] == "" ||
		f["kernel"] == "" || f["architecture"] == "" {
		t.Errorf("%v", f)
	}
}

// An agent that reused its old keys would get orders below its old fence, or run old orders again.
func TestLostIdentityMakesNewAgent(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := openState(t, dir)
	first := s.AgentID()
	reopen := func() string {
		t.Helper()
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}

		s = openState(t, dir)
		return s.AgentID()
	}

	if reopen() != first {
		t.Error("an interrupted enrollment continued with other keys")
	}

	if err := s.saveIdentity(Identity{Agent: first, Keys: agenttest.OrganizationKeys(fakeKey(1))},
		[]byte("ca")); err != nil {
		t.Fatal(err)
	}

	for name, text := range map[string]string{"journal": "what was done\n", "contents/files": "x"} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}

		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	if reopen() != first {
		t.Error("a member has other keys")
	}

	if err := os.Remove(filepath.Join(dir, identityFile)); err != nil {
		t.Fatal(err)
	}

	if reopen() == first || s.Identity != nil {
		t.Error("a machine that has to enroll again keeps its keys")
	}

	for _, name := range []string{"journal", "expected.json", caFile} {
		if _, err := os.Lstat(filepath.Join(dir, name)); !os.IsNotExist(err) {
			t.Errorf("%s of the earlier membership is kept: %v", name, err)
		}
	}
}
