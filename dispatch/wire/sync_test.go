package wire

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"
	"time"
)

// testSyncState returns a sync state with two finished orders and an unfinished one.
func testSyncState() SyncState {
	s := SyncState{
		Agent:   "a1",
		Epoch:   7,
		Above:   3,
		Journal: "J1",
		Floor:   1,
		Highest: 6,
		Before:  "00ff",
		Orders: []HeldOrder{
			{
				ID:        "o4",
				ChangeID:  "c4",
				ChangeNum: 4,
				Epoch:     6,
				Term:      2,
				Sequence:  4,
				Issued:    time.Unix(4, 0).UTC(),
				Done:      true,
				Steps:     "oc",
			},
			{
				ID:        "o5",
				ChangeID:  "c5",
				ChangeNum: 5,
				Epoch:     6,
				Term:      2,
				Sequence:  5,
				Issued:    time.Unix(5, 0).UTC(),
				Done:      true,
				Steps:     "ceisu",
				Error:     "no",
			},
			{
				ID:        "o6",
				ChangeID:  "c6",
				ChangeNum: 6,
				Epoch:     6,
				Term:      3,
				Sequence:  6,
				Issued:    time.Unix(6, 0).UTC(),
				Expires:   time.Unix(7, 0).UTC(),
				Steps:     "o.",
			},
		},
	}

	s.Digest = ChainDigest(ChainDigest(s.Before, s.Orders[0]), s.Orders[1])
	return s
}

func TestSyncStateRoundTrip(t *testing.T) {
	o, a := testPair(1, 0)
	var got SyncState
	want := testSyncState()
	if err := o.Open(mustSeal(t, a, KindSyncState, want), KindSyncState, &got); err != nil || got.Validate() != nil ||
		!reflect.DeepEqual(got, want) || !got.Complete() {
		t.Errorf("%+v, %v", got, err)
	}

	for name, change := range map[string]func(*SyncState){
		"missing order":  func(s *SyncState) { s.Orders = s.Orders[1:] },
		"other change":   func(s *SyncState) { s.Orders[0].ChangeID = "c9" },
		"other outcome":  func(s *SyncState) { s.Orders[1].Steps = "coisu" },
		"swapped orders": func(s *SyncState) { s.Orders[0], s.Orders[1] = s.Orders[1], s.Orders[0] },
		"other start":    func(s *SyncState) { s.Before = "" },
	} {
		s := testSyncState()
		change(&s)
		if s.Complete() {
			t.Errorf("%s: Complete returned true", name)
		}
	}
}

func TestInvalidSyncStatesAreRefused(t *testing.T) {
	for name, change := range map[string]func(*SyncState){
		"no journal":                 func(s *SyncState) { s.Journal = "" },
		"no epoch":                   func(s *SyncState) { s.Epoch = 0 },
		"no id":                      func(s *SyncState) { s.Orders[0].ID = "" },
		"no steps":                   func(s *SyncState) { s.Orders[0].Steps = "" },
		"unknown outcome":            func(s *SyncState) { s.Orders[0].Steps = "x" },
		"done with a pending step":   func(s *SyncState) { s.Orders[0].Steps = "o." },
		"sequence above the highest": func(s *SyncState) { s.Highest = 5 },
		"negative number":            func(s *SyncState) { s.Orders[0].ChangeNum = -1 },
		"too many orders":            func(s *SyncState) { s.Orders = make([]HeldOrder, maxHeldOrders+1) },
		"too many steps":             func(s *SyncState) { s.Orders[0].Steps = string(make([]byte, maxHeldSteps+1)) },
	} {
		s := testSyncState()
		change(&s)
		if err := s.Validate(); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOutcomeOf(t *testing.T) {
	for want, r := range map[Outcome]StepResult{
		OutcomeOK:          {Status: StatusOK},
		OutcomeChanged:     {Status: StatusOK, Changed: true},
		OutcomeSkipped:     {Status: StatusSkipped},
		OutcomeInterrupted: {Status: StatusInterrupted, Changed: true},
		OutcomeError:       {Status: StatusError, Changed: true},
	} {
		if got := OutcomeOf(r); got != want {
			t.Errorf("%+v is %q, want %q", r, got, want)
		}
	}
}

func FuzzSyncState(f *testing.F) {
	body, err := json.Marshal(testSyncState())
	if err != nil {
		f.Fatal(err)
	}

	f.Add(body)
	f.Add([]byte(`{"journal":"j","epoch":1,"orders":[{"id":"o","steps":".","changeNum":0}]}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		var s SyncState
		if json.Unmarshal(body, &s) != nil || s.Validate() != nil {
			return
		}

		_ = s.Complete()
		for _, h := range s.Orders {
			if h.Sequence > s.Highest || h.Steps == "" || h.ID == "" {
				t.Errorf("opened: %+v", h)
			}
		}
	})
}

// FuzzOpenSyncRequest signs arbitrary bodies, since the fuzzer cannot.
func FuzzOpenSyncRequest(f *testing.F) {
	key := testKey(1)
	f.Add([]byte(`{"agent":"a","epoch":3,"issued":"2030-01-02T03:04:05Z","above":7}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		data, err := Sign(KindSyncRequest, key, rawBody(body))
		if err != nil {
			return
		}

		var r, again SyncRequest
		if Open(data, KindSyncRequest, pubOf(key), &r) != nil {
			return
		}

		if err := Open(mustSign(t, KindSyncRequest, key, r), KindSyncRequest, pubOf(key), &again); err != nil ||
			again.Above != r.Above || again.Epoch != r.Epoch {
			t.Errorf("%+v was opened again as %+v, %v", r, again, err)
		}
	})
}

// rawBody is encoded JSON.
type rawBody []byte

// MarshalJSON implements json.Marshaler.
func (b rawBody) MarshalJSON() ([]byte, error) { return b, nil }
