package agent

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// expectation is the desired state of a resource that the agent has applied and now watches for drift.
type expectation struct {
	Type     string          `json:"collection"`
	Resource string          `json:"resource"`
	Want     json.RawMessage `json:"want"`
	Content  string          `json:"content,omitempty"` // digest of a file's content, which Want also has
	Origin   wire.Origin     `json:"origin"`
	Notifies []string        `json:"notifies,omitempty"` // of the step that applied it
	Epoch    uint64          `json:"epoch,omitempty"`    // of the order that applied it
}

func compareExpectations(a, b expectation) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Resource, b.Resource))
}

// maxCachedCatalogs is how many catalogs are kept after their orders, as the same ones are often applied again.
const maxCachedCatalogs = 64

// damagedSuffix is appended to the name of a store's file that cannot be read.
const damagedSuffix = ".damaged"

// store holds the expectations in memory and in one file, which save replaces.
type store struct {
	path string

	mu       sync.Mutex
	expected map[string]map[string]expectation // by type and resource
	catalogs []string                          // digests, the newest last
	observed bool                              // the expectations were never applied, and the agent must change nothing
	unsaved  bool

	// earlier has, by journal.Key, the desired states that were applied before the host was observed, until an order
	// applies or releases their resources. They aren't watched.
	earlier map[string]expectation
}

// stored is the format of the file. The checksum covers the exact bytes of Body.
type stored struct {
	Sum  string          `json:"sha256"`
	Body json.RawMessage `json:"body"`
}

type storedBody struct {
	Expectations []expectation `json:"expectations"`
	Catalogs     []string      `json:"catalogs"`
	Observed     bool          `json:"observed,omitempty"`

	Earlier map[string]expectation `json:"earlier,omitempty"`
}

// openStore reads the expectations, the desired states of the resources that the agent watches, from path. The file
// need not exist. A damaged file is logged and renamed instead of failing the agent's start. Nothing is watched then
// until the host is applied again.
func openStore(path string, log *slog.Logger) (*store, error) {
	s := &store{path: path, expected: map[string]map[string]expectation{}}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}

	if err != nil {
		return nil, fmt.Errorf("read the expected resources: %w", err)
	}

	body, err := decodeStored(data)
	if err != nil {
		log.Error("the file of the watched resources is damaged; it was renamed, and nothing is watched until the host is "+
			"applied again", "file", path, "error", err)
		if err := os.Rename(path, path+damagedSuffix); err != nil {
			return nil, fmt.Errorf("rename a damaged file: %w", err)
		}

		return s, nil
	}

	for _, x := range body.Expectations {
		s.put(x)
	}

	s.catalogs = body.Catalogs
	s.observed = body.Observed
	s.earlier = body.Earlier
	s.unsaved = false // put has set it
	return s, nil
}

func decodeStored(data []byte) (storedBody, error) {
	var f stored
	var body storedBody
	if err := json.Unmarshal(data, &f); err != nil {
		return body, fmt.Errorf("it is not JSON: %w", err)
	}

	if wire.Digest(f.Body) != f.Sum {
		return body, errors.New("its checksum is wrong")
	}

	if err := json.Unmarshal(f.Body, &body); err != nil {
		return body, fmt.Errorf("its contents cannot be read: %w", err)
	}

	return body, nil
}

// list returns the sorted ids of a type's watched resources.
func (s *store) list(resourceType string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.expected[resourceType]))
}

// all returns the expectations in any order.
func (s *store) all() (out []expectation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ids := range s.expected {
		out = slices.AppendSeq(out, maps.Values(ids))
	}

	return out
}

// get returns an expectation, or false if the resource is not watched.
func (s *store) get(resourceType, id string) (expectation, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x, ok := s.expected[resourceType][id]
	return x, ok
}

// want returns the desired state of a watched resource, or nil if it is not watched.
func (s *store) want(resourceType, id string) json.RawMessage {
	x, _ := s.get(resourceType, id)
	return x.Want
}

// lastApplied is like want, but also finds a resource that was last applied before the host was observed. A release
// depends on that state, for example to keep a file whose content the agent never managed.
func (s *store) lastApplied(resourceType, id string) json.RawMessage {
	s.mu.Lock()
	defer s.mu.Unlock()

	if x, ok := s.expected[resourceType][id]; ok {
		return x.Want
	}

	return s.earlier[journal.Key(resourceType, id)].Want
}

// applied returns, in any order, the resources that were applied and not released. They need not be watched.
func (s *store) applied() []expectation {
	s.mu.Lock()
	defer s.mu.Unlock()

	out := slices.Collect(maps.Values(s.earlier))
	if s.observed {
		return out
	}

	for _, ids := range s.expected {
		out = slices.AppendSeq(out, maps.Values(ids))
	}

	return out
}

// forgetEarlier deletes a resource from earlier, unless the order only observes. The caller holds mu.
func (s *store) forgetEarlier(resourceType, id string) {
	if len(s.earlier) > 0 && !s.observed {
		delete(s.earlier, journal.Key(resourceType, id))
		s.unsaved = true
	}
}

// put adds or replaces an expectation. save writes it to the disk.
func (s *store) put(x expectation) (isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.forgetEarlier(x.Type, x.Resource)
	if s.expected[x.Type] == nil {
		s.expected[x.Type] = map[string]expectation{}
	}

	old, ok := s.expected[x.Type][x.Resource]
	isSameState := string(old.Want) == string(x.Want) && old.Content == x.Content
	isSameSource := old.Origin == x.Origin && old.Epoch == x.Epoch
	if ok && isSameState && isSameSource && slices.Equal(old.Notifies, x.Notifies) {
		return false
	}

	s.expected[x.Type][x.Resource] = x
	s.unsaved = true
	return !ok
}

// remove deletes an expectation. It returns false if there is none.
func (s *store) remove(resourceType, id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.forgetEarlier(resourceType, id)
	_, ok := s.expected[resourceType][id]
	delete(s.expected[resourceType], id)
	s.unsaved = s.unsaved || ok
	return ok
}

// isObserved reports whether the agent is in observe mode. The mode is in the same file as the expectations, so no
// damage can leave the agent with something to enforce but without the mode that forbids it.
func (s *store) isObserved() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.observed
}

// setObserved starts or ends observe mode. Ending it deletes all expectations, because they were never applied.
func (s *store) setObserved(observed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.observed == observed {
		return
	}

	s.unsaved = true
	s.observed = observed
	if !observed {
		clear(s.expected)
		return
	}

	if s.earlier == nil {
		s.earlier = map[string]expectation{}
	}

	for _, ids := range s.expected {
		for _, x := range ids {
			s.earlier[journal.Key(x.Type, x.Resource)] = x
		}
	}
}

// keepCatalogs remembers the catalogs of an order.
func (s *store) keepCatalogs(catalogs []wire.Catalog) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range catalogs {
		if at := slices.Index(s.catalogs, c.Digest); at >= 0 {
			s.catalogs = slices.Delete(s.catalogs, at, at+1)
		} else {
			s.unsaved = true
		}

		s.catalogs = append(s.catalogs, c.Digest)
	}

	s.catalogs = slices.Clone(s.catalogs[max(0, len(s.catalogs)-max(maxCachedCatalogs, len(catalogs))):])
}

// references returns the digests of all contents that are needed.
func (s *store) references() map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	out := map[string]bool{}
	for _, d := range s.catalogs {
		out[d] = true
	}

	for _, ids := range s.expected {
		for _, x := range ids {
			out[x.Content] = true
		}
	}

	return out
}

// save writes the desired states of the watched resources to the store's file, with a checksum, if anything has
// changed. They are on disk when it returns nil.
func (s *store) save() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.unsaved {
		return nil
	}

	body := storedBody{Catalogs: s.catalogs, Observed: s.observed, Earlier: s.earlier}
	for _, ids := range s.expected {
		body.Expectations = slices.AppendSeq(body.Expectations, maps.Values(ids))
	}

	slices.SortFunc(body.Expectations, compareExpectations)

	// The checksum covers the encoded body, so the body is encoded first and then wrapped.
	data, err := json.Marshal(body)
	if err != nil {
		return fmt.Errorf("write the expected resources as JSON: %w", err)
	}

	data, err = json.Marshal(stored{Sum: wire.Digest(data), Body: data})
	if err != nil {
		return fmt.Errorf("write the expected resources as JSON: %w", err)
	}

	if err := atomicfile.Write(s.path, data); err != nil {
		return err
	}

	s.unsaved = false
	return nil
}
